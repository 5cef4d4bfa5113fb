//! What the handlers of gRPC calls share: the type of their result, the check for a cancellation,
//! and the timeout that a call passes on to its requests.

use std::time::Duration;

use dynamokv_api::Operation;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// The part of the timeout of a call that a watch leaves to the read after its wait.
const LAST_READ: Duration = Duration::from_secs(1);

/// The result of a call. A failure is a response too.
pub(super) type Answer = Result<Response<Body>, !>;

/// Ends the call if its caller has cancelled it. After a network outage the request and its
/// cancellation arrive together, and the server only looks for the cancellation when the handler
/// waits.
pub(super) async fn stop_if_cancelled() {
    tokio::task::yield_now().await;
}

/// Limits the timeout of a request by `carried`, that of its call.
pub(super) fn within(request: &mut dynamokv_api::Request, carried: Option<Duration>) {
    if let Some(mut carried) = carried {
        if let Operation::Watch(watch) = &mut request.operation {
            // The timeout of a watch does not include its wait, so the two share the time of the
            // call.
            watch.wait = watch.wait.min(carried - LAST_READ.min(carried / 2));
            carried -= watch.wait;
        }
        request.timeout = Some(request.timeout.map_or(carried, |own| own.min(carried)));
    }
}
