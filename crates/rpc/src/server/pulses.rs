//! Tells another node that its [slow messages](crate::slow_messages) still arrive.

use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::codegen::http::Request;

use crate::slow_messages::observed;

/// The pulses of one connection. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Pulses(watch::Sender<()>);

impl Pulses {
    /// Returns a request whose slow messages cause pulses, and whose handler can get them.
    pub(super) fn attach(&self, mut request: Request<Body>) -> Request<Body> {
        request.extensions_mut().insert(self.clone());

        let pulses = self.0.clone();
        request.map(|body| observed(body, move || pulses.send_replace(())))
    }

    /// Returns the pulses of the connection of a request, from now on.
    pub(super) fn of<M>(request: &tonic::Request<M>) -> BoxStream<'static, ()> {
        let pulses = request.extensions().get::<Self>();
        let receiver = pulses.cloned().unwrap_or_default().0.subscribe();

        let next = |mut receiver: watch::Receiver<()>| async {
            receiver.changed().await.ok().map(|()| ((), receiver))
        };
        stream::unfold(receiver, next).fuse().boxed()
    }
}
