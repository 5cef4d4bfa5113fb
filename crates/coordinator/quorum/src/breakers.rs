//! Circuit breakers: which peers a sender avoids, and when it probes them.
//!
//! A peer that fails a request is avoided at once: its breaker *opens*. A peer that is only slow is
//! *suspected*, and stays in use unless it fails a probe. An avoided peer is probed until it passes
//! a probe after its *penalty*, the least time for which the breaker stays open.
//!
//! Invariant: each avoided peer has exactly one probe scheduled or running, so no peer stays
//! avoided once it has recovered.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use dynamokv_outbox::Backoff;
use dynamokv_ring::NodeId;

/// Least time between two probes of a peer that is suspected, or that fails them.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The least time for which a peer is avoided. It doubles with each relapse, since a peer may pass
/// probes and fail requests.
const PENALTY: Backoff = Backoff {
    min: Duration::from_millis(200),
    max: Duration::from_secs(5),
};

/// Time after the last probe within which a failure is a relapse.
const RELAPSE_WITHIN: Duration = Duration::from_secs(10);

/// What is known of a peer, from the best to the worst. All but healthy peers are avoided: they
/// get requests only if no other is left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum PeerHealth {
    /// It has never failed, or has passed a probe since.
    #[default]
    Healthy,
    /// It answers probes, but would delay or fail requests.
    Impaired,
    /// It has left a request unanswered, and no probe has ended since.
    Silent,
    /// It has not answered its last probe.
    Unreachable,
}

/// A circuit breaker for each peer.
///
/// Only a probe closes a breaker: a peer that serves one kind of request may still fail another.
/// So successes are not reported, and cost nothing.
///
/// A method that returns a pause asks the caller to wait for so long, to probe the peer, and to
/// call [`probed`](Self::probed) or [`forget`](Self::forget). A peer has one probe at a time.
#[derive(Debug, Default)]
pub struct Breakers(BTreeMap<NodeId, Breaker>);

#[derive(Debug, Default)]
struct Breaker {
    health: PeerHealth,
    /// The end of the least time for which it stays open.
    penalty_end: Option<Instant>,
    /// How often it has opened in a row: once, and once for each relapse.
    openings: u32,
    /// When the last probe ended.
    probed: Option<Instant>,
    is_probing: bool,
}

impl Breakers {
    /// Returns what is known of a peer. O(log peers that ever failed).
    pub fn health(&self, peer: NodeId) -> PeerHealth {
        let breaker = self.0.get(&peer);
        breaker.map_or(PeerHealth::Healthy, |breaker| breaker.health)
    }

    /// Returns whether other peers are preferred to this one.
    pub fn is_avoided(&self, peer: NodeId) -> bool {
        self.health(peer) != PeerHealth::Healthy
    }

    /// Returns whether any peer is avoided. O(peers that ever failed).
    pub fn avoids_any(&self) -> bool {
        self.0.values().any(|it| it.health != PeerHealth::Healthy)
    }

    /// Avoids a peer that a request did not reach, or that has not answered in ample time.
    #[must_use = "the peer needs its probe"]
    pub fn failed(&mut self, peer: NodeId, now: Instant) -> Option<Duration> {
        let breaker = self.0.entry(peer).or_default();
        breaker.open(breaker.health.max(PeerHealth::Silent), now);
        breaker.begin_probe(breaker.penalty_left(now))
    }

    /// Lets a probe judge a peer that was slow, or found no quorum. The peer stays in use until
    /// then, since the request itself or another node may be the cause.
    #[must_use = "the peer needs its probe"]
    pub fn suspect(&mut self, peer: NodeId, now: Instant) -> Option<Duration> {
        let breaker = self.0.entry(peer).or_default();
        let due = breaker.probed.map_or(now, |probed| probed + PROBE_INTERVAL);
        breaker.begin_probe(due.saturating_duration_since(now))
    }

    /// Records what a probe has found.
    #[must_use = "the peer needs its probe"]
    pub fn probed(&mut self, peer: NodeId, found: PeerHealth, now: Instant) -> Option<Duration> {
        let breaker = self.0.get_mut(&peer)?;
        let penalty_left = breaker.penalty_left(now);
        let pause = if found != PeerHealth::Healthy {
            breaker.open(found, now);
            Some(PROBE_INTERVAL)
        } else if penalty_left.is_zero() {
            breaker.health = PeerHealth::Healthy;
            None
        } else {
            breaker.health = PeerHealth::Impaired;
            Some(penalty_left)
        };

        breaker.probed = Some(now);
        breaker.is_probing = pause.is_some();
        pause
    }

    /// Ends the probes of a peer that has left.
    pub fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }
}

impl Breaker {
    fn open(&mut self, health: PeerHealth, now: Instant) {
        // An open breaker keeps its penalty, or each of the requests that fail together would
        // double it.
        if std::mem::replace(&mut self.health, health) != PeerHealth::Healthy {
            return;
        }

        let is_relapse = self.probed.is_some_and(|at| now < at + RELAPSE_WITHIN);
        self.openings = match is_relapse {
            true => self.openings.saturating_add(1),
            false => 1,
        };
        self.penalty_end = Some(PENALTY.until(self.openings, now));
    }

    fn penalty_left(&self, now: Instant) -> Duration {
        let end = self.penalty_end.unwrap_or(now);
        end.saturating_duration_since(now)
    }

    fn begin_probe(&mut self, pause: Duration) -> Option<Duration> {
        let was_probing = std::mem::replace(&mut self.is_probing, true);
        (!was_probing).then_some(pause)
    }
}
