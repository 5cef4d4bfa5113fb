//! Serves `Monitor` and `Resources` from a [`MonitorService`].

use std::sync::Arc;

use dynamokv_api::{Caller, Get};
use dynamokv_security::{Access, Role};
use tonic::{Request, Response, Status};

use crate::pb::monitor_server::Monitor;
use crate::pb::resources_server::Resources;
use crate::{MonitorService, pb, status, status_of};

pub(super) struct Handler<S>(pub(super) Arc<S>);

type Answer<A> = Result<Response<A>, Status>;

fn access<M>(request: &Request<M>) -> Result<&Access, Status> {
    let unknown = || status_of(status::denied("no server has identified the caller"));
    request.extensions().get().ok_or_else(unknown)
}

#[tonic::async_trait]
impl<S: MonitorService> Monitor for Handler<S> {
    async fn read_activity(
        &self,
        request: Request<pb::ReadActivityRequest>,
    ) -> Answer<pb::ReadActivityResponse> {
        Ok(Response::new(self.0.read_activity(request.into_inner())))
    }

    async fn read_usage(
        &self,
        request: Request<pb::ReadUsageRequest>,
    ) -> Answer<pb::ReadUsageResponse> {
        let mut usage = self.0.read_usage();
        if let Some(identity) = access(&request)?.identity() {
            for keys in [&mut usage.hottest, &mut usage.largest] {
                keys.retain(|of| identity.has_for_key(Role::Read, &of.keyspace, &of.key));
            }
        }
        Ok(Response::new(usage))
    }

    async fn read_copy(
        &self,
        request: Request<pb::ReadCopyRequest>,
    ) -> Answer<pb::ReadCopyResponse> {
        let pb::ReadCopyRequest { keyspace, key, .. } = request.get_ref().clone();
        let read = dynamokv_api::Request::new(keyspace, key, Get::default());
        let authorized = access(&request)?.authorize(&read);
        authorized.map_err(|failure| status_of(failure.into()))?;
        let copy = self.0.read_copy(request.into_inner()).await;
        copy.map(Response::new)
            .map_err(|error| status::of_admin(&error))
    }

    async fn identify(
        &self,
        request: Request<pb::IdentifyRequest>,
    ) -> Answer<pb::IdentifyResponse> {
        let identity = access(&request)?.identity();
        let identity = identity.map(ToString::to_string).unwrap_or_default();
        Ok(Response::new(pb::IdentifyResponse { identity }))
    }
}

#[tonic::async_trait]
impl<S: MonitorService> Resources for Handler<S> {
    async fn read_resources(
        &self,
        _: Request<pb::ReadResourcesRequest>,
    ) -> Answer<pb::ReadResourcesResponse> {
        Ok(Response::new(self.0.read_resources()))
    }
}
