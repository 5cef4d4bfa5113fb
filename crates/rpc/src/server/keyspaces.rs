//! Serves `Keyspaces` from an [`AdminService`].

use std::sync::Arc;

use tonic::{Request, Response, Status};

use crate::pb::keyspaces_server::Keyspaces;
use crate::pb::{CountKeyspacesRequest, CountKeyspacesResponse};
use crate::{AdminService, status};

pub(super) struct Handler<S>(pub(super) Arc<S>);

#[tonic::async_trait]
impl<S: AdminService> Keyspaces for Handler<S> {
    async fn count_keyspaces(
        &self,
        request: Request<CountKeyspacesRequest>,
    ) -> Result<Response<CountKeyspacesResponse>, Status> {
        let counted = self.0.count_keyspaces(request.into_inner()).await;
        counted
            .map(Response::new)
            .map_err(|error| status::of_admin(&error))
    }
}
