//! Futures that wait until a write is durable.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::Shared;
use super::round::Ticket;
use crate::Result;

/// A future that completes when a write is as durable as requested. Works on any runtime.
///
/// An error means that it is unknown whether the write is on disk: [`Error::Poisoned`] after a
/// failed sync, [`Error::Closed`] if the store was closed first.
///
/// If the durability needs only a flush to the operating system, the first poll does that flush,
/// for all writes so far. So let other tasks write before that poll.
///
/// [`Error::Poisoned`]: crate::Error::Poisoned
/// [`Error::Closed`]: crate::Error::Closed
#[must_use = "the write may not be durable before this is ready"]
pub struct SyncWait(pub(super) Wait);

impl SyncWait {
    /// Returns whether other tasks should run before the first poll, so that their writes share its
    /// flush.
    #[must_use]
    pub fn lets_others_write(&self) -> bool {
        matches!(self.0, Wait::ForFlush { .. })
    }
}

pub(super) enum Wait {
    /// The outcome is known already.
    Over(Result<()>),
    /// The writer waits for an fsync, together with others.
    For(Ticket),
    /// The write with this number needs only a flush.
    ForFlush { shared: Arc<Shared>, seq: u64 },
}

impl Future for SyncWait {
    type Output = Result<()>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &self.0 {
            Wait::Over(outcome) => Poll::Ready(outcome.clone()),
            Wait::For(ticket) => ticket.poll(context.waker()),
            Wait::ForFlush { shared, seq } => Poll::Ready(shared.flush(*seq)),
        }
    }
}

impl fmt::Debug for SyncWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SyncWait")
            .field(&matches!(self.0, Wait::Over(_)))
            .finish()
    }
}
