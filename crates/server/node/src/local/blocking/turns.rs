//! Limits the number of threads that block at the same time. A *turn* is the right to block one
//! thread; `Blocking` takes one for each poll of work that reads the disk.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

/// Longest wait for a free turn whose wake-up went to a future that is not polled.
const RECHECK_EVERY: Duration = Duration::from_millis(50);

/// A fixed number of turns. Unlike a semaphore, this reserves nothing for a waiter. A worker in
/// quarantine, or a request whose client does not read, is not polled, and would keep its turn from
/// all others.
pub(super) struct Turns {
    free: Semaphore,
    freed: Notify,
}

/// The right to block one thread, until it is dropped.
pub(super) struct Turn<'a>(&'a Turns);

impl Turns {
    pub(super) fn new(count: usize) -> Self {
        Self {
            free: Semaphore::new(count),
            freed: Notify::new(),
        }
    }

    pub(super) fn try_take(&self) -> Option<Turn<'_>> {
        self.free.try_acquire().ok()?.forget();
        Some(Turn(self))
    }

    pub(super) async fn take(&self) -> Turn<'_> {
        let mut freed = pin!(self.freed.notified());
        loop {
            // Registered before the attempt, so that a turn that is freed in between wakes this
            // waiter.
            freed.as_mut().enable();
            if let Some(turn) = self.try_take() {
                return turn;
            }

            if timeout(RECHECK_EVERY, &mut freed).await.is_ok() {
                freed.set(self.freed.notified());
            }
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.free.add_permits(1);
        self.0.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::poll;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_is_not_polled_keeps_no_turn() {
        let turns = Turns::new(1);
        let first = turns.take().await;
        let mut suspended = pin!(turns.take());
        let mut behind = pin!(turns.take());
        assert!(poll!(&mut suspended).is_pending());
        assert!(poll!(&mut behind).is_pending());

        drop(first);
        let second = timeout(2 * RECHECK_EVERY, behind).await.unwrap();
        assert!(poll!(&mut suspended).is_pending());

        drop(second);
        assert!(poll!(&mut suspended).is_ready());
    }
}
