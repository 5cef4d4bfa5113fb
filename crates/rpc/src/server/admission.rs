//! Admits gRPC calls up to the limit of requests in progress, before their bodies are read. Clients
//! and other nodes have separate limits.

use std::sync::Arc;

use dynamokv_api::Failure;
use dynamokv_serve::Budget;
use tokio::sync::OwnedSemaphorePermit;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::Load;
use super::budgeted::BudgetedCall;
use super::call::Answer;
use super::paths::{STORE_BATCH, serves, serves_clients, serves_peers};
use super::routes::Routes;
use super::screened::screened;
use crate::pb::raw_kv_server::SERVICE_NAME as RAW;
use crate::status_of;

/// Counts a request as in progress until it is dropped. The request of a client has it in its
/// extensions, for handlers that return streams.
#[derive(Clone)]
pub(super) struct Permit {
    _held: Arc<OwnedSemaphorePermit>,
}

/// Calls a service, or refuses the call. Operators and probes have no limit.
pub(super) async fn admitted(
    load: Arc<Load>,
    routes: Routes,
    budgeted: Option<BudgetedCall>,
    mut request: Request<Body>,
) -> Answer {
    let path = request.uri().path();
    let of_client = serves_clients(path) || serves(path, RAW);
    let limit = if of_client {
        &load.clients
    } else if serves_peers(path) && !EXEMPT.iter().any(|end| path.ends_with(end)) {
        &load.peers
    } else {
        return call(routes, budgeted, request).await;
    };
    let permit = match limit.admit(1) {
        Ok(permit) => Permit {
            _held: Arc::new(permit),
        },
        Err(error) => return Ok(status_of(Failure::from(error).into()).into_http()),
    };
    if path == STORE_BATCH {
        // The handler gets the only permit, so that it can release it while a watch waits.
        request.extensions_mut().insert(permit);
    } else if of_client {
        request.extensions_mut().insert(permit.clone());
    }
    call(routes, budgeted, request).await
}

/// Calls the service. If the memory budget does not apply to the call, its messages are still
/// checked for their size.
async fn call(routes: Routes, budgeted: Option<BudgetedCall>, request: Request<Body>) -> Answer {
    match budgeted {
        Some(budgeted) => Ok(Box::pin(budgeted.run(routes, request)).await),
        None => routes.call(screened(request, Budget::of_process())).await,
    }
}

/// Gossip must pass under overload, and a replication stream admits each of its messages.
const EXEMPT: [&str; 2] = ["/PushGossip", "/Replicate"];
