//! Reads and writes while all nodes answer.

use std::time::Duration;

use dynamokv_replication::{
    Config, FixedMembership, Found, Membership, MemoryStore, Options, QuorumError, Read, Refusal,
    ReplicaError, SetupError, Store, Write, outbox,
};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn any_node_writes_to_the_owners_only_and_any_node_reads_it() {
    let (network, nodes) = cluster(6, &Config::default());
    for key in 0..60 {
        let writer = &nodes[key as usize % 6];
        let (owners, others) = owners(&nodes, key);
        let calls = |node: &Node, quorum| {
            quorum - owners.iter().filter(|each| each.id() == node.id()).count()
        };
        writer.put(key, [1].into()).await.unwrap();
        quiet(&nodes).await;
        assert_eq!(std::mem::take(&mut *network.calls.lock()), calls(writer, 3));
        assert!(
            owners
                .iter()
                .all(|node| stored(node, key) == Some([1].into()))
        );
        assert!(
            others
                .iter()
                .all(|node| stored(node, key).is_none() && node.hints_waiting() == 0)
        );
        for reader in &nodes {
            assert_eq!(reader.get(key).await, Ok(Some([1].into())));
            assert_eq!(std::mem::take(&mut *network.calls.lock()), calls(reader, 2));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_merges_the_copies_and_repairs_them() {
    let (_, nodes) = cluster(3, &Config::default());
    nodes[0].store().merge(vec![(7, [1].into())]).await.unwrap();
    nodes[1].store().merge(vec![(7, [2].into())]).await.unwrap();
    let read = nodes[2].get_with(7_u64, Options::default().quorum(3)).await;
    assert_eq!(read.unwrap().value, Some([1, 2].into()));
    quiet(&nodes).await;
    assert!(
        nodes
            .iter()
            .all(|node| stored(node, 7) == Some([1, 2].into()))
    );

    assert_eq!(nodes[0].get(8_u64).await, Ok(None));
    quiet(&nodes).await;
    assert!(nodes.iter().all(|node| stored(node, 8).is_none()));
}

#[tokio::test(start_paused = true)]
async fn the_defaults_fit_one_member_and_two() {
    for size in [1, 2] {
        let (_, nodes) = cluster(size, &Config::default());
        nodes[0].put(1_u64, [1].into()).await.unwrap();
        assert_eq!(nodes[size - 1].get(1_u64).await, Ok(Some([1].into())));
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_options_are_refused_before_anything_is_written() {
    let (_, nodes) = cluster(3, &Config::default());
    let put = |options| nodes[0].put_with(1_u64, [1].into(), options);
    let field = "w";
    let value = 4;
    let limit = 3;
    let refused = put(Options::default().quorum(4)).await;
    assert_eq!(
        refused,
        Err(QuorumError::Quorum {
            field,
            value,
            limit
        })
    );
    let refused = put(Options::default().timeout(Duration::ZERO)).await;
    assert!(matches!(refused, Err(QuorumError::Timeout { .. })));
    assert_eq!(nodes[0].get(1_u64).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_node_with_another_list_of_members_is_told_so_at_once() {
    let (network, nodes) = cluster(3, &Config::default());
    let other = FixedMembership::new("x", ["a", "b", "x"], 3).unwrap();
    let store = MemoryStore::new();
    let hints = outbox::MemoryStore::new();
    let stranger = start(&network, (Config::default(), other), store, hints);
    let began = tokio::time::Instant::now();
    let error = stranger.put(1_u64, [1].into()).await.unwrap_err();
    assert!(error.to_string().contains("another cluster"), "{error}");
    assert!(began.elapsed() < Duration::from_secs(1));
    assert_eq!(nodes[0].get(1_u64).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_replica_answers_a_batch_in_order_and_refuses_single_requests() {
    let (_, nodes) = cluster(6, &Config::default());
    let node = &nodes[0];
    let fence = members(0, 6).view().fence;
    let is_own = |key: &u64| {
        owners(&nodes, *key)
            .0
            .iter()
            .any(|each| each.id() == node.id())
    };
    let own = (0..).find(is_own).unwrap();
    let foreign = (0..).find(|key| !is_own(key)).unwrap();
    let mut writes = [own, foreign, foreign, own].map(|key| Write::new(fence, key, Set::from([5])));
    writes[2].hint_for = Some(owners(&nodes, foreign).0[0].id());
    let refused = ReplicaError::from(Refusal::NotOwner);
    let results = node.replica().write_all(writes).await;
    assert_eq!(results, [Ok(()), Err(refused.clone()), Ok(()), Ok(())]);

    let found = node
        .replica()
        .read_all(&[foreign, own].map(|key| Read::new(fence, key)));
    assert_eq!(found, [Err(refused), Ok(Found::from(Some([5].into())))]);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_address_does_not_make_one_node_count_twice() {
    let (network, nodes) = cluster(3, &Config::default());
    network.fail(&nodes[1], Fault::Astray(nodes[0].id()));
    network.fail(&nodes[2], Fault::Down);
    let error = nodes[0]
        .put(1_u64, [1].into())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("b: unreachable: its address leads to"),
        "{error}"
    );
    assert!(nodes[0].get(1_u64).await.is_err());
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(nodes[0].hints_waiting(), 2);
}

#[test]
fn a_node_that_is_not_in_its_list_does_not_start() {
    let members = FixedMembership::new("cc", ["a", "b", "c"], 3);
    assert!(matches!(members, Err(SetupError::NotListed(name)) if name == "cc"));
}
