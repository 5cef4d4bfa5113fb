//! Expired records go while members are away, and nothing comes back with these members.

use std::ops::Bound::Unbounded;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dynamokv::ring::NodeId;
use dynamokv::storage::{Family, ObjectKey};
use dynamokv_api::{Outcome, Reason, Request, Store, Trusted, Write};
use dynamokv_testkit::by_tier;
use tokio::time::{interval, sleep};

use super::cluster::{Network, Node, members, set_keyspace, start, until};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const KEYSPACES: [(&str, &str); 3] = [
    ("sessions", "last-writer ttl-max-s=30"),
    ("siblings", "ttl-max-s=30"),
    ("unlimited", "ttl-s=30"),
];

async fn cluster<const COUNT: usize>(network: &Network) -> [Node; COUNT] {
    let nodes = members(3, network).await;
    for (name, settings) in KEYSPACES {
        set_keyspace(&nodes, name, settings).await;
    }
    nodes
}

async fn write(through: &Node, keyspace: &str, key: &str, write: Write) -> Outcome {
    let request = Request::new(keyspace, key.to_owned(), write);
    through.service().send(&Trusted, request).await
}

async fn put(through: &Node, keyspace: &str, key: &str) {
    let mut put = Write::put("v");
    put.replace = true;
    write(through, keyspace, key, put).await.unwrap();
}

async fn delete(through: &Node, keyspace: &str, key: &str) {
    let mut delete = Write::default();
    delete.replace = true;
    write(through, keyspace, key, delete).await.unwrap();
}

/// Counts the records, hints and index entries of the nodes.
fn entries<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> usize {
    let mut count = 0;
    for node in nodes {
        let snapshot = node.store().engine().snapshot();
        for family in [Family::OBJECTS, Family::HINTS, Family::TOMBSTONES] {
            let all = snapshot.range(&family, (Unbounded, Unbounded));
            count += all.unwrap().count();
        }
    }
    count
}

/// Writes a session into each keyspace every second, for a minute in the second tier, and deletes
/// every other one.
async fn write_sessions(through: &Node, minute: usize) {
    let mut seconds = interval(SECOND);
    for second in 0..by_tier(6, 60) {
        seconds.tick().await;
        let key = format!("{minute}:{second}");
        for (keyspace, _) in KEYSPACES {
            put(through, keyspace, &key).await;
            if second % 2 == 0 {
                delete(through, keyspace, &key).await;
            }
        }
    }
}

/// Returns the owners of a session, and then its fallbacks.
fn ranked<'a>(nodes: &'a [Node], key: &str) -> Vec<&'a Node> {
    let token = ObjectKey::new("sessions", key.to_owned()).unwrap().token();
    let node = |id: NodeId| nodes.iter().find(|node| node.id() == id).unwrap();
    let ranking = nodes[0].view().current.ranking(token);
    ranking.into_iter().map(node).collect()
}

#[tokio::test(start_paused = true)]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
async fn records_are_level_while_a_member_is_away() {
    let network = Network::with_default_times();
    let nodes: [_; 5] = cluster(&network).await;
    let [present @ .., absent] = &nodes;

    // The member leaves with values, and with tombstones that it was to collect.
    for minute in 0..2 {
        write_sessions(&present[0], minute).await;
    }
    network.apart.lock().insert(absent.id());

    let mut counts = Vec::new();
    for minute in 2..10 {
        write_sessions(&present[0], minute).await;
        counts.push(entries(present));
    }
    assert!(counts[7] <= counts[3] + counts[3] / 20, "{counts:?}");

    sleep(4 * MINUTE).await;
    until(async || entries(present) == 0).await;

    network.apart.lock().clear();
    sleep(4 * MINUTE).await;
    until(async || entries(&nodes) == 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_hints_of_owners_go_with_their_records() {
    let network = Network::with_default_times();
    let [present @ .., absent]: [_; 3] = cluster(&network).await;
    network.apart.lock().insert(absent.id());

    write_sessions(&present[0], 0).await;
    sleep(3 * MINUTE).await;
    until(async || entries(&present) == 0).await;
}

#[tokio::test(start_paused = true)]
async fn records_go_while_a_change_is_open() {
    let network = Network::with_default_times();
    let [present @ .., absent]: [_; 4] = cluster(&network).await;
    write_sessions(&present[0], 0).await;

    network.stalls_transfers.store(true, Ordering::Relaxed);
    let joining = start(5, 3, &network).await;
    write_sessions(&present[0], 1).await;
    network.apart.lock().insert(absent.id());
    write_sessions(&present[0], 2).await;

    sleep(3 * MINUTE).await;
    until(async || entries(present.iter().chain([&joining])) == 0).await;
    assert!(joining.view().next.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_fallback_that_has_missed_the_delete_loses_its_copy() {
    let network = Network::with_default_times();
    let nodes: [_; 5] = cluster(&network).await;
    let ranked = ranked(&nodes, "key");
    let fallback = ranked[3];

    network.apart.lock().insert(ranked[0].id());
    put(ranked[1], "sessions", "key").await;
    until(async || entries([fallback]) > 0).await;

    network.keeps_hints.store(true, Ordering::Relaxed);
    network.apart.lock().insert(fallback.id());
    delete(ranked[1], "sessions", "key").await;
    sleep(SECOND).await;
    network.apart.lock().remove(&fallback.id());

    sleep(3 * MINUTE).await;
    until(async || entries(&nodes) == 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_tombstone_of_a_lasting_value_waits_and_delays_no_other() {
    let network = Network::default();
    let nodes: [_; 3] = cluster(&network).await;
    let [present, _, absent] = &nodes;
    put(present, "default", "key").await;
    until(async || entries([absent]) > 0).await;

    network.apart.lock().insert(absent.id());
    for keyspace in ["default", "sessions"] {
        put(present, keyspace, "key").await;
        delete(present, keyspace, "key").await;
    }
    sleep(2 * MINUTE).await;

    let has_record = |keyspace| {
        let key = ObjectKey::new(keyspace, "key").unwrap();
        present.store().get(&key).unwrap().is_some()
    };
    assert!(has_record("default") && !has_record("sessions"));

    network.apart.lock().clear();
    until(async || entries(&nodes) == 0).await;
}

/// Cuts off the nodes at some places of a session's ranking, with its first owner. They touch the
/// session for longer than its TTL, while the others have deleted it. Returns the outcome of the last touch.
async fn touch_apart(places: &[usize]) -> Outcome {
    let network = Network::default();
    let nodes: [_; 5] = cluster(&network).await;
    let ranked = ranked(&nodes, "key");
    let touch = async || write(ranked[0], "sessions", "key", Write::touch()).await;
    put(ranked[0], "sessions", "key").await;
    sleep(SECOND).await;

    let apart = places.iter().map(|place| ranked[*place].id());
    network.apart.lock().extend(apart);
    delete(ranked[2], "sessions", "key").await;
    let mut outcome = touch().await;
    for _ in 0..by_tier(4, 12) {
        sleep(10 * SECOND).await;
        outcome = touch().await;
    }

    network.apart.lock().clear();
    let is_deleted = |failure: dynamokv_api::Failure| failure.reason == Reason::NotFound;
    until(async || touch().await.is_err_and(is_deleted)).await;
    outcome
}

#[tokio::test(start_paused = true)]
async fn touches_beyond_a_partition_do_not_undo_a_delete() {
    // With most owners or most members, touches go on and the tombstone waits.
    touch_apart(&[0, 1]).await.unwrap();
    touch_apart(&[0, 3, 4]).await.unwrap();

    let refused = touch_apart(&[0, 3]).await.unwrap_err();
    assert_eq!(refused.reason, Reason::Unreadable);
}
