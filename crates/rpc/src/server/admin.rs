//! Serves `Admin` from an [`AdminService`].

use std::sync::Arc;

use dynamokv_api::{Caller, Get};
use dynamokv_security::Access;
use tonic::{Request, Response, Status};

use super::order::Orders;
use crate::{AdminError, AdminService, pb, status, status_of};

pub(super) struct Handler<S> {
    pub(super) service: Arc<S>,
    pub(super) orders: Orders,
}

macro_rules! admin {
    (
        queries { $($call:ident($request:ident) -> $response:ident;)* }
        orders { $($order:ident($asked:ident) -> $done:ident;)* }
    ) => {
        #[tonic::async_trait]
        impl<S: AdminService> pb::admin_server::Admin for Handler<S> {
            $(async fn $call(&self, request: Request<pb::$request>) -> Answer<pb::$response> {
                answer(self.service.$call(request.into_inner()).await)
            })*

            $(async fn $order(&self, request: Request<pb::$asked>) -> Answer<pb::$done> {
                let service = Arc::clone(&self.service);
                let serve = |order| async move { service.$order(order).await };
                self.orders.run(request, serve).await
            })*

            async fn read_local(
                &self,
                request: Request<pb::ReadLocalRequest>,
            ) -> Answer<pb::ReadLocalResponse> {
                let (_, extensions, message) = request.into_parts();
                let unknown = || status::denied("no server has identified the caller");
                let caller = extensions.get::<Access>().ok_or_else(unknown).map_err(status_of)?;
                let keyspace = message.keyspace.clone();
                let key = message.key.clone();
                let read = dynamokv_api::Request::new(keyspace, key, Get::default());
                caller.authorize(&read).map_err(|failure| status_of(failure.into()))?;
                answer(self.service.read_local(message).await)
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
    orders {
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

type Answer<T> = Result<Response<T>, Status>;

fn answer<T>(result: Result<T, AdminError>) -> Answer<T> {
    result
        .map(Response::new)
        .map_err(|error| status::of_admin(&error))
}
