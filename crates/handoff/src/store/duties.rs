//! What a store does when a membership change calls on it: it saves the ring state, routes by the
//! new rings, waits for earlier operations, fetches the partitions that it gains, and hands over
//! those that it loses.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_coordinator::{Drain, Membership};
use dynamokv_gossip::{ChangeHost, HostError, RingState, SavedRing, StageMark};
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectStore;

use super::routing::{Routing, majority};
use super::saved;
use crate::gained_partitions;
use crate::repair::Repair;
use crate::repair::node::Cleanup;

pub(super) struct Duties {
    pub(super) objects: Arc<ObjectStore>,
    pub(super) routing: Arc<Routing>,
    pub(super) drain: Arc<Drain>,
    pub(super) repair: Arc<Repair>,
}

impl ChangeHost for Duties {
    async fn save(&self, ring: &SavedRing) -> Result<(), HostError> {
        Ok(saved::save(&self.objects, ring).await?)
    }

    fn route(&self, ring_state: &RingState, mark: Option<StageMark>) -> Result<(), HostError> {
        Ok(self.routing.route_by(Some(ring_state), mark)?)
    }

    async fn drain(&self) {
        // Each `route` begins a new phase, so this waits for the requests that began before the
        // last.
        self.drain.ended_before(self.routing.view().phase).await;
    }

    async fn fetch_gains(
        &self,
        ring_state: &RingState,
        given_up: &BTreeSet<NodeId>,
    ) -> Result<(), HostError> {
        let (Some(change), Some(next)) = (ring_state.open_id(), ring_state.next_ring()?) else {
            return Ok(());
        };

        let me = self.routing.view().me;
        let write_quorum = majority(ring_state.current.replicas);
        let gains = gained_partitions(
            &ring_state.current_ring()?,
            &next,
            me,
            write_quorum,
            given_up,
        )?;

        // By the name of the change, a transfer continues where an earlier one has stopped.
        let name = change.to_string();
        Ok(self.repair.transfer(&name, gains, |_| {}).await?)
    }

    async fn hand_over(&self) -> Result<(), HostError> {
        let view = self.routing.view();
        Ok(Cleanup::new(&self.repair).pass(&view).await?)
    }
}
