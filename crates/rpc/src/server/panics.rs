//! Answers a panic of a service with INTERNAL.
//!
//! A panic would otherwise end the task of its stream, and the client would see only an error of
//! HTTP/2. The text of the panic stays on the server, since it may show data of other callers.

use std::panic::AssertUnwindSafe;

use dynamokv_api::{ErrorKind, Failure, Reason};
use futures_util::{FutureExt, TryFutureExt};

/// Runs the work of a service, and fails if that panics.
pub(super) fn caught<F: Future>(work: F) -> impl Future<Output = Result<F::Output, Failure>> {
    // The assertion adds no risk: without the catch, the service would get further calls too.
    AssertUnwindSafe(work).catch_unwind().map_err(|_| failure())
}

/// Returns the failure of a request that a panic has interrupted. A write may have been applied.
pub(super) fn failure() -> Failure {
    let message = "the service panicked; see the output of the server";
    Failure::new(ErrorKind::Internal, Reason::Other, message)
}
