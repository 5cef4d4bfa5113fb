//! A port whose callers are browsers.

use axum::http::{HeaderMap, Method, Uri};
use axum::response::Response;

/// Has the first and the last word on each request of a [`Server`](crate::Server::start_site).
pub trait Site: Send + Sync + 'static {
    /// Answers a request before its caller is identified: with a public file, or with a refusal.
    /// `None` passes it on to the routes. An answer with a [`Failure`](dynamokv_api::Failure) in its
    /// extensions becomes an event of the audit log.
    fn answer(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Option<Response>;

    /// Returns headers for any response to a request with these.
    fn headers(&self, request: &HeaderMap) -> HeaderMap;
}
