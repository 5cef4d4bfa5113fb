//! Attempts that have found no quorum, and whether a read is repeated then.

use dynamokv_ring::{NodeId, Token};
use tokio::time::Instant;

use super::{Coordinator, RETRY_WAITS_MS, sleep_before_retry};
use crate::{Answer, Fence, Hints, Membership, QuorumError, Refusal, ReplicaError, Transport};

/// An attempt that has found no quorum.
pub(super) struct Miss {
    pub(super) needed: usize,
    pub(super) answers: Vec<Answer>,
    /// A peer with a newer view.
    pub(super) refused_by: Option<NodeId>,
    /// Of the view under which it ran.
    pub(super) fence: Fence,
}

/// Remembers the node that refused because this node's view is stale.
pub(super) fn note_refusal<R>(
    node: NodeId,
    result: &Result<R, ReplicaError>,
    refused_by: &mut Option<NodeId>,
) {
    // No newer view helps with another cluster.
    if matches!(result, Err(ReplicaError::Refused(refusal)) if *refusal != Refusal::OtherCluster) {
        *refused_by = Some(node);
    }
}

/// The failed attempts of one read.
pub(super) struct Attempts {
    token: Token,
    deadline: Instant,
    waits: std::slice::Iter<'static, u64>,
    /// The answers to the previous attempt.
    previous: Option<Vec<Answer>>,
}

impl Attempts {
    pub(super) fn new(token: Token, deadline: Instant) -> Self {
        Self {
            token,
            deadline,
            waits: RETRY_WAITS_MS.iter(),
            previous: None,
        }
    }

    /// Waits until another attempt may succeed.
    ///
    /// # Errors
    /// [`QuorumError::Unreadable`] if none can before the deadline.
    pub(super) async fn failed<S: Hints, M: Membership, T: Transport<S::Key, S::Value>>(
        &mut self,
        coordinator: &Coordinator<S, M, T>,
        miss: Miss,
    ) -> Result<(), QuorumError> {
        let needed = miss.needed;
        let answers = miss.answers;
        let deadline = self.deadline;
        if Instant::now() >= deadline {
            // A repetition may have had too little time for the nodes that work.
            let answers = self.previous.take().unwrap_or(answers);
            return Err(QuorumError::Unreadable { needed, answers });
        }
        let may_succeed = match miss.refused_by {
            Some(peer) => coordinator.catch_up_with(peer, miss.fence, deadline).await,
            None => {
                coordinator.may_recover(self.token, &answers)
                    && sleep_before_retry(self.waits.next(), deadline).await
            }
        };
        if !may_succeed {
            return Err(QuorumError::Unreadable { needed, answers });
        }
        self.previous = Some(answers);
        Ok(())
    }
}
