//! Writes for nodes that are away.

use dynamokv_replication::outbox::FileStore;
use dynamokv_replication::{
    Config, Found, MemoryStore, Options, QuorumError, Read, Store, StoreError, outbox,
};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_node_gets_what_it_missed_without_a_read() {
    for fault in [Fault::Down, Fault::Silent] {
        let (network, nodes) = cluster(3, &Config::default());
        network.fail(&nodes[2], fault);
        for key in 0..300_u64 {
            nodes[key as usize % 2].put(key, [1].into()).await.unwrap();
        }
        tokio::time::sleep(Config::default().slow_after * 3).await;
        assert_eq!(nodes[0].hints_waiting() + nodes[1].hints_waiting(), 300);
        network.heal();
        settled(&nodes).await;
        assert_eq!(nodes[2].store().to_map(), nodes[0].store().to_map());
    }
}

#[tokio::test(start_paused = true)]
async fn a_fallback_counts_for_writes_and_reads_through_any_node_if_they_are_sloppy() {
    let (network, nodes) = cluster(4, &Config::default());
    let (owners, others) = owners(&nodes, 1);
    let up = [owners[2], others[0]];
    owners[..2]
        .iter()
        .for_each(|node| network.fail(node, Fault::Down));
    for (number, writer) in (0..).zip(up) {
        let sloppy = Options::default().sloppy();
        writer
            .put_with(1_u64, [number].into(), sloppy)
            .await
            .unwrap();
        for reader in up {
            let read = reader.get_with(1_u64, sloppy).await.unwrap();
            assert_eq!(read.value, Some((0..=number).collect()));
            let strict = reader.get(1_u64).await;
            assert!(matches!(strict, Err(QuorumError::Unreadable { .. })));
        }
    }
    network.heal();
    settled(&nodes).await;
    assert!(
        owners
            .iter()
            .all(|node| stored(node, 1) == Some([0, 1].into()))
    );
    assert_eq!(stored(others[0], 1), None);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_write_leaves_one_hint_for_each_node() {
    let (network, nodes) = cluster(3, &Config::default());
    nodes[1..]
        .iter()
        .for_each(|node| network.fail(node, Fault::Down));
    for _ in 0..3 {
        let unknown = nodes[0].put(1_u64, [1].into()).await;
        assert!(matches!(
            unknown,
            Err(QuorumError::Unknown { needed: 2, .. })
        ));
    }
    quiet(&nodes).await;
    assert_eq!(nodes[0].hints_waiting(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_full_outbox_fails_no_write_and_a_dead_node_is_called_rarely() {
    let mut config = Config::default();
    config.hints_max = 5;
    let (network, nodes) = cluster(3, &config);
    network.fail(&nodes[2], Fault::Down);
    for key in 0..20_u64 {
        nodes[0].put(key, [1].into()).await.unwrap();
    }
    quiet(&nodes).await;
    assert_eq!(nodes[0].hints_waiting(), 5);
    *network.calls.lock() = 0;
    tokio::time::sleep(std::time::Duration::from_secs(100)).await;
    assert!((5 * 19..=5 * 26).contains(&*network.calls.lock()));
}

#[tokio::test(start_paused = true)]
async fn hints_on_disk_survive_a_restart() {
    let (network, mut nodes) = cluster(3, &Config::default());
    let directory = tempfile::tempdir().unwrap();
    let store = MemoryStore::new();
    network.fail(&nodes[2], Fault::Down);
    for number in 0..20 {
        nodes.remove(0).stop().await;
        let hints = FileStore::open(directory.path()).unwrap();
        let setup = (Config::default(), members(0, 3));
        nodes.insert(0, start(&network, setup, store.clone(), hints));
        assert_eq!(nodes[0].hints_waiting(), usize::from(number > 0));
        nodes[0].put(1_u64, [number].into()).await.unwrap();
    }
    network.heal();
    settled(&nodes).await;
    assert_eq!(stored(&nodes[2], 1), Some((0..20).collect()));
}

/// Takes a second for each merge, and has done nothing until then.
struct Slow(MemoryStore<u64, Set>);

impl Store for Slow {
    type Key = u64;
    type Value = Set;

    fn get(&self, reads: &[Read<&u64>]) -> impl Iterator<Item = Result<Found<Set>, StoreError>> {
        self.0.get(reads)
    }

    async fn merge(&self, changes: Vec<(u64, Set)>) -> Result<(), StoreError> {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        self.0.merge(changes).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_gets_the_write_of_its_own_node_which_has_no_hint() {
    let (network, _nodes) = cluster(3, &Config::default());
    let values = MemoryStore::new();
    let hints = outbox::MemoryStore::new();
    let slow = Slow(values.clone());
    let node = dynamokv_replication::testing::start(
        Config::default(),
        members(0, 3),
        network,
        slow,
        hints,
    )
    .unwrap();
    node.put(1_u64, [1].into()).await.unwrap();
    node.stop().await;
    assert_eq!(values.to_map().len(), 1);
}
