//! Decides whether a read that has found no quorum is repeated.

use dynamokv_ring::{NodeId, Token};
use tokio::time::Instant;

use super::{Coordinator, RETRY_WAITS_MS, sleep_before_retry};
use crate::{Answer, Hints, Membership, QuorumError, Transport, View};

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

    /// Waits until another attempt may succeed. `refused_by` is a peer with a newer view.
    ///
    /// # Errors
    /// [`QuorumError::Unreadable`] if none can before the deadline.
    pub(super) async fn failed<S: Hints, M: Membership, T: Transport<S::Key, S::Value>>(
        &mut self,
        coordinator: &Coordinator<S, M, T>,
        view: &View,
        needed: usize,
        answers: Vec<Answer>,
        refused_by: Option<NodeId>,
    ) -> Result<(), QuorumError> {
        let deadline = self.deadline;
        if Instant::now() >= deadline {
            // A repetition may have had too little time for the nodes that work.
            let answers = self.previous.take().unwrap_or(answers);
            return Err(QuorumError::Unreadable { needed, answers });
        }
        let may_succeed = match refused_by {
            Some(peer) => coordinator.catch_up_with(peer, view.fence, deadline).await,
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
