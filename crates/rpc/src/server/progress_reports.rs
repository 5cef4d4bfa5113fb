//! Tells another node that its [slow messages](crate::slow_messages), large ones on a thin link,
//! still arrive. Each such *progress report* becomes an empty response on the replication streams
//! of the same connection.

use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::codegen::http::Request;

use crate::slow_messages::observed;

/// The progress reports of one connection. Clones share them.
#[derive(Clone, Default)]
pub(super) struct ProgressReports(watch::Sender<()>);

impl ProgressReports {
    /// Returns a request whose slow messages cause progress reports, and whose handler can get
    /// them.
    pub(super) fn attach(&self, mut request: Request<Body>) -> Request<Body> {
        request.extensions_mut().insert(self.clone());

        let progress_reports = self.0.clone();
        request.map(|body| observed(body, move || progress_reports.send_replace(())))
    }

    /// Returns the progress reports of the connection of a request, from now on.
    pub(super) fn of<M>(request: &tonic::Request<M>) -> BoxStream<'static, ()> {
        let progress_reports = request.extensions().get::<Self>();
        let receiver = progress_reports.cloned().unwrap_or_default().0.subscribe();

        let next = |mut receiver: watch::Receiver<()>| async {
            receiver.changed().await.ok().map(|()| ((), receiver))
        };
        stream::unfold(receiver, next).fuse().boxed()
    }
}
