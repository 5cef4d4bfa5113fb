//! Sums up the latencies of a node's requests. The pacer of `dynamokv-coordinator` takes the sums,
//! and slows background work when their mean grows.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A longer request counts as this long, so that one timeout does not outweigh all others.
const SAMPLE_MAX: Duration = Duration::from_secs(1);

/// The number of sampled requests, and the sum of their delays.
#[derive(Debug, Default)]
pub struct Delays {
    requests: AtomicU64,
    nanos: AtomicU64,
}

impl Delays {
    /// Adds a request that has taken so long.
    pub fn note(&self, delay: Duration) {
        self.requests.fetch_add(1, Relaxed);
        let nanos = delay.min(SAMPLE_MAX).as_nanos() as u64;
        self.nanos.fetch_add(nanos, Relaxed);
    }

    /// Returns the number and the sum since the last call.
    pub fn take(&self) -> (u64, Duration) {
        let nanos = self.nanos.swap(0, Relaxed);
        (self.requests.swap(0, Relaxed), Duration::from_nanos(nanos))
    }
}
