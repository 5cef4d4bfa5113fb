//! Implements [`AddressBook`] for gossip, so that calls to other nodes go to the addresses that
//! those nodes gossip.

use std::time::Duration;

use dynamokv_gossip::GossipHandle;
use dynamokv_ring::NodeId;

use crate::{AddressBook, Envelope};

impl AddressBook for GossipHandle {
    fn address_of(&self, node: NodeId) -> Option<String> {
        self.with(|gossip| gossip.address_of(node).map(str::to_owned))
    }

    fn envelope(&self, to: Option<NodeId>) -> Option<Envelope> {
        let envelope = self.with(|gossip| Envelope {
            cluster: gossip
                .ring_state()
                .map_or(0, |ring_state| ring_state.cluster_id),
            from: gossip.id(),
            generation: gossip.local().generation,
            to,
        });
        Some(envelope)
    }

    /// Spares each request the lock of gossip, which takes far longer to learn of a new address.
    fn cache_time(&self) -> Duration {
        Duration::from_millis(50)
    }
}
