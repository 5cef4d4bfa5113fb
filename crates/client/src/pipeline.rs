//! Pipelines: many operations in progress over one stream to each node, answered in the order in
//! which they finish.

use std::sync::Arc;

use dynamokv_ring::NodeId;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::batch::{Done, Job, Operation};
use crate::lanes::{Lanes, Response};
use crate::retry::Step;
use crate::transport::Transport;
use crate::{Client, Grpc, Result};

/// Sends operations without waiting for earlier results. Made by [`Client::pipeline`]; cheap to
/// clone.
///
/// Operations that wait for the same node share a message, and so do their results. If a stream
/// breaks, its operations are retried separately where that is safe.
pub struct Pipeline<T = Grpc> {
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
        // The semaphore is never closed.
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok();
        let now = Instant::now();
        let mut job = self.client.job(operation, now);
        let sent = self.send(&mut job, now);
        let client = self.client.clone();
        async move {
            let _permit = permit;
            let Some((node, response)) = sent else {
                return client.finish(job).await;
            };
            match response.receive().await {
                Ok(reply) => {
                    client.shared.answered(node, &job.started);
                    client.done(job, reply).await
                }
                Err(failed) => {
                    client.shared.failed(&mut job.started, node, failed);
                    client.finish(job).await
                }
            }
        }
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
        let (request, timeout) = (job.prepared.request.clone(), attempt.timeout);
        let sent = self
            .lanes
            .send(shared, (node, &address), request, timeout, usize::MAX)?;
        shared.sent(&mut job.started, node);
        Some((node, sent))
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
