//! Reads: asks replicas until R have answered.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::Coordinator;
use super::attempts::Attempts;
use super::detach::until_answered;
use super::run::{GetRun, run_get};
use crate::{
    Error, GetReply, GetRequest, HintSink, Membership, Options, ReadPlan, ReplicaTransport,
};

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    /// Reads a key. Answers with the join of R replicas, and repairs stale replicas in the
    /// background.
    ///
    /// # Errors
    /// [`Error::Unreadable`] has the answers of the nodes.
    pub async fn get(&self, request: GetRequest) -> Result<GetReply, Error> {
        let (deadline, permit) = self.admit_read(&request.options)?;
        let mut permit = Some(permit);
        let mut attempts = Attempts::new(request.key.token(), deadline);
        loop {
            let (guard, view) = self.shared.begin();
            let quorum = self.attempt_quorum(&view, &request.options);
            let plan = ReadPlan::new(&view, request.key.token(), quorum, request.options.mode);
            let (respond, response) = oneshot::channel();
            let shared = Arc::clone(&self.shared);
            let run = GetRun {
                key: request.key.clone(),
                fence: view.fence,
                guard,
                permit: permit.take(),
            };
            let running = Box::pin(run_get(shared, run, plan, deadline, respond));
            let answered = until_answered(running, response).await;
            let (verdict, refused_by) = answered.map_err(|_| Error::Unreadable {
                needed: quorum,
                answers: Vec::new(),
            })?;
            let answers = verdict.answers;
            if let Some(state) = verdict.state {
                return Ok(GetReply {
                    state,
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
    ) -> Result<(Instant, OwnedSemaphorePermit), Error> {
        self.check_read_quorum(&*self.member_view()?, options)?;
        self.check_timeout(options.timeout)?;
        Ok((self.deadline(options.timeout), self.admit()?))
    }
}
