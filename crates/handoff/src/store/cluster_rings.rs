//! Turns the ring state that gossip spreads into the view by which a coordinator routes.
//!
//! The *ring state* is the members of the current ring, and the open membership change if there is
//! one. A node's *mark* is the stage of a change that it has entered.

use std::sync::Arc;

use dynamokv_coordinator::{Fence, View};
use dynamokv_gossip::{Error, RingState, Stage, StageMark};
use dynamokv_ring::{NodeId, PartitionRing, Placement};

/// The rings of a [`RingState`]. Building a ring assigns all partitions, so keep this for as long
/// as the ring state stays the same.
#[derive(Clone, Debug)]
pub struct ClusterRings {
    ring_state: Option<RingState>,
    current: Arc<PartitionRing>,
    next: Option<Arc<PartitionRing>>,
}

impl ClusterRings {
    /// Builds the rings. A node that knows no cluster has one ring without members.
    ///
    /// # Errors
    /// [`Error::Ring`] for a ring state that was not validated.
    pub fn of(ring_state: Option<&RingState>) -> Result<Self, Error> {
        let Some(ring_state) = ring_state else {
            return Ok(Self {
                ring_state: None,
                current: Arc::new(PartitionRing::new(1, 1, [])?),
                next: None,
            });
        };

        Ok(Self {
            ring_state: Some(ring_state.clone()),
            current: Arc::new(ring_state.current_ring()?),
            next: ring_state.next_ring()?.map(Arc::new),
        })
    }

    /// The ring state from which the rings were built.
    pub fn ring_state(&self) -> Option<&RingState> {
        self.ring_state.as_ref()
    }

    /// The ring of the last finished change.
    pub fn current(&self) -> &PartitionRing {
        &self.current
    }

    /// Returns the stage of the open change that a node with this mark is at.
    pub fn stage(&self, mark: Option<StageMark>) -> Option<Stage> {
        mark?.stage_of(self.ring_state()?.open_id()?)
    }

    /// Returns the view of the node `me` at its `mark`, in constant time. The caller sets
    /// [`live`](View::live), which has only `me`, and [`phase`](View::phase), which is 0.
    pub fn view(&self, me: NodeId, mark: Option<StageMark>) -> View {
        let stage = self.stage(mark);
        let number = self
            .ring_state()
            .map_or(0, |ring_state| ring_state.current.number);
        // The open change has the next number. The *fence* below tells replicas which changes this
        // node knows, and `required` is the least that it accepts from other senders. The *lag* of
        // a stage is how many of two steps it has yet to take: writing to the next ring, and
        // reading from it. Senders that are one stage behind this node are still accepted.
        let lagging = |stage: Stage| Fence::lagging(number + 1, stage.lag());

        View {
            me,
            current: Arc::clone(&self.current) as Arc<dyn Placement>,
            next: self.next.clone().map(|next| next as Arc<dyn Placement>),
            next_complete: stage >= Some(Stage::Streamed),
            forgotten: Arc::default(),
            writes: Stage::writes_to(stage),
            reads: Stage::reads_from(stage),
            phase: 0,
            fence: Fence {
                cluster: self
                    .ring_state()
                    .map_or(0, |ring_state| ring_state.cluster_id),
                number,
                fingerprint: self.current.fingerprint(),
                seen: number + u64::from(stage.is_some()),
            },
            required: Stage::oldest_admitted(stage, false).map_or(number, lagging),
            live: Arc::new([me].into()),
        }
    }
}
