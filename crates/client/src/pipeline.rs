//! Pipelines: many operations in progress over one stream to each node, answered in the order in
//! which they finish.
//!
//! Such a stream is a *lane*, and the module `lanes` runs it. Only the first attempt of an
//! operation goes there; a retry is an ordinary call. A *job* is a prepared request with the state
//! of its attempts.

use std::panic::resume_unwind;
use std::sync::Arc;

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_ring::NodeId;
use futures_util::future::Either;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::batch::{Done, Job, Operation};
use crate::cluster::CLUSTER;
use crate::lanes::{Lanes, Response};
use crate::retry::Step;
use crate::transport::Transport;
use crate::{Client, DefaultTransport, Details, Error, Result};

/// Sends operations without waiting for earlier results. Made by [`Client::pipeline`]; cheap to
/// clone.
///
/// Operations that wait for the same node share a message, and so do their results. If a stream
/// breaks, its operations are retried separately where that is safe.
pub struct Pipeline<T = DefaultTransport> {
    client: Client<T>,
    permits: Arc<Semaphore>,
    lanes: Arc<Lanes>,
}

impl<T: Transport> Client<T> {
    /// Creates a pipeline with at most `under_way_max` operations in progress, at least 1.
    pub fn pipeline(&self, under_way_max: usize) -> Pipeline<T> {
        let under_way_max = under_way_max.clamp(1, Semaphore::MAX_PERMITS);
        Pipeline {
            client: self.clone(),
            permits: Arc::new(Semaphore::new(under_way_max)),
            lanes: Arc::default(),
        }
    }
}

impl<T: Transport> Pipeline<T> {
    /// Submits an operation as soon as the limit allows, and returns a future of its result.
    /// Dropping that future leaves the outcome unknown. Operations have no defined order: await one
    /// before submitting another that must follow it.
    pub async fn submit(
        &self,
        operation: Operation,
    ) -> impl Future<Output = Result<Done>> + Send + 'static + use<T> {
        let prepared = self.client.prepare(operation);
        // An earlier write of the key, whose caller has dropped it, must not undo this one.
        self.client.shared.outlast_cancelled(&prepared).await;

        // The semaphore is never closed.
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok();
        let now = Instant::now();
        let mut job = self.client.job(prepared, now);
        let sent = self.send(&mut job, now);

        // Before the first reply the client may not know the clock of the cluster, so the node may
        // refuse the deadline of a write, which is then sent again. A task does that at once.
        // Otherwise a caller that awaits the results one by one would wait a round trip for each.
        let pipeline = self.clone();
        if sent.as_ref().is_some_and(|(_, response)| response.is_early) {
            return Either::Left(spawned(pipeline.finish(job, sent, None), permit));
        }
        Either::Right(pipeline.finish(job, sent, permit))
    }

    /// Waits for the attempt that was `sent`, and retries the operation if that has failed.
    async fn finish(
        self,
        mut job: Job,
        mut sent: Option<(NodeId, Response)>,
        _permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Done> {
        let shared = &self.client.shared;
        while let Some((node, response)) = sent.take() {
            // If the caller drops the operation during the wait, this guard has the node probed.
            let mut awaited = shared.awaiting(Some((node, Instant::now())));
            let received = response.receive().await;
            awaited.attempt = None;

            match received {
                Ok(received) => {
                    shared.answered(node, &job.started);
                    return self.client.done(job, received).await;
                }
                Err(failed) => shared.resend_or_fail(&mut job.started, node, failed),
            }

            // An attempt that was only refused for its deadline goes over the stream again.
            if job.started.operation.is_first_due() {
                sent = self.send(&mut job, Instant::now());
            }
        }
        // Boxed, so that this rare path does not enlarge the future of each operation.
        Box::pin(self.client.finish(job)).await
    }

    /// Queues the first attempt; `None` if no node or queue accepts it.
    fn send(&self, job: &mut Job, now: Instant) -> Option<(NodeId, Response)> {
        let shared = &self.client.shared;
        let Step::Send(attempt) = shared.step(&mut job.started, now) else {
            return None;
        };
        let topology = self.client.topology();
        let token = job.prepared.token;
        let (node, address) = shared.choose(&topology, token, &job.started, attempt)?;
        let timeout = attempt.timeout;
        let call = shared
            .stamp(&mut job.started, &job.prepared, now, timeout)
            .into_call();
        let send = || {
            self.lanes
                .send(shared, (node, &address), call, timeout, usize::MAX)
        };
        let sent = CLUSTER.sync_scope(job.started.cluster, send)?;
        shared.sent(&mut job.started, node);
        Some((node, sent))
    }
}

/// Runs an operation in a task of its own. Dropping the result aborts it.
fn spawned(
    operation: impl Future<Output = Result<Done>> + Send + 'static,
    permit: Option<OwnedSemaphorePermit>,
) -> impl Future<Output = Result<Done>> {
    let mut task = JoinSet::new();
    task.spawn(operation);

    async move {
        let _permit = permit;
        match task.join_next().await {
            Some(Ok(result)) => result,
            Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
            _ => {
                let message = "the runtime of the pipeline has stopped";
                let failure = Failure::new(ErrorKind::Unknown, Reason::Other, message);
                Err(Error::Unknown(Details::of(failure, 1)))
            }
        }
    }
}

impl<T> Clone for Pipeline<T> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            permits: Arc::clone(&self.permits),
            lanes: Arc::clone(&self.lanes),
        }
    }
}

impl<T> std::fmt::Debug for Pipeline<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipeline").finish_non_exhaustive()
    }
}
