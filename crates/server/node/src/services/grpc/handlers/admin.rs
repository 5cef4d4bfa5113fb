//! Serves the gRPC services `Admin` and `Keyspaces`, by passing each call on to the method of the
//! same name in `Services`.

use std::sync::Arc;

use dynamokv_api::{Caller, Get};
use dynamokv_rpc::{pb, status_of};
use tonic::{Request, Response};

use super::{Answer, Handler, access};

/// Implements `Admin`. *Queries* are answered directly. *Commands* run to their end even if the
/// caller leaves, and are recorded in the audit log.
macro_rules! admin {
    (
        queries { $($call:ident($request:ident) -> $response:ident;)* }
        commands { $($method:ident($asked:ident) -> $done:ident;)* }
    ) => {
        #[tonic::async_trait]
        impl pb::admin_server::Admin for Handler {
            $(async fn $call(&self, request: Request<pb::$request>) -> Answer<pb::$response> {
                Ok(Response::new(self.service.$call(request.into_inner()).await?))
            })*

            $(async fn $method(&self, request: Request<pb::$asked>) -> Answer<pb::$done> {
                let service = Arc::clone(&self.service);
                let serve = |command| async move { service.$method(command).await };
                self.commands.run(request, serve).await
            })*

            async fn read_local(
                &self,
                request: Request<pb::ReadLocalRequest>,
            ) -> Answer<pb::ReadLocalResponse> {
                // The response shows values, so the caller needs the role for a get of that key.
                let pb::ReadLocalRequest { keyspace, key } = request.get_ref().clone();
                let read = dynamokv_api::Request::new(keyspace, key, Get::default());
                access(&request)?.authorize(&read).map_err(|failure| status_of(failure.into()))?;
                Ok(Response::new(self.service.read_local(request.into_inner()).await?))
            }
        }
    };
}

admin! {
    queries {
        status(StatusRequest) -> StatusResponse;
        members(MembersRequest) -> MembersResponse;
        ring(RingRequest) -> RingResponse;
        hints(HintsRequest) -> HintsResponse;
        exchanges(ExchangesRequest) -> ExchangesResponse;
        preview_change(PreviewChangeRequest) -> PreviewChangeResponse;
        transfers(TransfersRequest) -> TransfersResponse;
        settings(SettingsRequest) -> SettingsResponse;
        keyspace_size(KeyspaceSizeRequest) -> KeyspaceSizeResponse;
    }
    commands {
        leave(LeaveRequest) -> LeaveResponse;
        snapshot(SnapshotRequest) -> SnapshotResponse;
        remove(RemoveRequest) -> RemoveResponse;
        set_place(SetPlaceRequest) -> SetPlaceResponse;
        change_settings(ChangeSettingsRequest) -> SettingsResponse;
        create_token(CreateTokenRequest) -> CreateTokenResponse;
        tokens(TokensRequest) -> TokensResponse;
        revoke_token(RevokeTokenRequest) -> RevokeTokenResponse;
    }
}

#[tonic::async_trait]
impl pb::keyspaces_server::Keyspaces for Handler {
    async fn count_keyspaces(
        &self,
        request: Request<pb::CountKeyspacesRequest>,
    ) -> Answer<pb::CountKeyspacesResponse> {
        let counted = self.service.count_keyspaces(request.into_inner()).await?;
        Ok(Response::new(counted))
    }
}
