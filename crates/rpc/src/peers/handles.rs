//! Caches the send queue of the replication stream to each node, so that a request needs no look-up
//! in the address book or the connection pool.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_coordinator::ReplicaError;
use dynamokv_ring::NodeId;
use parking_lot::RwLock;
use tokio::time::Instant;

use super::stream::SendQueue;

/// The queues of the streams that were used last, each with the time of its look-up.
pub(super) struct Handles {
    queues: RwLock<BTreeMap<NodeId, (SendQueue, Instant)>>,
    /// See [`AddressBook::cache_time`](super::AddressBook::cache_time).
    cache_time: Duration,
}

impl Handles {
    pub(super) fn new(cache_time: Duration) -> Self {
        let queues = RwLock::default();
        Self { queues, cache_time }
    }

    /// Returns the queue of the stream to a node. Calls `look_up` if that has ended or may lead to
    /// an old address.
    pub(super) fn get(
        &self,
        node: NodeId,
        now: Instant,
        look_up: impl FnOnce() -> Result<SendQueue, ReplicaError>,
    ) -> Result<SendQueue, ReplicaError> {
        if let Some((queue, found)) = self.queues.read().get(&node)
            && now.saturating_duration_since(*found) < self.cache_time
            && queue.is_open()
        {
            return Ok(queue.clone());
        }
        let queue = look_up()?;
        let mut handles = self.queues.write();
        if handles.insert(node, (queue.clone(), now)).is_none() {
            // Those of nodes that have left must not pile up.
            handles.retain(|_, (queue, _)| queue.is_open());
        }
        Ok(queue)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn an_address_is_looked_up_again_after_the_cache_time() {
        let look_ups = |cache_ms, times_ms: &[u64]| {
            let handles = Handles::new(Duration::from_millis(cache_ms));
            let began = Instant::now();
            let count = Cell::new(0);
            for ms in times_ms {
                let look_up = || {
                    count.set(count.get() + 1);
                    Ok(SendQueue::default())
                };
                let now = began + Duration::from_millis(*ms);
                assert!(handles.get(NodeId(1), now, look_up).is_ok());
            }
            count.get()
        };
        assert_eq!(look_ups(50, &[0, 1, 49, 50, 99]), 2);
        assert_eq!(look_ups(0, &[0, 0, 0]), 3);
    }
}
