//! Serves the gRPC services `Monitor`, `Resources` and `Workers`, which report the activity of this
//! node, its use of memory and disk, and its background tasks.

use dynamokv_api::{Caller, Get};
use dynamokv_rpc::pb::monitor_server::Monitor;
use dynamokv_rpc::pb::resources_server::Resources;
use dynamokv_rpc::{pb, status_of};
use dynamokv_security::Role;
use tonic::{Request, Response};

use super::{Answer, Handler, access};

#[tonic::async_trait]
impl Monitor for Handler {
    async fn read_activity(
        &self,
        request: Request<pb::ReadActivityRequest>,
    ) -> Answer<pb::ReadActivityResponse> {
        Ok(Response::new(
            self.service.read_activity(request.into_inner()),
        ))
    }

    async fn read_usage(
        &self,
        request: Request<pb::ReadUsageRequest>,
    ) -> Answer<pb::ReadUsageResponse> {
        let mut usage = self.service.read_usage();
        // These lists name keys, so a caller sees only those that it may read.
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
        // The response shows values, so the caller needs the role for a get of that key.
        let pb::ReadCopyRequest { keyspace, key, .. } = request.get_ref().clone();
        let read = dynamokv_api::Request::new(keyspace, key, Get::default());
        let authorized = access(&request)?.authorize(&read);
        authorized.map_err(|failure| status_of(failure.into()))?;
        let copy = self.service.read_copy(request.into_inner()).await;
        Ok(Response::new(copy?))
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
impl Resources for Handler {
    async fn read_resources(
        &self,
        _: Request<pb::ReadResourcesRequest>,
    ) -> Answer<pb::ReadResourcesResponse> {
        Ok(Response::new(self.service.read_resources()))
    }
}

#[tonic::async_trait]
impl pb::workers_server::Workers for Handler {
    async fn list_workers(
        &self,
        _: Request<pb::ListWorkersRequest>,
    ) -> Answer<pb::ListWorkersResponse> {
        let workers = self.service.workers.lock().clone();
        let workers = workers.iter().map(|worker| worker.report()).collect();
        Ok(Response::new(pb::ListWorkersResponse { workers }))
    }
}
