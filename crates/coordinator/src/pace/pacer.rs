//! The rate of a node's background work, as a pure state machine. It follows the delay of requests,
//! as in section 6.5 of the Dynamo paper. The work proceeds in *steps*, and waits after each.
//!
//! Time is cut into *windows*. Those without work show the *usual* mean delay. After a window with
//! work, the rate halves if the mean was clearly above that, and grows by a quarter otherwise. A
//! lower rate also means smaller steps, since one large step delays the requests behind it.
//!
//! A membership change alters the usual delay, and has work from its first moment to beyond its
//! end. So at both ends the pacer *starts over*: it keeps the least rate for a few windows, as do
//! all other nodes at that time, and takes their delay as the usual one.
//!
//! Invariant: the rate never falls below [`RATE_MIN`], so redundancy always returns.

use std::time::{Duration, Instant};

/// Rates in bytes per second. Work begins cautiously, and the greatest rate limits no step.
const RATE_MIN: u64 = 1 << 20;
const RATE_START: u64 = 4 << 20;
const RATE_MAX: u64 = 1 << 30;

/// A step has the bytes of this share of a second, but at least [`STEP_BYTES_MIN`].
const STEPS_PER_SECOND: u64 = 256;
const STEP_BYTES_MIN: u64 = 64 << 10;
/// No step waits for longer, since another node may be waiting for it.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A window ends when it has lasted so long and has so many requests.
const WINDOW: Duration = Duration::from_millis(100);
const REQUESTS_MIN: u64 = 16;
/// A node is idle if those requests take longer than this to come.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// The windows at the least rate when the pacer starts over.
const LEARNING_WINDOWS: u8 = 3;

/// Work delays requests if their mean exceeds the usual one by half of it, and by this much.
const NOISE: Duration = Duration::from_micros(200);

/// Decides how large the steps of background work are, and how long each waits.
#[derive(Debug)]
pub(super) struct Pacer {
    /// `None` while the node is idle.
    rate: Option<u64>,
    usual_delay: Option<Duration>,
    /// The windows that are left of a new start.
    learning: u8,
    window: Window,
    /// The end of the last window with work.
    worked_at: Instant,
    /// When the rate allows the next step, given the work so far.
    free_at: Instant,
    /// For how long work has waited in all, and when it last did.
    held: Duration,
    held_at: Option<Instant>,
}

#[derive(Debug)]
struct Window {
    began: Instant,
    requests: u64,
    delays: Duration,
    bytes: u64,
}

impl Window {
    fn new(began: Instant) -> Self {
        Self {
            began,
            requests: 0,
            delays: Duration::ZERO,
            bytes: 0,
        }
    }
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            rate: None,
            usual_delay: None,
            learning: 0,
            window: Window::new(now),
            worked_at: now,
            free_at: now,
            held: Duration::ZERO,
            held_at: None,
        }
    }

    /// Records the requests since the last call, with the sum of their delays.
    pub(super) fn on_requests(&mut self, requests: u64, delays: Duration, now: Instant) {
        self.window.requests += requests;
        self.window.delays += delays;

        let lasted = now.saturating_duration_since(self.window.began);
        let has_enough = self.window.requests >= REQUESTS_MIN;
        if lasted < WINDOW || (!has_enough && lasted < IDLE_AFTER) {
            return;
        }

        let window = std::mem::replace(&mut self.window, Window::new(now));
        let requests_when_idle = REQUESTS_MIN as f64 * lasted.div_duration_f64(IDLE_AFTER);
        // An idle node has no requests to protect, so its work has no limit.
        if (window.requests as f64) < requests_when_idle {
            self.rate = None;
            return;
        }

        let mean = window.delays.div_f64(window.requests as f64);
        match self.learning {
            0 => self.adapt(mean, window.bytes >= STEP_BYTES_MIN, now),
            _ => self.learn(mean),
        }
    }

    /// Forgets the usual delay, and finds it anew.
    pub(super) fn start_over(&mut self, now: Instant) {
        self.rate = self.rate.and(Some(RATE_MIN));
        self.usual_delay = None;
        self.learning = LEARNING_WINDOWS;
        self.window = Window::new(now);
    }

    fn learn(&mut self, mean: Duration) {
        self.usual_delay = Some(self.usual_delay.map_or(mean, |usual| usual.min(mean)));
        self.learning -= 1;
        self.rate = Some(match self.learning {
            0 => RATE_START,
            _ => RATE_MIN,
        });
    }

    fn adapt(&mut self, mean: Duration, has_work: bool, now: Instant) {
        let usual = self.usual_delay.unwrap_or(mean);
        let rate = self.rate.unwrap_or(RATE_START);

        // A window counts towards the usual delay if it had no work, or was faster than usual. So
        // does one at the least rate: a delay that remains then has another cause, and must not
        // hold work back for ever.
        let is_usual = !has_work || rate == RATE_MIN || mean < usual;
        self.usual_delay = Some(if is_usual {
            (usual * 3 + mean) / 4
        } else {
            usual
        });

        if has_work {
            self.worked_at = now;
        }
        let next = match has_work {
            true if mean > usual + usual / 2 + NOISE => rate / 2,
            true => rate + rate / 4,
            false if now >= self.worked_at + IDLE_AFTER => RATE_START,
            false => rate,
        };
        self.rate = Some(next.clamp(RATE_MIN, RATE_MAX));
    }

    /// Returns the greatest size of a step; `None` while the node is idle.
    pub(super) fn step_bytes(&self) -> Option<u64> {
        Some((self.rate? / STEPS_PER_SECOND).max(STEP_BYTES_MIN))
    }

    /// Records a step. Returns how long its task must wait before the next one.
    pub(super) fn on_step(&mut self, bytes: u64, now: Instant) -> Duration {
        self.window.bytes = self.window.bytes.saturating_add(bytes);
        let Some((rate, step_bytes)) = self.rate.zip(self.step_bytes()) else {
            return Duration::ZERO;
        };
        let time_of = |bytes| Duration::from_secs_f64(bytes as f64 / rate as f64);

        // Time without work pays for one step, so work that is slow by itself never waits.
        let earliest = now.checked_sub(time_of(step_bytes)).unwrap_or(now);
        let paid_at = self.free_at.max(earliest) + time_of(bytes);
        let before = std::mem::replace(&mut self.free_at, paid_at.min(now + WAIT_MAX));

        if self.free_at > now {
            self.held += self.free_at.saturating_duration_since(before.max(now));
            self.held_at = Some(now);
        }
        self.free_at.saturating_duration_since(now)
    }

    /// Returns for how long work has been held back in all.
    pub(super) fn held(&self) -> Duration {
        self.held
    }

    /// Returns the rate if it has just held work back.
    pub(super) fn limit(&self, now: Instant) -> Option<u64> {
        let is_recent = self.held_at.is_some_and(|at| now <= at + WAIT_MAX);
        self.rate.filter(|_| is_recent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    /// A node with a steady load, and with a task that always has work.
    struct Node {
        pacer: Pacer,
        now: Instant,
        requests_per_second: u64,
    }

    impl Node {
        /// Begins with two seconds in which requests take 1 ms, and no work is done.
        fn with_load(requests_per_second: u64) -> Self {
            let mut now = Instant::now();
            let mut pacer = Pacer::new(now);
            for _ in 0..2 {
                now += IDLE_AFTER;
                let delays = MILLI * requests_per_second as u32;
                pacer.on_requests(requests_per_second, delays, now);
            }
            Self {
                pacer,
                now,
                requests_per_second,
            }
        }

        /// Works for some seconds, and returns the MiB per second. Steps take 1 ms. `delay` has the
        /// milliseconds of a request at a rate in MiB per second.
        fn work(&mut self, seconds: u64, mut delay: impl FnMut(u64) -> u32) -> u64 {
            let mut bytes = 0;
            let mut free_at = self.now;
            for ms in 1..=seconds * 1_000 {
                self.now += MILLI;
                let sent_by = |ms| ms * self.requests_per_second / 1_000;
                let requests = sent_by(ms) - sent_by(ms - 1);
                let delay = MILLI * delay(self.pacer.rate.unwrap_or(RATE_MAX) >> 20);
                let delays = delay * requests as u32;
                self.pacer.on_requests(requests, delays, self.now);

                if self.now >= free_at {
                    let step = self.pacer.step_bytes().unwrap_or(u64::MAX).min(1 << 20);
                    free_at = self.now + self.pacer.on_step(step, self.now);
                    bytes += step;
                }
            }
            (bytes / seconds) >> 20
        }
    }

    #[test]
    fn an_idle_node_works_at_full_speed_however_slow_its_few_requests_are() {
        for requests_per_second in [0, 10] {
            let mut node = Node::with_load(requests_per_second);
            assert_eq!(node.work(5, |_| 500), 1_000);
            assert_eq!(node.pacer.held(), Duration::ZERO);
        }
    }

    #[test]
    fn work_that_delays_no_request_reaches_full_speed() {
        let mut node = Node::with_load(500);
        assert_eq!(node.pacer.step_bytes(), Some(64 << 10));

        node.work(3, |_| 1);
        assert_eq!(node.work(1, |_| 1), 1_000);
    }

    #[test]
    fn work_stays_near_the_rate_from_which_it_delays_requests() {
        for harmless in [4, 40, 200] {
            let mut node = Node::with_load(500);
            let delay = |rate| if rate > harmless { 5 } else { 1 };
            node.work(3, delay);

            let rate = node.work(10, delay);
            assert!((harmless / 2..=harmless).contains(&rate), "{rate}");
            assert!(node.pacer.limit(node.now).is_some());
        }
    }

    #[test]
    fn work_goes_on_at_the_least_rate_while_requests_get_ever_slower() {
        let mut node = Node::with_load(500);
        let mut delay = 2.0_f64;
        node.work(3, |_| {
            delay *= 1.004;
            delay as u32
        });

        assert_eq!(node.pacer.rate, Some(RATE_MIN));
        assert_eq!(node.pacer.on_step(1 << 30, node.now), WAIT_MAX);
    }

    #[test]
    fn a_delay_that_the_work_does_not_cause_holds_it_back_only_for_a_while() {
        let mut node = Node::with_load(500);
        assert!(node.work(1, |_| 50) < 8);

        node.work(5, |_| 50);
        assert_eq!(node.work(1, |_| 50), 1_000);
    }

    #[test]
    fn a_new_start_finds_a_lower_usual_delay_while_the_work_goes_on() {
        let mut node = Node::with_load(500);
        node.work(10, |_| 5);
        let delay = |rate| if rate > 8 { 5 } else { 1 };
        assert_eq!(node.work(1, delay), 1_000);

        node.pacer.start_over(node.now);
        assert!((4..=8).contains(&node.work(10, delay)));
    }

    #[test]
    fn the_limit_ends_with_the_load() {
        let mut node = Node::with_load(500);
        node.work(1, |_| 50);

        node.requests_per_second = 0;
        node.work(3, |_| 0);
        assert_eq!(node.pacer.step_bytes(), None);
        assert_eq!(node.pacer.limit(node.now), None);
    }
}
