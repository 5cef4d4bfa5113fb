//! Serves `Workers` from a function that lists them.

use tonic::{Request, Response, Status};

use crate::pb::workers_server::Workers;
use crate::pb::{ListWorkersRequest, ListWorkersResponse, WorkerStatus};

pub(super) struct Handler<F>(pub(super) F);

#[tonic::async_trait]
impl<F: Fn() -> Vec<WorkerStatus> + Send + Sync + 'static> Workers for Handler<F> {
    async fn list_workers(
        &self,
        _: Request<ListWorkersRequest>,
    ) -> Result<Response<ListWorkersResponse>, Status> {
        Ok(Response::new(ListWorkersResponse { workers: self.0() }))
    }
}
