//! The conformance suite of [`GossipTransport`].

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::{GossipHandle, GossipTransport, VALUE_BYTES_MAX, run};

/// Checks two transports, each with the handle that answers at its address. The nodes must be new,
/// and the second must have the first as a seed. It runs their gossip, which must not run yet.
///
/// # Panics
/// If the nodes do not find each other, or do not exchange a state of several messages, within 100
/// gossip intervals.
pub async fn check_transport<T: GossipTransport>(nodes: [(GossipHandle, Arc<T>); 2]) {
    let value = "v".repeat(VALUE_BYTES_MAX);
    let keys = Vec::from_iter((0..32).map(|number| format!("key {number}")));

    let mut running = JoinSet::new();
    for (handle, transport) in &nodes {
        let is_set = handle.with(|it| keys.iter().all(|key| it.set_kv(key, &value).is_ok()));
        assert!(is_set, "the nodes must be new");
        running.spawn(run(handle.clone(), Arc::clone(transport)));
    }

    let [(first, _), (second, _)] = &nodes;
    let deadline = Instant::now() + first.with(|gossip| gossip.config().interval) * 100;
    for (node, other) in [(first, second), (second, first)] {
        let id = other.with(|gossip| gossip.id());
        let has_all = |gossip: &mut crate::Gossip| {
            gossip.is_live(id) && keys.iter().all(|key| gossip.kv(id, key) == Some(&value))
        };
        while !node.with(has_all) {
            assert!(
                Instant::now() < deadline,
                "the state of {id} must arrive whole"
            );
            sleep(Duration::from_millis(10)).await;
        }
    }
}
