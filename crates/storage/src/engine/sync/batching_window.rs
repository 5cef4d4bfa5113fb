//! The delay before an fsync of the group commit, which lets more writers share it.

use std::time::{Duration, Instant};

/// How long a sync waits for more writers, so that they share it.
///
/// Writers released by one sync usually submit their next write at once, while new writers have
/// arrived. A sync that began with the first of them would leave the rest to the next one. Two
/// groups would then take turns, each write would wait for two syncs, and each sync would serve
/// half as many writes as it could. So a sync waits until there are as many writers as at the last
/// one, with two limits. It begins after an idle gap without a new writer: the duration of four
/// syncs, at most 1 ms. And it begins after four such gaps at the latest, at most 3 ms. With three
/// writers or fewer there is less to gain, and the idle gap is the duration of one sync. A single
/// writer does not wait.
#[derive(Default)]
pub(super) struct BatchingWindow {
    /// The number of writers to wait for.
    writers: usize,
    /// The time without a new writer after which the sync begins.
    idle_gap: Duration,
    max_wait: Duration,
}

/// After one very slow sync, writers must not wait long for the next ones.
const MAX_WAIT_LIMIT: Duration = Duration::from_millis(3);
const IDLE_GAP_LIMIT: Duration = Duration::from_millis(1);
/// Up to this number of writers, the idle gap is short.
const FEW: usize = 3;

impl BatchingWindow {
    /// Computes the window from the last sync: the number of writers that it released, the number
    /// that waited at its end, and its duration.
    pub(super) fn after(answered: usize, waiting: usize, took: Duration) -> Self {
        let writers = answered + waiting;
        let gaps = if writers > FEW { 4 } else { 1 };
        let idle_gap = gaps * took.min(MAX_WAIT_LIMIT);
        Self::new(
            writers,
            idle_gap.min(IDLE_GAP_LIMIT),
            (4 * idle_gap).min(MAX_WAIT_LIMIT),
        )
    }

    pub(super) fn new(writers: usize, idle_gap: Duration, max_wait: Duration) -> Self {
        Self {
            writers,
            idle_gap,
            max_wait,
        }
    }

    /// The next sync begins at once when this many writers wait.
    pub(super) fn expected_writers(&self) -> usize {
        self.writers
    }

    /// When to check for new writers again, at most `deadline`.
    pub(super) fn next_check(&self, now: Instant, deadline: Instant) -> Instant {
        (now + self.idle_gap).min(deadline)
    }

    /// The latest start of the next sync, if the first writer arrived at `now`.
    pub(super) fn deadline(&self, now: Instant) -> Instant {
        now + self.max_wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_covers_released_and_new_writers_within_its_limits() {
        let now = Instant::now();
        let micros = Duration::from_micros;
        let waits = |window: &BatchingWindow| {
            let deadline = window.deadline(now);
            assert_eq!(window.next_check(deadline, deadline), deadline);
            (window.next_check(now, deadline) - now, deadline - now)
        };
        let many = BatchingWindow::after(40, 24, micros(150));
        assert_eq!(many.expected_writers(), 64);
        assert_eq!(waits(&many), (micros(600), micros(2_400)));
        let few = BatchingWindow::after(2, 1, micros(150));
        assert_eq!(few.expected_writers(), 3);
        assert_eq!(waits(&few), (micros(150), micros(600)));
        assert_eq!(
            waits(&BatchingWindow::after(3, 1, micros(150))),
            waits(&many)
        );
        let hung = BatchingWindow::after(64, 0, Duration::from_secs(60));
        assert_eq!(waits(&hung), (IDLE_GAP_LIMIT, MAX_WAIT_LIMIT));
    }

    #[test]
    fn the_first_sync_and_a_single_writer_do_not_wait() {
        let now = Instant::now();
        assert_eq!(BatchingWindow::default().expected_writers(), 0);
        assert_eq!(BatchingWindow::default().deadline(now), now);
        assert_eq!(
            BatchingWindow::after(1, 0, Duration::from_millis(1)).expected_writers(),
            1
        );
    }
}
