//! Retries with an idempotency key.

use dynamokv_coordinator::{Config, Error, PutRequest};
use dynamokv_ring::NodeId;

use crate::support::{Cluster, Fault, get, key, nothing_seen, put, put_once, texts};

#[tokio::test(start_paused = true)]
async fn a_retry_is_the_same_write() {
    let cluster = Cluster::new(3, &Config::default());
    let through = cluster.coordinator(NodeId(1));
    let first = through.put(put_once("k", "v", "a")).await.unwrap();
    let again = through.put(put_once("k", "v", "a")).await.unwrap();
    assert_eq!(first.context, again.context);
    assert_eq!(through.get(get("k")).await.unwrap().state.len(), 1);
    // With another key, or with none, it is another write.
    through.put(put_once("k", "v", "b")).await.unwrap();
    through.put(put("k", "v", &nothing_seen())).await.unwrap();
    assert_eq!(through.get(get("k")).await.unwrap().state.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn concurrent_attempts_are_one_write() {
    let cluster = Cluster::new(3, &Config::default());
    let through = cluster.coordinator(NodeId(1));
    let attempts = (0..20).map(|_| through.put(put_once("k", "v", "a")));
    for reply in futures_util::future::join_all(attempts).await {
        reply.unwrap();
    }
    assert_eq!(through.get(get("k")).await.unwrap().state.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_retry_completes_an_unknown_write_and_brings_no_old_value_back() {
    let cluster = Cluster::new(3, &Config::default());
    let through = cluster.coordinator(NodeId(1));
    for node in [2, 3] {
        cluster.fault(NodeId(node), Some(Fault::Cut));
    }
    let first = through.put(put_once("k", "v", "a")).await.unwrap_err();
    assert!(matches!(first, Error::Unknown { .. }), "{first}");
    for node in [2, 3] {
        cluster.fault(NodeId(node), None);
    }
    let reply = through.put(put_once("k", "v", "a")).await.unwrap();
    let read = through.get(get("k")).await.unwrap().state;
    assert_eq!((texts(&read), read.len()), (vec!["v".to_owned()], 1));
    assert_eq!(&reply.context, read.context());

    // The value was replaced meanwhile: a late retry does not bring it back as a sibling.
    through
        .put(put("k", "newer", &reply.context))
        .await
        .unwrap();
    through.put(put_once("k", "v", "a")).await.unwrap();
    assert_eq!(
        texts(&through.get(get("k")).await.unwrap().state),
        ["newer"]
    );
}

#[tokio::test(start_paused = true)]
async fn an_idempotency_key_is_for_one_write_and_expires() {
    let config = Config::default();
    let cluster = Cluster::new(3, &config);
    let through = cluster.coordinator(NodeId(1));
    through.put(put_once("k", "v", "a")).await.unwrap();
    let other = through.put(put_once("k", "w", "a")).await.unwrap_err();
    assert!(matches!(other, Error::IdempotencyKeyReused), "{other}");
    through.put(put_once("elsewhere", "w", "a")).await.unwrap();
    tokio::time::advance(config.idempotency_window).await;
    through.put(put_once("k", "w", "a")).await.unwrap();
    assert_eq!(
        texts(&through.get(get("k")).await.unwrap().state),
        ["v", "w"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_write_keeps_its_idempotency_key() {
    let cluster = Cluster::new(4, &Config::default());
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    let outside = (1..=4).map(NodeId).find(|id| !owners.contains(id)).unwrap();
    let through = cluster.coordinator(outside);
    for _ in 0..2 {
        through.put(put_once("k", "v", "a")).await.unwrap();
    }
    assert_eq!(through.get(get("k")).await.unwrap().state.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_retry_finds_the_first_attempt_on_every_replica() {
    let cluster = Cluster::new(5, &Config::default());
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    // One owner is down: another node has its copy as a hint.
    cluster.fault(owners[2], Some(Fault::Cut));
    let first = cluster.coordinator(owners[0]);
    let written = first.put(put_once("k", "v", "a")).await.unwrap();
    first.drain().ended_before(u64::MAX).await;
    let delete = PutRequest {
        value: None,
        ..put("k", "", &written.context)
    };
    cluster.coordinator(owners[1]).put(delete).await.unwrap();
    let holder = (1..=5)
        .map(NodeId)
        .find(|id| !owners.contains(id) && cluster.holds_for(*id, "k", owners[2]));
    // Each node must find the first attempt in its own cache.
    for (away, node) in [(owners[0], owners[1]), (owners[1], holder.unwrap())] {
        cluster.fault(away, Some(Fault::Cut));
        let through = cluster.coordinator(node);
        let again = through.put(put_once("k", "v", "a")).await.unwrap();
        assert_eq!(again.context, written.context, "the same dot");
        let other = through.put(put_once("k", "w", "a")).await.unwrap_err();
        assert!(matches!(other, Error::IdempotencyKeyReused), "{other}");
    }
    cluster.fault(owners[0], None);
    cluster.fault(owners[1], None);
    let read = cluster.coordinator(owners[1]).get(get("k")).await.unwrap();
    assert_eq!(texts(&read.state), [""; 0], "what was deleted stays so");
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_replaced_write_is_no_sibling_of_its_predecessor() {
    let cluster = Cluster::new(3, &Config::default());
    let [first, second, stale] = [1, 2, 3].map(NodeId);
    for node in [first, second, stale] {
        cluster.replica(node).store().begin_marks().unwrap();
    }
    let write = async |node, request| {
        let through = cluster.coordinator(node);
        let written = through.put(request).await.unwrap();
        through.drain().ended_before(u64::MAX).await;
        written.context
    };

    let tea = write(first, put("k", "tea", &nothing_seen())).await;
    let mut milk = PutRequest {
        context: tea,
        ..put_once("k", "milk", "a")
    };
    milk.options.quorum = Some(1);

    // One replica misses the first attempt, and another also the write that replaces it.
    cluster.fault(second, Some(Fault::Cut));
    cluster.fault(stale, Some(Fault::Cut));
    let seen = write(first, milk.clone()).await;
    cluster.fault(second, None);
    write(first, put("k", "eggs", &seen)).await;

    cluster.fault(stale, None);
    write(second, milk).await;

    let copy = cluster.replica(stale).store().get(&key("k")).unwrap();
    assert_eq!(texts(&copy.unwrap()), ["eggs"]);
}
