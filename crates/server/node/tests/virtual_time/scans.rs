//! Listings and ranges ask their owners as a get does.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{
    AnswerKind, DeleteRange, Deleted, Failure, Items, Keys, ListKeys, QuorumMode, Range, Reason,
    Request, Store, Trusted,
};
use dynamokv::storage::{ObjectKey, Value};
use dynamokv::vclock::{CausalContext, HybridTime};
use tokio::time::Instant;

use super::cluster::{Network, Node, members, put, set_keyspace, until};

/// Starts three nodes whose own R is 1, with a keyspace that has another one.
async fn cluster(network: &Network, read_quorum: usize) -> [Node; 3] {
    let nodes = members(3, network).await;
    set_keyspace(&nodes, "shop", &format!("read-quorum={read_quorum}")).await;
    until(async || range(&nodes[0], room()).await.is_ok()).await;
    nodes
}

/// Writes some keys, and returns them in the order of a listing.
async fn fill(through: &Node) -> Vec<Bytes> {
    let keys = (0..40).map(|number| ObjectKey::new("shop", number.to_string()).unwrap());
    let mut keys: Vec<ObjectKey> = keys.collect();
    for key in &keys {
        put(through, key, "v").await;
    }
    keys.sort();
    keys.iter().map(|key| key.key().clone()).collect()
}

async fn list(through: &Node) -> Result<Vec<Bytes>, Failure> {
    let mut keys = Vec::new();
    let mut list = ListKeys::default();
    list.limit = Some(7);
    loop {
        let request = Request::new("shop", "", list.clone());
        let page: Keys = through.service().send(&Trusted, request).await?;
        keys.extend(page.keys);
        match page.cursor {
            Some(cursor) => list.cursor = cursor,
            None => return Ok(keys),
        }
    }
}

/// Returns a read of the room that is never degraded.
fn room() -> Request {
    let mut request = Request::new("shop", "room", Range::default());
    request.mode = QuorumMode::Strict;
    request
}

async fn range(through: &Node, request: Request) -> Result<Items, Failure> {
    through.service().send(&Trusted, request).await
}

#[tokio::test(start_paused = true)]
async fn a_listing_needs_the_read_quorum_of_its_keyspace() {
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    network.apart.lock().insert(nodes[2].id());
    let error = list(&nodes[0]).await.unwrap_err();
    assert_eq!(error.reason, Reason::Unreadable);
    assert!(error.message.contains("3 answers"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn keys_that_the_coordinator_lacks_are_read_with_the_same_quorum() {
    let network = Network::default();
    let nodes = cluster(&network, 2).await;
    network.keeps_hints.store(true, Ordering::Relaxed);
    network.apart.lock().insert(nodes[0].id());
    let keys = fill(&nodes[1]).await;
    network.apart.lock().clear();
    assert_eq!(list(&nodes[0]).await.unwrap(), keys);
}

#[tokio::test(start_paused = true)]
async fn a_listing_and_a_range_do_not_wait_for_a_slow_owner() {
    let network = Network::default();
    let nodes = cluster(&network, 2).await;
    let keys = fill(&nodes[0]).await;
    let began = Instant::now();
    let delay = Duration::from_secs(600);
    network.delays.lock().insert(nodes[1].id(), delay);
    assert_eq!(list(&nodes[0]).await.unwrap(), keys);
    range(&nodes[0], room()).await.unwrap();
    assert!(began.elapsed() < delay);
}

#[tokio::test(start_paused = true)]
async fn a_failed_range_names_the_node_that_failed_whenever_its_time_ends() {
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    let delay = Duration::from_millis(10);
    network.delays.lock().insert(nodes[1].id(), delay);
    for timeout_ms in 15..150 {
        network.apart.lock().insert(nodes[2].id());
        let mut request = room();
        request.timeout = Some(Duration::from_millis(timeout_ms));
        let error = range(&nodes[0], request).await.unwrap_err();
        assert_eq!(error.reason, Reason::Unreadable);

        let failed = error
            .answers
            .iter()
            .filter(|answer| answer.kind != AnswerKind::Replica);
        let failed: Vec<_> = failed.map(|answer| answer.node).collect();
        assert_eq!(failed, [nodes[2].id()], "{timeout_ms} ms");
        // Only a read that lacks a live owner is repeated.
        network.apart.lock().clear();
        until(async || nodes[0].view().live.len() == 3).await;
    }
}

/// A client that has stopped waiting can only blame the node that it has asked.
#[tokio::test(start_paused = true)]
async fn a_listing_names_the_absent_owners_within_its_timeout() {
    let network = Network::with_majorities();
    let nodes: [_; 5] = members(3, &network).await;
    set_keyspace(&nodes, "shop", "").await;
    let killed = nodes[3].id();
    let frozen = nodes[4].id();
    network.apart.lock().insert(killed);
    network
        .delays
        .lock()
        .insert(frozen, Duration::from_secs(600));

    for node in &nodes[..3] {
        let began = Instant::now();
        let error = list(node).await.unwrap_err().to_string();

        assert!(
            began.elapsed() < Duration::from_secs(2),
            "{:?}",
            began.elapsed()
        );
        assert!(error.contains(&format!("{killed} failed")), "{error}");
        assert!(
            error.contains(&format!("{frozen} had not answered")),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_refuses_a_quorum_above_n() {
    let nodes = cluster(&Network::default(), 2).await;
    let mut request = room();
    request.quorum = Some(4);
    let error = range(&nodes[0], request).await.unwrap_err();
    assert_eq!((error.reason, error.limit), (Reason::Quorum, Some(3)));
}

fn item(number: usize) -> ObjectKey {
    ObjectKey::item("shop", "room", format!("{number:05}")).unwrap()
}

async fn delete_range(through: &Node, range: DeleteRange, timeout_ms: u64) -> Deleted {
    let mut request = Request::new("shop", "room", range);
    request.timeout = Some(Duration::from_millis(timeout_ms));
    through.service().send(&Trusted, request).await.unwrap()
}

async fn partition_keys(through: &Node) -> Keys {
    let mut list = ListKeys::default();
    list.partition_keys = true;
    let request = Request::new("shop", "", list);
    through.service().send(&Trusted, request).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn items_that_one_owner_still_has_stay_deleted() {
    let network = Network::default();
    let nodes = cluster(&network, 2).await;
    for number in 0..40 {
        put(&nodes[0], &item(number), "v").await;
    }
    until(async || nodes[1].store().get(&item(39)).unwrap().is_some()).await;
    network.keeps_hints.store(true, Ordering::Relaxed);
    network.apart.lock().insert(nodes[0].id());
    let deleted = delete_range(&nodes[1], DeleteRange::default(), 2_000).await;
    assert_eq!(deleted, Deleted::new(40, None));
    network.apart.lock().clear();
    until(async || nodes[0].view().live.len() == 3).await;
    assert_eq!(partition_keys(&nodes[0]).await, Keys::new(Vec::new(), None));
    let page = range(&nodes[0], room()).await.unwrap();
    assert_eq!(page, Items::new(Vec::new(), None));
}

#[tokio::test(start_paused = true)]
async fn a_page_is_not_empty_behind_more_expired_items_than_an_owner_reads_at_once() {
    let nodes = cluster(&Network::default(), 1).await;
    let expired = Value {
        expires_ms: Some(1),
        ..Value::new(HybridTime(1), "v")
    };
    let live = item(9_000);
    put(&nodes[0], &live, "v").await;
    for number in 0..9_000 {
        let store = nodes[0].store();
        let nothing = CausalContext::new();
        store
            .put(&item(number), expired.clone(), &nothing, |_| {})
            .unwrap();
    }
    assert_eq!(partition_keys(&nodes[0]).await.keys, ["room"]);
    let page = range(&nodes[0], room()).await.unwrap();
    assert_eq!((Some(&page.items[0].sort), page.next), (live.sort(), None));
}

#[tokio::test(start_paused = true)]
async fn a_range_delete_whose_time_ends_says_where_to_continue() {
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    for number in 0..300 {
        put(&nodes[0], &item(number), "v").await;
    }
    // The read takes more than half of the time.
    let delay = Duration::from_millis(600);
    network.delays.lock().insert(nodes[1].id(), delay);
    let first = delete_range(&nodes[0], DeleteRange::default(), 1_000).await;
    let mut rest = DeleteRange::default();
    rest.from = first.next.unwrap();
    assert_eq!(Some(&rest.from), item(first.count as usize).sort());
    let second = delete_range(&nodes[0], rest, 1_000).await;
    assert_eq!(second, Deleted::new(300 - first.count, None));
}
