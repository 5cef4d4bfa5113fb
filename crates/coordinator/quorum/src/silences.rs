//! Which peers are *quiet*: they owe an answer, and have sent nothing for a few of their usual
//! round trips, while others answer. Requests ask such a peer last, long before a timeout would.
//!
//! A request that waits for a peer [checks](Silences::check) it, and the peer's next answer ends
//! the state. A peer with a long queue keeps answering, and so is never quiet. The state also ends
//! by itself, since a peer that is asked last may have no occasion to answer.
//!
//! Invariant: this changes only which peers a request asks, and when. No quorum depends on it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use dynamokv_ring::NodeId;

/// A peer may be silent for so many of its usual round trips.
const ROUND_TRIPS: u64 = 4;
/// A sample moves the usual round trip by one part in this many of their difference.
const SMOOTHING: u64 = 8;
/// A peer stays quiet for at most so many times `slow_after`. A circuit breaker opens sooner.
const QUIET_LASTS: u32 = 5;
/// The reads that may ask a further peer within one [`HEDGE_WINDOW`].
const HEDGES_MAX: u32 = 500;
const HEDGE_WINDOW: Duration = Duration::from_secs(1);

/// The kinds of request, whose round trips differ. The quickest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wait {
    /// A read of one key.
    Read,
    /// A write, which waits for the peer's disk.
    Write,
    /// A read of many items.
    Range,
    /// A request that the peer coordinates.
    Relay,
}

const KINDS: usize = Wait::Relay as usize + 1;

/// What one sender knows of the silences of its peers.
#[derive(Debug)]
pub struct Silences {
    /// Times are stored in nanoseconds since then.
    epoch: Instant,
    /// The timeout for a peer that has never answered.
    slow_after: Duration,
    /// Written only when a peer is added.
    peers: RwLock<BTreeMap<NodeId, Peer>>,
    /// The number of quiet peers, so that requests take no lock while there are none.
    quiet: AtomicUsize,
    /// The beginning of the present window, and the hedges in it.
    hedges: Mutex<(Instant, u32)>,
}

#[derive(Debug, Default)]
struct Peer {
    is_quiet: AtomicBool,
    quiet_until: AtomicU64,
    /// When the peer has last answered, in nanoseconds since the `epoch`.
    heard: AtomicU64,
    /// For each [`Wait`]; 0 until the first answer.
    round_trips: [AtomicU64; KINDS],
}

impl Silences {
    /// No peer is quiet sooner, since a busy machine delays a thread for about so long.
    pub const TIMEOUT_MIN: Duration = Duration::from_millis(10);

    /// Creates the state of a sender that knows no peer.
    pub fn new(slow_after: Duration, now: Instant) -> Self {
        Self {
            epoch: now,
            slow_after,
            peers: RwLock::default(),
            quiet: AtomicUsize::new(0),
            hedges: Mutex::new((now, 0)),
        }
    }

    /// Returns whether any peer is quiet.
    #[inline]
    pub fn has_quiet(&self) -> bool {
        self.quiet.load(Relaxed) > 0
    }

    /// Returns whether a peer is quiet.
    #[inline]
    pub fn is_quiet(&self, node: NodeId) -> bool {
        self.has_quiet() && self.peers().get(&node).is_some_and(Peer::is_quiet)
    }

    /// Records the answer to a request that was sent at `asked`. Samples of one moment may
    /// overwrite each other.
    pub fn answered(&self, node: NodeId, wait: Wait, asked: Instant, now: Instant) {
        let took = nanos(now.saturating_duration_since(asked)).max(1);

        self.with_peer(node, |peer| {
            let usual = &peer.round_trips[wait as usize];
            let before = usual.load(Relaxed);

            // The sample is capped. Otherwise the late answers of a peer that was frozen would
            // raise its usual round trip, and its next freeze would go unnoticed.
            let sample = took.min(nanos(self.slow_after).max(before * 2));
            let smoothed = match before {
                0 => sample,
                _ => before - before / SMOOTHING + sample / SMOOTHING,
            };
            usual.store(smoothed, Relaxed);
            self.hear(peer, now);
        });
        self.expire(now);
    }

    /// Records an answer whose round trip says nothing of other requests.
    pub fn heard(&self, node: NodeId, now: Instant) {
        self.with_peer(node, |peer| self.hear(peer, now));
        self.expire(now);
    }

    /// Records that a request has failed without an answer, which the peer then no longer owes.
    pub fn failed(&self, node: NodeId) {
        self.with_peer(node, |peer| self.set_quiet(peer, false));
    }

    /// Returns when the silence of a peer becomes too long, for a request that was sent at `asked`.
    pub fn due(&self, node: NodeId, wait: Wait, asked: Instant) -> Instant {
        self.with_peer(node, |peer| {
            self.silent_since(peer, asked) + self.timeout(peer, wait)
        })
    }

    /// Judges a peer that has not answered a request. Returns when to do so again; `None` if it is
    /// quiet. O(peers) if its silence is too long.
    pub fn check(&self, node: NodeId, wait: Wait, asked: Instant, now: Instant) -> Option<Instant> {
        let due = self.due(node, wait, asked);
        let peers = self.peers();
        let peer = peers.get(&node).filter(|peer| !peer.is_quiet())?;
        if now < due {
            return Some(due);
        }

        // If no peer answers, the cause is more likely at this sender, so no further peer becomes
        // quiet. The first one may: a sender that has asked no other peer has no other answers to
        // go by.
        let since = self.stored(self.silent_since(peer, asked));
        let others_answer = peers.values().any(|it| it.heard.load(Relaxed) > since);
        if self.has_quiet() && !others_answer {
            return Some(now + self.timeout(peer, wait).max(Self::TIMEOUT_MIN));
        }

        let until = self.stored(now + self.slow_after * QUIET_LASTS);
        peer.quiet_until.store(until, Relaxed);
        self.set_quiet(peer, true);
        None
    }

    /// Returns whether a read may ask a further peer beside a quiet one, and counts it if so.
    pub fn take_hedge(&self, now: Instant) -> bool {
        let mut hedges = self.hedges.lock().unwrap_or_else(PoisonError::into_inner);
        let (began, taken) = &mut *hedges;
        if now >= *began + HEDGE_WINDOW {
            *began = now;
            *taken = 0;
        }

        let is_allowed = *taken < HEDGES_MAX;
        *taken += u32::from(is_allowed);
        is_allowed
    }

    fn silent_since(&self, peer: &Peer, asked: Instant) -> Instant {
        asked.max(self.epoch + Duration::from_nanos(peer.heard.load(Relaxed)))
    }

    /// Returns how long a peer may be silent. A kind of request without a sample goes by the next
    /// slower one that has some.
    fn timeout(&self, peer: &Peer, wait: Wait) -> Duration {
        let kinds = peer.round_trips[wait as usize..].iter();
        let usual = kinds.map(|it| it.load(Relaxed)).find(|usual| *usual > 0);

        // There is no upper bound: a far peer may always take longer than `slow_after`.
        let timeout = usual.map_or(self.slow_after, |usual| {
            Duration::from_nanos(usual.saturating_mul(ROUND_TRIPS))
        });
        timeout.max(Self::TIMEOUT_MIN)
    }

    fn hear(&self, peer: &Peer, now: Instant) {
        peer.heard.store(self.stored(now), Relaxed);
        self.set_quiet(peer, false);
    }

    /// Ends the quiet state of the peers whose `quiet_until` has passed.
    fn expire(&self, now: Instant) {
        if !self.has_quiet() {
            return;
        }
        for peer in self.peers().values() {
            if peer.quiet_until.load(Relaxed) <= self.stored(now) {
                self.set_quiet(peer, false);
            }
        }
    }

    /// Converts a time to the form in which it is stored.
    fn stored(&self, time: Instant) -> u64 {
        nanos(time.saturating_duration_since(self.epoch))
    }

    fn set_quiet(&self, peer: &Peer, is_quiet: bool) {
        if peer.is_quiet() == is_quiet || peer.is_quiet.swap(is_quiet, Relaxed) == is_quiet {
            return;
        }
        match is_quiet {
            true => self.quiet.fetch_add(1, Relaxed),
            false => self.quiet.fetch_sub(1, Relaxed),
        };
    }

    fn with_peer<R>(&self, node: NodeId, act: impl FnOnce(&Peer) -> R) -> R {
        if let Some(peer) = self.peers().get(&node) {
            return act(peer);
        }
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        act(peers.entry(node).or_default())
    }

    fn peers(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, Peer>> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Peer {
    fn is_quiet(&self) -> bool {
        self.is_quiet.load(Relaxed)
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    /// Three peers whose reads take so long, and the time in milliseconds after their last answer.
    fn with_round_trips(ms: u64) -> (Silences, impl Fn(u64) -> Instant) {
        let start = Instant::now();
        let at = move |later| start + Duration::from_millis(ms + later);
        let silences = Silences::new(Duration::from_millis(200), start);
        for node in [A, B, C] {
            silences.answered(node, Wait::Read, start, at(0));
        }
        (silences, at)
    }

    #[test]
    fn a_peer_is_quiet_after_four_round_trips_and_not_before_the_least_timeout() {
        for (round_trip, timeout) in [(1, 10), (20, 80), (80, 320)] {
            let (silences, at) = with_round_trips(round_trip);
            let check = |ms| silences.check(A, Wait::Read, at(0), at(ms));

            assert_eq!(check(timeout - 1), Some(at(timeout)));
            assert!(!silences.has_quiet());
            assert_eq!(check(timeout), None);
            assert!(silences.is_quiet(A) && !silences.is_quiet(B));
        }
    }

    #[test]
    fn a_peer_that_is_always_slow_is_not_quiet() {
        let (silences, at) = with_round_trips(480);
        for asked in (0..10_000).step_by(500) {
            assert!(
                silences
                    .check(A, Wait::Read, at(asked), at(asked + 479))
                    .is_some()
            );
            silences.answered(A, Wait::Read, at(asked), at(asked + 480));
        }
    }

    #[test]
    fn each_kind_of_request_has_its_own_timeout() {
        let (silences, at) = with_round_trips(1);
        assert_eq!(silences.due(A, Wait::Write, at(0)), at(200), "no sample");

        silences.answered(A, Wait::Relay, at(0), at(30));
        let due = |wait| silences.due(A, wait, at(30));
        assert_eq!(
            [Wait::Read, Wait::Write, Wait::Relay].map(due),
            [40, 150, 150].map(at)
        );
    }

    #[test]
    fn a_peer_that_answers_other_requests_is_not_quiet() {
        let (silences, at) = with_round_trips(1);
        for ms in (5..500).step_by(5) {
            silences.heard(A, at(ms));
            let next = silences.check(A, Wait::Read, at(0), at(ms + 4));
            assert_eq!(next, Some(at(ms + 10)));
        }
    }

    #[test]
    fn several_peers_are_quiet_only_while_another_one_answers() {
        let (silences, at) = with_round_trips(1);
        let check = |node, ms| silences.check(node, Wait::Read, at(1), at(ms));
        assert_eq!((check(A, 11), check(B, 11)), (None, Some(at(21))));

        silences.heard(C, at(15));
        assert_eq!(check(B, 21), None);
    }

    #[test]
    fn an_answer_or_a_failure_ends_the_state() {
        let (silences, at) = with_round_trips(1);
        silences.heard(C, at(5));
        for node in [A, B] {
            assert_eq!(silences.check(node, Wait::Read, at(0), at(10)), None);
        }

        silences.heard(A, at(11));
        assert!(!silences.is_quiet(A) && silences.is_quiet(B));
        silences.failed(B);
        assert!(!silences.has_quiet());
    }

    #[test]
    fn a_peer_that_nobody_asks_gets_another_chance() {
        let (silences, at) = with_round_trips(1);
        assert_eq!(silences.check(A, Wait::Read, at(0), at(10)), None);

        silences.heard(B, at(1_009));
        assert!(silences.is_quiet(A));
        silences.heard(B, at(1_010));
        assert!(!silences.has_quiet());
    }

    #[test]
    fn hedges_have_a_budget_for_each_second() {
        let (silences, at) = with_round_trips(1);
        let taken = |ms| (0..1_000).filter(|_| silences.take_hedge(at(ms))).count();
        assert_eq!([0, 900, 1_000].map(taken), [500, 0, 500]);
    }
}
