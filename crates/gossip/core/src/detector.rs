//! The failure detector: decides from the age of its heartbeats whether a node is down.
//!
//! A *heartbeat* is a counter that each node raises once a gossip round, and that other nodes pass
//! on with its age. This file has the statistics for one peer; `gossip::liveness` acts on them.

use std::time::Duration;

use crate::timestamp::Timestamp;

/// Liveness of one node as another one sees it: a phi-accrual failure detector (Hayashibara et al.
/// 2004) that works on the age of heartbeats.
///
/// Each heartbeat is received with its age, so silence is measured from when it was sent and not
/// from when it happened to arrive here. All observers of a failure therefore notice it at about
/// the same time, however late the last heartbeat reached them. The detector learns the delay: the
/// age that the last heartbeat of a node reaches before a newer one arrives, as mean and variance.
/// Phi is -log10 of the probability of a silence longer than the present one, for normally
/// distributed delays.
///
/// Requests count too: a successful one ends the silence, and several consecutive failures mark the
/// node as down at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerLiveness {
    pub(crate) heartbeat: u64,
    /// The greatest heartbeat that was received in full. Gossip usually carries only the low 16
    /// bits, from which the receiver infers `heartbeat`. That is right unless the message was in
    /// transit for hours.
    pub(crate) confirmed: u64,
    pub(crate) live: bool,
    /// Whether the node counts as down in any case: it is about to stop, or lacks a feature that
    /// this node requires.
    pub(crate) excluded: bool,
    /// Whether the heartbeat was seen to advance.
    has_advanced: bool,
    failures: u16,
    delay: HeartbeatDelay,
    /// When the latest heartbeat was sent.
    sent_at: Timestamp,
    /// When the latest heartbeat was received.
    received_at: Timestamp,
    /// When the latest sign of life of any kind was sent, or when watching began.
    sign_at: Timestamp,
    /// When the node last responded or sent a message to this one.
    answered_at: Timestamp,
    /// When the node was last known to run. Unlike `sign_at`, no pause of this process moves it.
    pub(crate) alive_at: Timestamp,
}

/// What the decision depends on besides the liveness of the node itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SuspicionLimits {
    pub(crate) interval: Duration,
    pub(crate) grace: Duration,
    pub(crate) failures_to_suspect: u32,
    /// Standard deviations above the mean at which phi reaches its threshold.
    pub(crate) deviations: f64,
    /// Delay over all nodes. No node is expected to be faster.
    pub(crate) usual: HeartbeatDelay,
    /// Silence that is not counted, because this node received nothing from any other one.
    pub(crate) own_silence: Duration,
}

impl PeerLiveness {
    /// Starts watching a node with its latest heartbeat, sent at `sent_at`. `None` means too long
    /// ago to tell: the node is down until it is heard from.
    pub(crate) fn new(now: Timestamp, heartbeat: u64, sent_at: Option<Timestamp>) -> Self {
        let long_ago = now.minus(LONG_AGO);
        PeerLiveness {
            heartbeat,
            confirmed: heartbeat,
            live: sent_at.is_some(),
            excluded: false,
            has_advanced: false,
            failures: 0,
            delay: HeartbeatDelay::default(),
            sent_at: sent_at.unwrap_or(long_ago),
            received_at: now,
            sign_at: if sent_at.is_some() { now } else { long_ago },
            answered_at: long_ago,
            alive_at: sent_at.unwrap_or(now),
        }
    }

    /// Records a newer heartbeat, sent at `made`. Returns the delay that it ends, if the node was
    /// live all the time.
    pub(crate) fn record_heartbeat(
        &mut self,
        now: Timestamp,
        heartbeat: u64,
        made: Timestamp,
        usual: &HeartbeatDelay,
    ) -> Option<f32> {
        let age = now.since(self.sent_at).as_secs_f32();
        let counts = self.has_advanced && self.live;
        if counts {
            self.delay.learn(age, usual, SAMPLES_OF_ONE);
        }

        self.heartbeat = heartbeat;
        self.has_advanced = true;
        self.received_at = now;
        self.sent_at = self.sent_at.max(made);
        self.sign_at = self.sign_at.max(made);
        self.alive_at = self.alive_at.max(made);
        // The node lives but may still be unreachable from here, so one heartbeat makes up for one
        // failed request only.
        self.failures = self.failures.saturating_sub(1);
        counts.then_some(age)
    }

    /// Records that the node itself has responded or sent a message to this one.
    pub(crate) fn record_success(&mut self, now: Timestamp) {
        self.record_indirect_ack(now);
        self.answered_at = now;
        self.failures = 0;
    }

    /// Returns whether the node has responded or sent a message to this one after `moment`.
    pub(crate) fn has_answered_after(&self, moment: Timestamp) -> bool {
        self.answered_at > moment
    }

    /// Records that another node has reached this one. It may still be unreachable from here.
    pub(crate) fn record_indirect_ack(&mut self, now: Timestamp) {
        self.sign_at = self.sign_at.max(now);
        self.alive_at = self.alive_at.max(now);
    }

    /// Records a failed request to the node.
    pub(crate) fn record_failure(&mut self, limits: &SuspicionLimits) {
        // The count is capped, since each heartbeat takes back only one failure.
        let limit = limits.failures_to_suspect.saturating_mul(2);
        self.failures = self
            .failures
            .saturating_add(1)
            .min(u16::try_from(limit).unwrap_or(u16::MAX));
    }

    /// Does not count a pause of this process as silence, since nothing could be received.
    pub(crate) fn discount_pause(&mut self, gap: Duration, now: Timestamp) {
        self.sign_at = self.sign_at.plus(gap).min(now);
        self.sent_at = self.sent_at.plus(gap).min(now);
    }

    /// Returns the age of the latest heartbeat.
    pub(crate) fn age(&self, now: Timestamp) -> Duration {
        now.since(self.sent_at)
    }

    /// Returns for how long this node has had the latest heartbeat.
    pub(crate) fn known_for(&self, now: Timestamp) -> Duration {
        now.since(self.received_at)
    }

    /// Returns phi: 0 after a sign of life, growing without limit in silence.
    pub(crate) fn phi(&self, now: Timestamp, limits: &SuspicionLimits) -> f64 {
        let (mean, deviation) = self.expected(limits);
        phi_at((self.silence(now, limits).as_secs_f64() - mean) / deviation)
    }

    /// Returns whether so many requests failed that no other node needs to be asked.
    pub(crate) fn is_failing(&self, limits: &SuspicionLimits) -> bool {
        u32::from(self.failures) >= limits.failures_to_suspect
    }

    /// Returns whether the node has been silent for too long.
    pub(crate) fn is_silent(&self, now: Timestamp, limits: &SuspicionLimits) -> bool {
        let silence = self.silence(now, limits);
        if !self.has_advanced {
            return silence >= limits.grace;
        }
        silence > self.limit(limits)
    }

    /// Returns whether the node will soon have been silent for too long, so that a ping is worth
    /// its cost.
    pub(crate) fn is_nearly_suspect(&self, now: Timestamp, limits: &SuspicionLimits) -> bool {
        let (mean, deviation) = self.expected(limits);
        self.has_advanced && self.silence(now, limits).as_secs_f64() > mean + DOUBT * deviation
    }

    /// Returns whether the node was just heard from and no request to it has failed.
    pub(crate) fn is_surely_live(&self, now: Timestamp, limits: &SuspicionLimits) -> bool {
        let (mean, deviation) = self.expected(limits);
        self.failures == 0
            && self.has_advanced
            && self.silence(now, limits).as_secs_f64() < mean + deviation
    }

    /// Returns the silence at which phi reaches its threshold.
    fn limit(&self, limits: &SuspicionLimits) -> Duration {
        let (mean, deviation) = self.expected(limits);
        Duration::from_secs_f64(mean + limits.deviations * deviation)
            .clamp(limits.interval * LIMIT_MIN, limits.interval * LIMIT_MAX)
    }

    fn silence(&self, now: Timestamp, limits: &SuspicionLimits) -> Duration {
        now.since(self.sign_at).saturating_sub(limits.own_silence)
    }

    /// Returns the expected mean and deviation of the delay. They are never less than those over
    /// all nodes, so that a few fast arrivals do not make the detector hasty.
    fn expected(&self, limits: &SuspicionLimits) -> (f64, f64) {
        let usual = limits.usual;
        let floor = limits.interval.as_secs_f64() * DEVIATION_MIN;
        let (mean, variance) = if self.delay.samples == 0 {
            (usual.mean, usual.variance)
        } else {
            (
                self.delay.mean.max(usual.mean),
                self.delay.variance.max(usual.variance),
            )
        };
        (f64::from(mean), f64::from(variance).sqrt().max(floor))
    }
}

/// Age in seconds that a heartbeat reaches before a newer one arrives: moving mean and variance.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeartbeatDelay {
    mean: f32,
    variance: f32,
    samples: u32,
}

impl HeartbeatDelay {
    /// Returns the assumption before the first sample.
    pub(crate) fn assumed(interval: Duration) -> Self {
        let interval = interval.as_secs_f32();
        HeartbeatDelay {
            mean: 3.0 * interval,
            variance: interval * interval,
            samples: ASSUMED,
        }
    }

    /// Adds a sample, remembering about the last `window`. The first samples are weighted against
    /// `usual`.
    fn learn(&mut self, age: f32, usual: &HeartbeatDelay, window: u32) {
        if self.samples == 0 {
            *self = HeartbeatDelay {
                samples: ASSUMED,
                ..*usual
            };
        }
        self.samples = self.samples.saturating_add(1).min(window.max(ASSUMED));
        let weight = 1.0 / self.samples as f32;
        let difference = age - self.mean;
        self.mean += weight * difference;
        self.variance = (1.0 - weight) * (self.variance + weight * difference * difference);
    }

    /// Adds a sample from any node.
    pub(crate) fn learn_usual(&mut self, age: f32, window: u32) {
        let usual = *self;
        self.learn(age, &usual, window);
    }
}

/// Returns -log10 of the probability that a normally distributed value is at least so many
/// deviations above its mean (logistic approximation of Bowling et al. 2009); 0 at the mean and
/// below.
fn phi_at(deviations: f64) -> f64 {
    if deviations <= 0.0 {
        return 0.0;
    }
    let exponent = deviations * (1.5976 + 0.070566 * deviations * deviations);
    // This is ln(1 + e^x) without overflow, minus its value at the mean, so that phi begins at 0.
    let odds = exponent + (-exponent).exp().ln_1p();
    (odds - std::f64::consts::LN_2) * std::f64::consts::LOG10_E
}

/// Returns the deviations at which phi reaches `phi`, by bisection: phi is monotone.
pub(crate) fn deviations_at(phi: f64) -> f64 {
    let mut low = 0.0;
    let mut high = 32.0;
    for _ in 0..60 {
        let middle = (low + high) / 2.0;
        if phi_at(middle) < phi {
            low = middle;
        } else {
            high = middle;
        }
    }
    high
}

/// Number of samples of one node that count.
const SAMPLES_OF_ONE: u32 = 64;
/// Number of samples that the initial assumption is worth.
const ASSUMED: u32 = 8;
/// Least deviation in intervals, since rounds are not exactly periodic.
const DEVIATION_MIN: f64 = 0.4;
/// Silence in intervals below which no node is suspected, and above which every node is.
const LIMIT_MIN: u32 = 3;
const LIMIT_MAX: u32 = 30;
/// Deviations above the mean at which other nodes begin to ping.
const DOUBT: f64 = 3.0;
/// Stands for a time that is not known, or for an event that has never happened.
const LONG_AGO: Duration = Duration::from_secs(300 * 24 * 3600);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn limits() -> SuspicionLimits {
        SuspicionLimits {
            interval: SECOND,
            grace: 10 * SECOND,
            failures_to_suspect: 3,
            deviations: deviations_at(8.0),
            usual: HeartbeatDelay::assumed(SECOND),
            own_silence: Duration::ZERO,
        }
    }

    fn start() -> Timestamp {
        Timestamp::after(Duration::ZERO)
    }

    /// Returns a node whose heartbeats were received at these gaps, each at this age, both in ms.
    fn beaten(gaps_ms: &[(u64, u64)]) -> (PeerLiveness, Timestamp) {
        let mut now = start();
        let mut liveness = PeerLiveness::new(now, 0, Some(now));
        liveness.record_heartbeat(now, 1, now, &limits().usual);
        for ((gap, age), number) in gaps_ms.iter().zip(2..) {
            now = now.plus(Duration::from_millis(*gap));
            let made = now.minus(Duration::from_millis(*age));
            liveness.record_heartbeat(now, number, made, &limits().usual);
        }
        (liveness, now)
    }

    fn gaps() -> impl Strategy<Value = Vec<(u64, u64)>> {
        proptest::collection::vec((0u64..20_000, 0u64..30_000), 0..150)
    }

    proptest! {
        #[test]
        fn phi_never_shrinks_in_silence(gaps in gaps(), first in 0u64..60_000, more in 1u64..60_000) {
            let (liveness, now) = beaten(&gaps);
            let early = liveness.phi(now.plus(Duration::from_millis(first)), &limits());
            let late = liveness.phi(now.plus(Duration::from_millis(first + more)), &limits());
            prop_assert!(early >= 0.0 && early <= late && late.is_finite());
        }

        #[test]
        fn a_silent_node_is_suspected_within_the_limits(gaps in gaps()) {
            let (mut liveness, now) = beaten(&gaps);
            liveness.record_success(now);
            prop_assert!(!liveness.is_silent(now.plus(SECOND * LIMIT_MIN), &limits()));
            let latest = SECOND * LIMIT_MAX + Duration::from_millis(1);
            prop_assert!(liveness.is_silent(now.plus(latest), &limits()));
        }

        #[test]
        fn a_node_is_suspected_at_the_threshold_of_phi(gaps in proptest::collection::vec((500u64..2_000, 0u64..3_000), 0..50), silence in 0u64..40_000) {
            let (mut liveness, now) = beaten(&gaps);
            liveness.record_success(now);
            let at = now.plus(Duration::from_millis(silence));
            let phi = liveness.phi(at, &limits());
            prop_assume!((phi - 8.0).abs() > 0.01);
            prop_assert_eq!(liveness.is_silent(at, &limits()), phi > 8.0);
        }

        #[test]
        fn an_old_heartbeat_does_not_increase_the_age(gaps in gaps(), age in any::<u32>()) {
            let (mut liveness, now) = beaten(&gaps);
            let before = liveness.age(now);
            liveness.record_heartbeat(now, liveness.heartbeat + 1, now.minus(Duration::from_secs(age.into())), &limits().usual);
            prop_assert!(liveness.age(now) <= before);
        }

        #[test]
        fn a_successful_request_ends_the_silence(gaps in gaps()) {
            let (mut liveness, now) = beaten(&gaps);
            let late = now.plus(200 * SECOND);
            prop_assert!(liveness.is_silent(late, &limits()));
            liveness.record_success(late);
            prop_assert!(!liveness.is_silent(late, &limits()));
        }

        #[test]
        fn deviations_at_is_the_inverse_of_phi_at(phi in 0.5f64..100.0) {
            prop_assert!((phi_at(deviations_at(phi)) - phi).abs() < 1e-6);
        }
    }

    #[test]
    fn a_node_with_a_steady_delay_is_not_suspected() {
        let steady = beaten(&[(1_000, 0); 100]);
        let late = beaten(&[(1_000, 6_000); 100]);
        let judged = |(liveness, now): &(PeerLiveness, Timestamp), silence| {
            liveness.is_silent(now.plus(silence), &limits())
        };
        assert!(judged(&steady, 9 * SECOND));
        assert!(
            !judged(&late, 3 * SECOND),
            "its heartbeats always arrive six seconds late"
        );
    }

    #[test]
    fn a_node_without_heartbeats_has_a_grace_period() {
        let liveness = PeerLiveness::new(start(), 0, Some(start()));
        assert!(!liveness.is_silent(start().plus(9 * SECOND), &limits()));
        assert!(liveness.is_silent(start().plus(10 * SECOND), &limits()));
        assert!(
            !PeerLiveness::new(start(), 0, None).live,
            "other nodes have not heard from it for long"
        );
    }

    #[test]
    fn consecutive_failures_count_until_a_success() {
        let (mut liveness, now) = beaten(&[(1_000, 0); 10]);
        for _ in 0..2 {
            liveness.record_failure(&limits());
            assert!(!liveness.is_failing(&limits()));
        }
        liveness.record_failure(&limits());
        assert!(liveness.is_failing(&limits()));
        liveness.record_success(now);
        assert!(!liveness.is_failing(&limits()));
    }

    #[test]
    fn heartbeats_do_not_outweigh_continued_failures() {
        let (mut liveness, mut now) = beaten(&[(1_000, 0); 10]);
        for _ in 0..20 {
            now = now.plus(SECOND);
            liveness.record_heartbeat(now, liveness.heartbeat + 1, now, &limits().usual);
            liveness.record_indirect_ack(now);
            (0..3).for_each(|_| liveness.record_failure(&limits()));
            assert!(liveness.is_failing(&limits()));
        }
        // Once the failures end, a few heartbeats restore the trust.
        for _ in 0..6 {
            now = now.plus(SECOND);
            liveness.record_heartbeat(now, liveness.heartbeat + 1, now, &limits().usual);
        }
        assert!(!liveness.is_failing(&limits()));
    }
}
