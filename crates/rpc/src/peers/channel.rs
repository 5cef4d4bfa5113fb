//! A gRPC channel to another node, which notes when a [slow message](crate::slow_messages) moves: a
//! large one that is still arriving. Callers can then tell a slow link from a silent node.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::TryFutureExt;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Error};

use crate::slow_messages::observed;

/// When a slow message to or from a node has last moved. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<Mutex<Option<Instant>>>);

impl Progress {
    pub(super) fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub(super) fn last(&self) -> Option<Instant> {
        *self.0.lock()
    }
}

#[derive(Clone)]
pub(super) struct PeerChannel {
    pub(super) channel: Channel,
    pub(super) progress: Progress,
}

impl Service<Request<Body>> for PeerChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<Self::Response, Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let progress = self.progress.clone();
        let observe = |body| observed(body, move || progress.note());
        let response = self.channel.call(request);
        Box::pin(response.map_ok(|response| response.map(observe)))
    }
}
