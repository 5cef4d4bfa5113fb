//! The interface for a port that serves browsers, with public files and response headers of its
//! own.

use axum::http::{HeaderMap, Method, Uri};
use axum::response::Response;

/// Sees each request of a [`Server`](crate::Server::start_site) before the routes do, and adds
/// headers to each response.
pub trait Site: Send + Sync + 'static {
    /// Answers a request before its caller is identified: with a public file, or with a refusal.
    /// `None` passes it on to the routes. An answer with a [`Failure`](dynamokv_api::Failure) in its
    /// extensions becomes an event of the audit log.
    fn answer(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Option<Response>;

    /// Returns headers for any response to a request with these.
    fn headers(&self, request: &HeaderMap) -> HeaderMap;
}
