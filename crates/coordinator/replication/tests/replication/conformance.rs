//! The ready-made parts pass their suites, and the suites see races.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_replication::testing::*;
use dynamokv_replication::{
    Config, Found, Hinted, Hints, MemoryStore, NodeId, Read, ReplicaError, Store, StoreError,
    Transport, Write, outbox,
};
use parking_lot::Mutex;

use crate::support::*;

pub(crate) const KEYS: [u64; 3] = [1, 2, 3];
const STRANGER: NodeId = NodeId(99);

pub(crate) fn values() -> [Set; 4] {
    [[1].into(), [2].into(), [3].into(), [1, 4].into()]
}

pub(crate) fn hinted() -> Hinted<MemoryStore<u64, Set>> {
    Hinted::open(MemoryStore::new(), outbox::MemoryStore::new(), 10).unwrap()
}

#[tokio::test]
async fn values_stores_and_members_conform() {
    check_merge(&values());
    check_merge(&values().map(|set| BTreeMap::from([(set.len(), set)])));
    check_store(&MemoryStore::new(), &KEYS, &values()).await;
    check_store(&hinted(), &KEYS, &values()).await;
    check_listing(&MemoryStore::new(), &Vec::from_iter(0..600_u64), &values()).await;
    check_hints(&hinted(), &KEYS, &values()).await;
    check_membership(&members(1, 5));
}

/// Sends requests and answers as JSON, after it has changed them.
struct Json(Network, fn(&mut Write<u64, Set>));

fn by_json<T: serde::Serialize + serde::de::DeserializeOwned>(message: T) -> T {
    serde_json::from_str(&serde_json::to_string(&message).unwrap()).unwrap()
}

impl Transport<u64, Set> for Json {
    async fn write(
        &self,
        to: NodeId,
        mut write: Write<u64, Set>,
        limit: Duration,
    ) -> Result<(), ReplicaError> {
        self.1(&mut write);
        by_json(self.0.write(to, by_json(write), limit).await)
    }

    async fn read(
        &self,
        to: NodeId,
        read: Read<u64>,
        limit: Duration,
    ) -> Result<Found<Set>, ReplicaError> {
        by_json(self.0.read(to, by_json(read), limit).await)
    }
}

#[tokio::test]
async fn the_transport_in_one_process_conforms_also_through_json() {
    let (network, nodes) = cluster(3, &Config::default());
    network.nodes.detach(&nodes[1]);
    let replica = nodes[0].replica();
    let absent = nodes[1].id();
    check_transport(&Json(network, |_| {}), replica, absent, &KEYS, &values()).await;
}

/// A hint for a node that is no member goes to the owners, while the next call is under way.
async fn check_while_hints_are_delivered(change: fn(&mut Write<u64, Set>)) {
    let (network, nodes) = cluster(3, &Config::default());
    let slow = Network {
        nodes: network.nodes,
        ..Network::default()
    };
    slow.fail(&nodes[0], Fault::Slow(Duration::from_secs(1)));

    let replica = nodes[0].replica();
    check_transport(&Json(slow, change), replica, STRANGER, &KEYS, &values()).await;
}

#[tokio::test(start_paused = true)]
async fn a_transport_conforms_while_hints_are_delivered() {
    check_while_hints_are_delivered(|_| {}).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "`hint_for` and `held` must arrive")]
async fn a_lost_field_does_not_pass_for_a_delivered_hint() {
    check_while_hints_are_delivered(|write| write.hint_for = None).await;
}

/// Reads, waits, and writes back without a lock.
#[derive(Default)]
struct Racing(Mutex<BTreeMap<u64, Set>>);

impl Store for Racing {
    type Key = u64;
    type Value = Set;

    fn get(&self, reads: &[Read<&u64>]) -> impl Iterator<Item = Result<Found<Set>, StoreError>> {
        let values = self.0.lock().clone();
        reads
            .iter()
            .map(move |read| Ok(values.get(read.key).cloned().into()))
    }

    async fn merge(&self, changes: Vec<(u64, Set)>) -> Result<(), StoreError> {
        for (key, mut value) in changes {
            value.extend(self.0.lock().get(&key).into_iter().flatten());
            tokio::time::sleep(Duration::from_millis(1)).await;
            self.0.lock().insert(key, value);
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "merges that overlap must not undo each other")]
async fn a_store_that_loses_updates_fails() {
    check_store(&Racing::default(), &KEYS, &values()).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_finds_a_hint_that_moves_into_the_store_meanwhile() {
    let config = Config::default();
    let store = Racing::default();
    let hints = outbox::MemoryStore::new();
    let node = dynamokv_replication::testing::start(
        config,
        members(0, 1),
        Network::default(),
        store,
        hints,
    )
    .unwrap();
    let replica = node.replica();
    replica.store().hold(STRANGER, 1, [7].into()).await.unwrap();

    let reads = [Read::new(replica.view().fence, &1)];
    let mut answers = replica.store().get(&reads);
    until(|| node.hints_waiting() == 0).await;

    let found = answers.next().unwrap().unwrap();
    assert!(matches!(found, Found::Copy { value: Some(_), .. }));
}
