//! The transport of a plain `Client`: gRPC, or function calls to a node in the same process. One
//! type covers both, so that code which works with either needs no generics.

use std::time::Duration;

use dynamokv_proto::pb;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::Receiver;

use crate::local::Local;
use crate::{AttemptError, Grpc, Transport};

/// The transport of a [`Client`](crate::Client) whose type names no other: gRPC after
/// [`connect`](crate::Client::connect), and function calls in the client of a node in this process.
#[derive(Debug)]
pub struct DefaultTransport(pub(crate) Link);

/// The way to the nodes. It is an enum, since a trait object would cost each request an allocation
/// for its future.
#[derive(Debug)]
pub(crate) enum Link {
    Remote(Box<Grpc>),
    Local(Local),
}

impl DefaultTransport {
    pub(crate) fn remote(grpc: Grpc) -> Self {
        Self(Link::Remote(Box::new(grpc)))
    }
}

impl Transport for DefaultTransport {
    async fn exchange(
        &self,
        address: &str,
        calls: pb::Calls,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        match &self.0 {
            Link::Remote(grpc) => grpc.exchange(address, calls, timeout).await,
            Link::Local(node) => node.exchange(calls, timeout).await,
        }
    }

    fn open_stream(
        &self,
        address: &str,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        match &self.0 {
            Link::Remote(grpc) => grpc.open_stream(address, calls),
            Link::Local(node) => node.open_stream(calls),
        }
    }

    async fn topology(
        &self,
        address: &str,
        request: pb::TopologyRequest,
        timeout: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        match &self.0 {
            Link::Remote(grpc) => grpc.topology(address, request, timeout).await,
            Link::Local(node) => node.topology(timeout).await,
        }
    }

    fn keep_only(&self, addresses: &[&str]) {
        if let Link::Remote(grpc) = &self.0 {
            grpc.keep_only(addresses);
        }
    }

    fn needs_handshake(&self, address: &str) -> bool {
        matches!(&self.0, Link::Remote(grpc) if grpc.needs_handshake(address))
    }
}
