//! Adds a clock to the state machine of a read, and decides how long the read waits for silent
//! *owners* (replicas of the key).
//!
//! A read that may be degraded is *answerable* once fallbacks make up R. It still waits for its
//! silent owners, whose answers are better, and checks after each `slow_after` whether to give up.
//!
//! Invariant: it gives up on them only when they are clearly slower than the nodes that have
//! answered. So a cluster that is slow everywhere does not degrade its reads, and neither does the
//! distance to another zone.

use std::time::Duration;

use dynamokv_quorum::{ReadOp, ReadPlan};
use tokio::time::Instant;

use super::Shared;
use super::attempts::{Miss, note_refusal, try_catch_up};
use crate::{
    Answer, Degrade, Fence, Found, Hints, Membership, Merge, NodeId, ReplicaError, Transport, View,
};

/// Silent owners get at least the timeout of the read, divided by this.
const TIMEOUT_PARTS: u32 = 5;

/// The requests of one attempt to read a key or a range.
pub(super) struct TimedRead<V> {
    pub(super) op: ReadOp<V>,
    /// R.
    needed: usize,
    began: Instant,
    /// Since when the read could be answered without its silent nodes.
    answerable_since: Option<Instant>,
    /// A peer that has refused because its view differs from that of this node.
    refused_by: Option<NodeId>,
}

impl<V: Merge> TimedRead<V> {
    /// Starts the read. `full` are the [owners without free space](Shared::full_owners).
    pub(super) fn start(
        mut plan: ReadPlan,
        full: Vec<NodeId>,
        degrade: Degrade,
        began: Instant,
    ) -> Self {
        // This node may hold a hint for the key too, so it takes its place among the fallbacks.
        plan.fallbacks.include_coordinator();
        let mut read = Self {
            needed: plan.quorum,
            op: ReadOp::new(plan),
            began,
            answerable_since: None,
            refused_by: None,
        };

        read.op.set_full(full);
        read.op.set_degrade(degrade);
        read.op.start();
        read
    }

    pub(super) fn on_answer<S: Hints, M: Membership, T: Transport<S::Key, S::Value>>(
        &mut self,
        shared: &Shared<S, M, T>,
        node: NodeId,
        answer: Result<Found<V>, ReplicaError>,
    ) {
        note_refusal(node, &answer, &mut self.refused_by);
        if self.refused_by.is_some() {
            // The view of this node is stale. The read should fail and be retried under a newer
            // one, whose owners may answer, instead of being degraded.
            self.op.set_degrade(Degrade::Never);
        }

        match answer {
            Ok(found) => self.op.on_reply(node, Ok(found)),
            Err(error @ ReplicaError::Failed(_)) => {
                self.op.on_refusal(node, shared.reason(node, &error));
            }
            Err(error) => self.op.on_reply(node, Err(shared.reason(node, &error))),
        }

        if self.op.is_answerable() {
            self.answerable_since.get_or_insert_with(Instant::now);
        }
    }

    /// Reports that another `slow_after` has passed.
    pub(super) fn on_slow<S: Hints, M: Membership, T: Transport<S::Key, S::Value>>(
        &mut self,
        shared: &Shared<S, M, T>,
        view: &View,
        deadline: Instant,
    ) {
        let refused_by = self.refused_by.filter(|_| !self.op.responded());
        // A peer has refused this node's view of the ring. If gossip has brought a newer one, the
        // attempt ends now, so that the read is retried under that view.
        if refused_by.is_some_and(|peer| try_catch_up(&*shared.membership, peer, view)) {
            return self.op.on_deadline();
        }

        let silent_for = self.began.elapsed();
        let has_time = |owner| shared.is_merely_far(view, owner, silent_for, Some(deadline));
        if self.has_waited_enough(shared.config.slow_after, deadline)
            && !self.op.silent_owners().any(has_time)
        {
            self.op.stop_waiting();
        }
        // Unless the read has its answer by now, this asks further nodes.
        self.op.on_silence();
    }

    /// Returns whether the silent nodes have had 1.5 times as long as the others took, and their
    /// share of the timeout. A fixed time would degrade reads after each pause of this process.
    fn has_waited_enough(&self, slow_after: Duration, deadline: Instant) -> bool {
        self.answerable_since.is_some_and(|since| {
            let others_took = (since - self.began).max(slow_after);
            let least = (deadline - self.began) / TIMEOUT_PARTS;
            self.began.elapsed() >= least.max(others_took + others_took / 2)
        })
    }

    /// Describes the attempt after it has found no quorum.
    pub(super) fn miss(&self, answers: Vec<Answer>, fence: Fence) -> Miss {
        Miss {
            needed: self.needed,
            answers,
            refused_by: self.refused_by,
            fence,
        }
    }
}
