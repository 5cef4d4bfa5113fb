//! Operations that continue after their answer, or after the caller has gone.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;
use tracing::Instrument;

use crate::RequestId;

/// Runs `work` within the caller's task until it has answered. If it is not finished then, or if
/// the caller goes away, the rest runs in a task of its own. An operation that ends with its answer
/// needs none.
pub(super) async fn until_answered<R>(
    work: BoxFuture<'static, ()>,
    mut answer: oneshot::Receiver<R>,
) -> Result<R, RecvError> {
    let mut work = DetachOnDrop(Some(work));
    tokio::select! {
        biased;
        () = &mut work => answer.await,
        answer = &mut answer => answer,
    }
}

/// Work that continues in the background if it is dropped before its end.
struct DetachOnDrop(Option<BoxFuture<'static, ()>>);

impl Future for DetachOnDrop {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Some(work) = &mut self.0 else {
            return Poll::Ready(());
        };
        let ended = work.as_mut().poll(context);
        if ended.is_ready() {
            self.0 = None;
        }
        ended
    }
}

impl Drop for DetachOnDrop {
    fn drop(&mut self) {
        // After the runtime has ended, nothing can run.
        if let Some(work) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(RequestId::inherit(work.in_current_span()));
        }
    }
}
