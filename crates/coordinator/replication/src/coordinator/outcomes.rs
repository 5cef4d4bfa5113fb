//! Returns the outcomes of a batch of operations to its caller as a stream. Work that is left after
//! the last outcome, such as copies for the remaining replicas, goes on in a task of its own.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::Instrument;

use crate::RequestId;

/// Runs a batch within the caller's task until each operation has its outcome. If it is not
/// finished then, or if the caller goes away, the rest runs in a task of its own. A batch that ends
/// with its last outcome needs none.
pub(super) struct Outcomes<V> {
    work: Option<BoxFuture<'static, ()>>,
    ready: Arc<Mutex<VecDeque<V>>>,
    /// Number of outcomes that the caller has not taken yet.
    missing: usize,
}

/// Where a batch puts its outcomes. It wakes no task, since their reader is polling the batch.
pub(super) struct OutcomeSender<V>(Arc<Mutex<VecDeque<V>>>);

impl<V> OutcomeSender<V> {
    pub(super) fn push(&self, outcome: V) {
        self.0.lock().push_back(outcome);
    }
}

impl<V> Outcomes<V> {
    /// Returns the `count` outcomes of `work`.
    pub(super) fn of(
        count: usize,
        work: impl FnOnce(OutcomeSender<V>) -> BoxFuture<'static, ()>,
    ) -> Self {
        let ready = Arc::new(Mutex::new(VecDeque::with_capacity(count)));
        Self {
            work: (count > 0).then(|| work(OutcomeSender(Arc::clone(&ready)))),
            ready,
            missing: count,
        }
    }

    fn pop(&mut self) -> Option<V> {
        let outcome = self.ready.lock().pop_front()?;
        self.missing -= 1;
        if self.missing == 0 {
            self.detach();
        }
        Some(outcome)
    }

    /// Moves the rest of the batch into a task of its own.
    fn detach(&mut self) {
        // A drop during the shutdown of the runtime finds none, and `tokio::spawn` would panic.
        if let Some(work) = self.work.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(RequestId::inherit(work.in_current_span()));
        }
    }
}

impl<V> Stream for Outcomes<V> {
    type Item = V;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<V>> {
        if let Some(outcome) = self.pop() {
            return Poll::Ready(Some(outcome));
        }

        if let Some(work) = &mut self.work
            && work.poll_unpin(context).is_ready()
        {
            self.work = None;
        }

        match self.pop() {
            None if self.work.is_some() => Poll::Pending,
            outcome => Poll::Ready(outcome),
        }
    }
}

impl<V> Drop for Outcomes<V> {
    fn drop(&mut self) {
        self.detach();
    }
}
