//! Detects pauses of the process: it was stopped, its machine was suspended, or it got no CPU time.
//!
//! A task records a heartbeat at short intervals, and a long gap between two is a pause. Each pause
//! begins a new *period*. Requests remember the period in which they arrived, so that a write from
//! before a pause can be refused.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// A clock that also runs while the machine is suspended.
pub type Clock = Arc<dyn Fn() -> Instant + Send + Sync>;

/// Detects that the process was paused, even if no other task has run since. [`run`](Self::run)
/// must be running.
///
/// A client that sent a request before a pause may have given up and retried it on another node,
/// and the value may have been read and deleted since. So no write from before a pause, and none
/// that waited in a socket during it, is begun afterwards: servers refuse them, and writes that
/// were admitted before are not stored.
///
/// More than 0.75 s without a heartbeat counts as a pause. That is less than the second after which
/// the client turns to another node. A heartbeat is due every 0.25 s, so a busy machine refuses
/// writes needlessly only if it delays a task by 0.5 s. A shorter delay counts as
/// [`lag`](Self::lag), and shortens the time in which a write must begin.
pub struct PauseDetector {
    /// The clock of the runtime if none is set.
    clock: OnceLock<Clock>,
    start: Instant,
    /// Time of the last heartbeat. In all fields, times are nanoseconds since `start`, and lengths
    /// are nanoseconds.
    last_beat: AtomicU64,
    /// Time between the last two heartbeats if it was a lag and no pause, else 0.
    last_gap: AtomicU64,
    /// The current [`RunPeriod`].
    period: AtomicU64,
    /// Length of the last pause.
    last_pause: AtomicU64,
    /// Total length of all pauses.
    paused: AtomicU64,
    /// Number of pauses.
    count: AtomicU64,
    /// End of the last long pause; 0 if there was none.
    long_pause_end: AtomicU64,
    noticed: watch::Sender<()>,
}

/// A period in which the process ran without a pause, identified by its beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunPeriod(u64);

impl Default for PauseDetector {
    /// Uses the clock of the runtime, which may be simulated.
    fn default() -> Self {
        Self {
            clock: OnceLock::new(),
            start: Instant::now(),
            last_beat: AtomicU64::new(0),
            last_gap: AtomicU64::new(0),
            period: AtomicU64::new(0),
            last_pause: AtomicU64::new(0),
            paused: AtomicU64::new(0),
            count: AtomicU64::new(0),
            long_pause_end: AtomicU64::new(0),
            noticed: watch::Sender::new(()),
        }
    }
}

impl PauseDetector {
    /// Sets the clock. Only the first call has an effect.
    pub fn set_clock(&self, clock: Clock) {
        let _ = self.clock.set(clock);
    }

    /// Writes the heartbeats. Never completes. It must run in the runtime that serves the requests.
    pub async fn run(&self) {
        loop {
            tokio::time::sleep(BEAT).await;
            self.beat(self.now());
        }
    }

    fn now(&self) -> Instant {
        self.clock.get().map_or_else(Instant::now, |clock| clock())
    }

    fn beat(&self, now: Instant) {
        let now = self.nanos(now);
        let gap = now.saturating_sub(self.last_beat.load(Ordering::Relaxed));
        let is_pause = gap > nanos(PAUSE);

        // A pause counts as no lag, since the new period refuses what has waited during it.
        let lag = if is_lag(gap) && !is_pause { gap } else { 0 };
        self.last_gap.store(lag, Ordering::Relaxed);

        if is_pause {
            self.paused.fetch_add(gap, Ordering::Relaxed);
            self.count.fetch_add(1, Ordering::Relaxed);
            self.last_pause.store(gap, Ordering::Relaxed);
            self.period.store(now + nanos(SETTLING), Ordering::Relaxed);
            if gap > nanos(LONG_PAUSE) {
                self.long_pause_end.store(now, Ordering::Relaxed);
            }
        }

        // This comes last: a thread that sees this heartbeat also sees the values above.
        self.last_beat.store(now, Ordering::Release);

        if is_pause {
            let paused = Duration::from_nanos(gap);
            let help = "check for a stopped or migrated machine, swapping, or too little CPU";
            tracing::warn!(?paused, help, "process was paused, refusing older writes");
            self.noticed.send_replace(());
        }
    }

    /// The current period, to be stored with a new connection or request. Costs one atomic load.
    pub fn period(&self) -> RunPeriod {
        RunPeriod(self.period.load(Ordering::Relaxed))
    }

    /// Returns whether a request of this period may still begin: there was no pause since. For 0.1
    /// s after a pause the answer is no for all, since connections that were made during the pause
    /// are accepted only then. Reads the clock.
    pub fn is_current(&self, period: RunPeriod) -> bool {
        let now = self.nanos(self.now());
        let since_beat = now.saturating_sub(self.last_beat.load(Ordering::Acquire));
        since_beat <= nanos(PAUSE) && self.period() == period && now >= period.0
    }

    /// Returns how much is left of the 0.1 s after a pause.
    #[doc(hidden)]
    pub fn settling(&self) -> Duration {
        Duration::from_nanos(self.period().0.saturating_sub(self.nanos(self.now())))
    }

    /// As [`is_current`](Self::is_current), but only pauses of more than 30 s count.
    #[doc(hidden)]
    pub fn is_recent(&self, period: RunPeriod) -> bool {
        let now = self.nanos(self.now());
        let since_beat = now.saturating_sub(self.last_beat.load(Ordering::Acquire));
        let woke = self.long_pause_end.load(Ordering::Relaxed);
        since_beat <= nanos(LONG_PAUSE)
            && (woke == 0 || period.0.min(now) >= woke + nanos(SETTLING))
    }

    /// How long a request that is read now may have waited because the process did not run. Zero if
    /// that is less than 0.3 s.
    pub fn lag(&self) -> Duration {
        let now = self.nanos(self.now());
        let since_beat = now.saturating_sub(self.last_beat.load(Ordering::Acquire));
        let last_gap = self.last_gap.load(Ordering::Relaxed);
        Duration::from_nanos(if is_lag(since_beat) {
            since_beat.max(last_gap)
        } else {
            last_gap
        })
    }

    /// Returns whether every operation from before the last long pause (at least 30 s) must have
    /// ended. That holds from 60 s after the pause on, and if there was none.
    pub fn no_recent_pause(&self, now: Instant) -> bool {
        let now = self.nanos(now);
        let since_beat = now.saturating_sub(self.last_beat.load(Ordering::Acquire));
        let woke = self.long_pause_end.load(Ordering::Relaxed);
        since_beat <= nanos(LONG_PAUSE)
            && (woke == 0 || now.saturating_sub(woke) > nanos(ENDED_AFTER))
    }

    /// The length of the last pause that a heartbeat has detected; zero if there was none.
    pub fn last_pause(&self) -> Duration {
        Duration::from_nanos(self.last_pause.load(Ordering::Relaxed))
    }

    /// The number of pauses so far, and their length together.
    #[doc(hidden)]
    pub fn totals(&self) -> (u64, Duration) {
        let paused = Duration::from_nanos(self.paused.load(Ordering::Relaxed));
        (self.count.load(Ordering::Relaxed), paused)
    }

    /// Notifies of pauses.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.noticed.subscribe()
    }

    fn nanos(&self, now: Instant) -> u64 {
        nanos(now.saturating_duration_since(self.start))
    }
}

impl fmt::Debug for PauseDetector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PauseDetector")
            .field("last_beat", &self.last_beat)
            .field("period", &self.period)
            .finish_non_exhaustive()
    }
}

/// Returns whether a heartbeat after this time is later than on a busy machine.
fn is_lag(gap: u64) -> bool {
    gap > nanos(BEAT + SLACK)
}

/// An `u64` has enough nanoseconds for 584 years.
const fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}

/// Interval between heartbeats.
const BEAT: Duration = Duration::from_millis(250);
/// Usual delay of a heartbeat on a busy machine.
const SLACK: Duration = Duration::from_millis(50);
/// Gap between heartbeats beyond which the process counts as paused.
const PAUSE: Duration = Duration::from_millis(750);
/// Time in which all connections that were made during a pause are accepted.
const SETTLING: Duration = Duration::from_millis(100);
const LONG_PAUSE: Duration = Duration::from_secs(30);
/// After this time, every operation from before a pause has ended: the longest deadline.
const ENDED_AFTER: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// A detector, and a function that sets its clock in milliseconds.
    fn at_rest() -> (PauseDetector, impl Fn(u64) -> Instant) {
        let pauses = PauseDetector::default();
        let start = pauses.start;
        let hands = Arc::new(Mutex::new(start));
        let clock = Arc::clone(&hands);
        pauses.set_clock(Arc::new(move || *clock.lock()));
        let turn = move |millis| {
            *hands.lock() = start + Duration::from_millis(millis);
            start + Duration::from_millis(millis)
        };
        (pauses, turn)
    }

    #[test]
    fn requests_from_before_a_pause_are_outdated_even_without_a_new_heartbeat() {
        for beats_first in [false, true] {
            let (pauses, turn) = at_rest();
            pauses.beat(turn(250));
            let before = pauses.period();
            turn(1_000);
            assert!(pauses.is_current(before), "a busy machine");
            let woke = turn(1_001);
            if beats_first {
                pauses.beat(woke);
            }
            assert!(!pauses.is_current(before), "{beats_first}");
            pauses.beat(woke);
            // A connection that waited to be accepted is no newer.
            let accepted = pauses.period();
            assert!(!pauses.is_current(accepted));
            pauses.beat(turn(1_101));
            assert!(pauses.is_current(accepted) && !pauses.is_current(before));
        }
    }

    #[test]
    fn a_lag_is_reported_until_the_next_heartbeat_in_time() {
        let (pauses, turn) = at_rest();
        let lag = |millis| {
            turn(millis);
            pauses.lag().as_millis()
        };
        assert_eq!((lag(250), lag(300), lag(301), lag(700)), (0, 0, 301, 700));
        pauses.beat(turn(700));
        assert_eq!((lag(700), lag(949)), (700, 700));
        pauses.beat(turn(950));
        assert_eq!(lag(950), 0);
        assert!(pauses.is_current(pauses.period()), "that was no pause");
    }

    #[test]
    fn a_pause_is_counted_and_leaves_no_lag() {
        let (pauses, turn) = at_rest();
        pauses.beat(turn(3_000));
        turn(3_040);
        assert_eq!(pauses.settling(), Duration::from_millis(60));
        assert_eq!(pauses.lag(), Duration::ZERO);

        pauses.beat(turn(4_000));
        assert_eq!(pauses.totals(), (2, Duration::from_secs(4)));
    }

    #[test]
    fn only_a_long_pause_ends_the_recent_periods() {
        let (pauses, turn) = at_rest();
        let first = pauses.period();
        pauses.beat(turn(30_000));
        assert!(pauses.is_recent(first));

        let woke = turn(60_001);
        assert!(!pauses.is_recent(first), "before the heartbeat");
        pauses.beat(woke);
        let accepted = pauses.period();
        assert!(!pauses.is_recent(first) && !pauses.is_recent(accepted));

        turn(60_101);
        assert!(!pauses.is_recent(first) && pauses.is_recent(accepted));
    }

    #[test]
    fn a_long_pause_is_recent_until_all_earlier_operations_have_ended() {
        let (pauses, turn) = at_rest();
        let no_recent_pause = |second| pauses.no_recent_pause(turn(second * 1_000));
        assert!(no_recent_pause(30));
        assert!(!no_recent_pause(31), "31 s without a beat");
        let seconds = 31..=91;
        let steady = seconds.filter(|second| {
            pauses.beat(turn(second * 1_000));
            no_recent_pause(*second)
        });
        assert_eq!(steady.count(), 0);
        pauses.beat(turn(92_000));
        assert!(no_recent_pause(92));
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_process_has_no_pauses() {
        let pauses = Arc::new(PauseDetector::default());
        let first = pauses.period();
        let noticed = pauses.subscribe();
        let running = Arc::clone(&pauses);
        let task = tokio::spawn(async move { running.run().await });
        for _ in 0..100 {
            tokio::time::sleep(Duration::from_millis(77)).await;
            assert!(pauses.is_current(first));
        }
        assert_eq!(noticed.has_changed().ok(), Some(false));
        // The time jumps, so every timer is late.
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(!pauses.is_current(first));
        task.abort();
    }
}
