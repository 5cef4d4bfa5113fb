//! The stream to each node, found without the address book or the pool.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_coordinator::ReplicaError;
use dynamokv_ring::NodeId;
use parking_lot::RwLock;
use tokio::time::Instant;

use super::stream::SendQueue;

/// Time after which the address of a node is looked up again, even if its stream has not ended.
const TRUSTED_FOR: Duration = Duration::from_millis(50);

/// The queues of the streams that were used last, each with the time of its look-up.
#[derive(Default)]
pub(super) struct Handles(RwLock<BTreeMap<NodeId, (SendQueue, Instant)>>);

impl Handles {
    /// Returns the queue of the stream to a node. Calls `look_up` if that has ended or may lead to
    /// an old address.
    pub(super) fn get(
        &self,
        node: NodeId,
        now: Instant,
        look_up: impl FnOnce() -> Result<SendQueue, ReplicaError>,
    ) -> Result<SendQueue, ReplicaError> {
        if let Some((queue, found)) = self.0.read().get(&node)
            && now < *found + TRUSTED_FOR
            && queue.is_open()
        {
            return Ok(queue.clone());
        }
        let queue = look_up()?;
        let mut handles = self.0.write();
        if handles.insert(node, (queue.clone(), now)).is_none() {
            // Those of nodes that have left must not pile up.
            handles.retain(|_, (queue, _)| queue.is_open());
        }
        Ok(queue)
    }
}
