//! Generates the ballots of this node's proposers, and their random numbers.
//!
//! A *ballot* is the number of one attempt at a round of Paxos. Owners refuse a ballot below one
//! that they have promised.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Greatest first ballot. Versions stay below 2^53, so every JSON parser reads them exactly.
pub(super) const FIRST_MAX: u64 = 1 << 52;

/// Ballots count microseconds, and jump past every ballot that was seen. So the first attempt of a
/// proposer is usually high enough. A wrong clock costs an attempt, never safety.
pub(super) struct Ballots {
    began: Instant,
    /// The ballot at the time `began`.
    offset: AtomicU64,
    seed: u64,
    /// Number of random numbers so far.
    drawn: AtomicU64,
}

impl Ballots {
    pub(super) fn new(now_ms: u64, seed: u64) -> Self {
        Self {
            began: Instant::now(),
            offset: now_ms.saturating_mul(1_000).clamp(2, FIRST_MAX).into(),
            seed,
            drawn: AtomicU64::new(0),
        }
    }

    pub(super) fn next(&self) -> u64 {
        self.offset.load(Relaxed).saturating_add(self.micros())
    }

    /// Makes later ballots greater than this one.
    pub(super) fn see(&self, ballot: u64) {
        let offset = ballot.saturating_add(1).saturating_sub(self.micros());
        self.offset.fetch_max(offset, Relaxed);
    }

    /// Returns the time since a ballot was drawn. It seems longer after the ballots have jumped.
    pub(super) fn age(&self, ballot: u64) -> Duration {
        Duration::from_micros(self.next().saturating_sub(ballot))
    }

    pub(super) fn random(&self) -> u64 {
        xxh3_64_with_seed(&self.drawn.fetch_add(1, Relaxed).to_le_bytes(), self.seed)
    }

    /// Microseconds since this generator was created, by the monotonic clock.
    pub(super) fn micros(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }
}
