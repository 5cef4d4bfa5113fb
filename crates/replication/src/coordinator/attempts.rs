//! Attempts that have found no quorum, and whether a read is repeated then.
//!
//! If a peer has refused the view of this node, the read is repeated once gossip has changed the
//! view. If a live owner has failed, it is repeated a few times, after a pause. Otherwise it fails.
//! All attempts share one deadline.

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
    /// The fence of the view under which the attempt ran.
    pub(super) fence: Fence,
}

/// Remembers the node that refused because this node's view is stale.
pub(super) fn note_refusal<R>(
    node: NodeId,
    result: &Result<R, ReplicaError>,
    refused_by: &mut Option<NodeId>,
) {
    // A node of another cluster refuses every view, so waiting for a newer one would be in vain.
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
            // The deadline may have cut the last attempt short, so its answers would blame healthy
            // nodes as silent.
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
