//! Reads: asks replicas until R have answered.

use std::sync::Arc;

use dynamokv_quorum::ReadPlan;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::attempts::Attempts;
use super::detach::until_answered;
use super::run::{GetRun, run_get};
use super::{Coordinator, Reply};
use crate::{Hints, Key, Membership, Options, QuorumError, Transport};

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// Reads a key: the merge of R replicas, or `None` if none of them knows it. Repairs stale
    /// replicas in the background.
    ///
    /// # Errors
    /// [`QuorumError::Unreadable`] has the answers of the nodes.
    pub async fn get(&self, key: impl Into<S::Key>) -> Result<Option<S::Value>, QuorumError> {
        Ok(self.get_with(key.into(), Options::default()).await?.value)
    }

    /// As [`get`](Self::get), with options, and with the answers of the nodes.
    ///
    /// # Errors
    /// As those of [`get`](Self::get).
    pub async fn get_with(
        &self,
        key: impl Into<S::Key>,
        options: Options,
    ) -> Result<Reply<Option<S::Value>>, QuorumError> {
        let key = key.into();
        let token = key.token();
        let (deadline, permit) = self.admit_read(&options)?;
        let mut permit = Some(permit);
        let mut attempts = Attempts::new(token, deadline);
        loop {
            let (guard, view) = self.shared.begin();
            let quorum = self.attempt_quorum(&view, &options);
            let mut plan = ReadPlan::new(&view, token, quorum, options.mode);
            plan.fallbacks.include_coordinator();
            let probes = self.shared.latencies.order(&view, &mut plan.first, quorum);
            let (respond, response) = oneshot::channel();
            let shared = Arc::clone(&self.shared);
            let run = GetRun {
                key: key.clone(),
                fence: view.fence,
                probes,
                permit: permit.take(),
            };
            let running = Box::pin(run_get(guard, shared, run, plan, deadline, respond));
            let answered = until_answered(running, response).await;
            let (verdict, refused_by) = answered.map_err(|_| QuorumError::Unreadable {
                needed: quorum,
                answers: Vec::new(),
            })?;
            let answers = verdict.answers;
            if verdict.reached {
                return Ok(Reply {
                    value: verdict.value,
                    answers,
                    coordinator: view.me,
                });
            }
            // Rare work is boxed, so that the future of a normal read stays small.
            Box::pin(attempts.failed(self, &view, quorum, answers, refused_by)).await?;
        }
    }

    /// Checks a read. Returns its deadline, and a guard to hold until it is answered.
    pub(super) fn admit_read(
        &self,
        options: &Options,
    ) -> Result<(Instant, OwnedSemaphorePermit), QuorumError> {
        self.check_read_quorum(&*self.member_view()?, options)?;
        self.check_timeout(options.timeout)?;
        Ok((self.deadline(options.timeout), self.admit()?))
    }
}
