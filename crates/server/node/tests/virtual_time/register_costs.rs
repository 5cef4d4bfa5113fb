//! What writes to linearizable keys send and store: their changes, and prepares that they share.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::Trusted;
use dynamokv::rpc::pb::{Record, RecordValue, WriteRecordsRequest};
use dynamokv::storage::engine::EVERYTHING;
use dynamokv::storage::{Family, ObjectKey};
use dynamokv_register::{Action, Slot};
use dynamokv_testkit::Redis;
use prost::Message;
use tokio::time::sleep;

use super::cluster::{Network, Node, members, set_keyspace, upgraded_members};

async fn connect(network: &Network, nodes: &[Node]) -> Redis {
    set_keyspace(nodes, "redis", "linearizable").await;
    // The owners become voters.
    sleep(Duration::from_secs(30)).await;
    network.redis(&nodes[0]).await
}

async fn fill(redis: &mut Redis, key: &str, fields: usize) {
    let pairs = (0..fields).map(|number| format!(" f{number} value-{number:030}"));
    let command = format!("HSET {key}{}", String::from_iter(pairs));
    redis.check(&command, &format!(":{fields}")).await;

    // This network drops a plain accept that its round has left behind, but no spliced one.
    redis.check(&format!("HDEL {key} f0"), ":1").await;
    sleep(Duration::from_secs(1)).await;
}

fn entries(node: &Node) -> Vec<(Bytes, Bytes)> {
    let snapshot = node.store().engine().snapshot();
    let entries = snapshot.range(&Family::OBJECTS, EVERYTHING).unwrap();
    entries.map(Result::unwrap).collect()
}

fn slot(node: &Node, key: &'static str) -> Slot {
    let key = ObjectKey::new("redis", key).unwrap();
    Slot::decode(node.store().register(&key).unwrap().unwrap()).unwrap()
}

/// Returns the bytes of the votes that a command asks for, and those that it stores on one node.
async fn cost(network: &Network, node: &Node, redis: &mut Redis, command: &str) -> [usize; 2] {
    let before = entries(node);
    network.actions.lock().clear();
    redis.check(command, ":1").await;
    sleep(Duration::from_millis(200)).await;

    let sent = network.actions.lock().iter().map(Action::encoded_len).sum();
    let stored = entries(node).into_iter().filter(|it| !before.contains(it));
    [sent, stored.map(|(_, entry)| entry.len()).sum()]
}

#[tokio::test(start_paused = true)]
async fn a_change_to_a_large_value_sends_and_stores_the_change() {
    let network = Network::of_two_sites();
    let nodes: [Node; 3] = members(3, &network).await;
    let mut redis = connect(&network, &nodes).await;

    for (key, fields) in [("small", 150), ("large", 1_300)] {
        fill(&mut redis, key, fields).await;
        for command in ["HSET # new v", "HDEL # f77", "EXPIRE # 900", "PERSIST #"] {
            let command = command.replace('#', key);
            let bytes = cost(&network, &nodes[1], &mut redis, &command).await;
            assert!(
                bytes.iter().all(|it| (1..900).contains(it)),
                "{command}: {bytes:?}"
            );
        }
        assert!(nodes.iter().all(|it| slot(it, key) == slot(&nodes[0], key)));
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_spliced_before_the_switch() {
    let network = Network::of_two_sites();
    let nodes: [Node; 3] = upgraded_members(3, &network).await;
    let mut redis = connect(&network, &nodes).await;
    fill(&mut redis, "hash", 150).await;

    let bytes = cost(&network, &nodes[1], &mut redis, "HSET hash new v").await;
    assert!(bytes.iter().all(|it| *it > 6_000), "{bytes:?}");
    assert_eq!(entries(&nodes[1]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_lacks_the_base_gets_the_whole_value_after_the_majority() {
    // One owner is in the other site, so the round ends long before its refusal arrives.
    let network = Network::of_two_sites();
    let nodes: [Node; 3] = members(3, &network).await;
    let mut redis = connect(&network, &nodes).await;
    let far = &nodes[1];
    fill(&mut redis, "hash", 150).await;

    network.apart.lock().insert(far.id());
    redis.check("HSET hash missed v", ":1").await;
    sleep(Duration::from_millis(50)).await;
    network.apart.lock().clear();
    assert_ne!(slot(far, "hash"), slot(&nodes[0], "hash"));

    network.actions.lock().clear();
    redis.check("HSET hash next v", ":1").await;
    assert_ne!(slot(far, "hash"), slot(&nodes[0], "hash"));
    sleep(Duration::from_millis(200)).await;
    assert_eq!(slot(far, "hash"), slot(&nodes[0], "hash"));

    // A repair would have begun with a prepare.
    let mut actions = network.actions.lock();
    actions.retain(|it| matches!(it, Action::Prepare(_) | Action::Accept(_)));
    assert!(matches!(actions[..], [Action::Accept(_)]));
}

#[tokio::test(start_paused = true)]
async fn the_new_keys_of_a_pipeline_share_their_prepares() {
    let network = Network::of_two_sites();
    let nodes: [Node; 5] = members(3, &network).await;
    let mut redis = connect(&network, &nodes).await;

    // Five proposers ask four other nodes each, after the first key has shown that keys are new.
    for (prefix, keys, calls_max) in [("a", 40, 45), ("b", 120, 45), ("b", 120, 0)] {
        let sets = Vec::from_iter((0..keys).map(|key| format!("SET {prefix}{key} {key}")));
        network.prepare_calls.store(0, Relaxed);
        assert_eq!(redis.say(&sets.join(";")).await, vec!["+OK"; keys]);

        let calls = network.prepare_calls.load(Relaxed);
        assert!(calls <= calls_max, "{keys} keys: {calls}");
        redis.check(&format!("GET {prefix}39"), "$2 39").await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_an_import_share_their_prepares() {
    let network = Network::default();
    let nodes: [Node; 3] = members(3, &network).await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    sleep(Duration::from_secs(30)).await;

    for keys in [20, 60] {
        let record = |key| Record {
            keyspace: "locks".to_owned(),
            key: format!("{key} of {keys}").into(),
            values: vec![RecordValue::default()],
            ..Record::default()
        };
        let request = WriteRecordsRequest {
            records: (0..keys).map(record).collect(),
            ttl_ms: None,
        };

        network.prepare_calls.store(0, Relaxed);
        let written = nodes[0].service().write_records(&Trusted, request).await;
        assert_eq!(written.unwrap().failures, []);
        let calls = network.prepare_calls.load(Relaxed);
        assert!(calls <= 6, "{keys} keys: {calls}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sweep_lists_no_further_page_once_the_owners_agree() {
    let network = Network::with_majorities();
    let nodes: [Node; 3] = members(3, &network).await;
    let mut redis = connect(&network, &nodes).await;

    // The first partition gets more keys than a page has.
    let keys = (0..).map(|number| ObjectKey::new("redis", number.to_string()).unwrap());
    let mut keys = Vec::from_iter(keys.filter(|key| key.token().0 >> 58 == 0).take(520));
    keys.sort();
    let set = |key: &ObjectKey| format!("SET {} v", key.key().escape_ascii());
    let sets = Vec::from_iter(keys.iter().map(set));
    assert_eq!(redis.say(&sets.join(";")).await, vec!["+OK"; keys.len()]);
    sleep(Duration::from_secs(30)).await;

    network.apart.lock().insert(nodes[1].id());
    redis.check(&sets[0], "+OK").await;
    let first = |node: &Node| node.store().register(&keys[0]).unwrap();
    assert_ne!(first(&nodes[0]), first(&nodes[1]));
    sleep(Duration::from_secs(2)).await;

    network.actions.lock().clear();
    network.apart.lock().clear();
    sleep(Duration::from_secs(30)).await;
    assert_eq!(first(&nodes[0]), first(&nodes[1]));

    let is_further = |it: &Action| matches!(it, Action::Scan(page) if page.after.is_some());
    assert!(!network.actions.lock().iter().any(is_further));
}
