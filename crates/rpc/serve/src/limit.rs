//! Admission control: a limit of requests or connections, and how much of it is in use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use dynamokv_api::{ErrorKind, Failure, Reason};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Admits at most `max` at once, and counts those it refused. Clones are counted together.
#[derive(Debug, Clone)]
pub struct Limit {
    max: usize,
    counted: &'static str,
    permits: Arc<Semaphore>,
    refused: Arc<AtomicU64>,
}

impl Limit {
    /// Creates a limit. `counted` follows the number in its error: "requests are in progress".
    pub fn new(max: usize, counted: &'static str) -> Self {
        let max = max.min(Semaphore::MAX_PERMITS);
        Self {
            max,
            counted,
            permits: Arc::new(Semaphore::new(max)),
            refused: Arc::default(),
        }
    }

    /// Admits `count` at once. They are counted until the permit is dropped.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if there is no room for all of them.
    pub fn admit(&self, count: usize) -> Result<OwnedSemaphorePermit, Error> {
        let permits = u32::try_from(count).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.permits).try_acquire_many_owned(permits);
        permit.map_err(|_| {
            self.refused.fetch_add(count as u64, Relaxed);
            let max = self.max;
            let counted = self.counted;
            Error::Overloaded { max, counted }
        })
    }

    /// Returns how much of the limit is in use.
    pub fn usage(&self) -> Usage {
        Usage {
            in_use: self.max.saturating_sub(self.permits.available_permits()),
            max: self.max,
            refused: self.refused.load(Relaxed),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.permits.available_permits() == 0
    }

    /// Waits until a permit is free.
    pub(crate) async fn wait_for_free(&self) {
        // The semaphore is never closed.
        let _ = self.permits.acquire().await;
    }
}

/// The use of a limited resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// In use now.
    pub in_use: usize,
    /// The limit.
    pub max: usize,
    /// Refused since the start.
    pub refused: u64,
}

/// Why a request is not admitted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The limit is reached. Retry with backoff.
    #[error(
        "overloaded: {max} {counted}, which is the limit; the request had no effect, retry with backoff"
    )]
    #[non_exhaustive]
    Overloaded {
        /// The limit.
        max: usize,
        /// What the limit counts.
        counted: &'static str,
    },
    /// The memory budget has no room. Retry with backoff.
    #[error(
        "out of memory: no room for {bytes} bytes in the budget of {budget} bytes for requests and replies; retry with backoff, ask for less at once, or raise the memory limit"
    )]
    #[non_exhaustive]
    OutOfMemory {
        /// What the request or its reply needs.
        bytes: usize,
        /// The size of the budget.
        budget: usize,
    },
    /// A request or its reply can never have room in the memory budget. Split it.
    #[error(
        "out of memory: the request or its reply takes {bytes} bytes, but the memory limit allows {max} for one; split it, or raise the memory limit"
    )]
    #[non_exhaustive]
    TooLarge {
        /// What the request or its reply needs.
        bytes: usize,
        /// The limit.
        max: usize,
    },
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (kind, reason, max) = match error {
            Error::Overloaded { max, .. } => (ErrorKind::Overloaded, Reason::Overloaded, max),
            Error::OutOfMemory { budget, .. } => {
                (ErrorKind::Overloaded, Reason::MemoryFull, budget)
            }
            Error::TooLarge { max, .. } => (ErrorKind::Invalid, Reason::MemoryFull, max),
        };
        let mut failure = Self::new(kind, reason, error.to_string());
        failure.limit = Some(max as u64);
        failure
    }
}
