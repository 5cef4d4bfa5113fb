//! Seeded random numbers, so that a benchmark can be repeated. Each user of a seed draws from a
//! *stream* of its own, which is independent of the others.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// The stream of the start times. The tasks of a run use the streams from 0, so the other users
/// take high numbers.
pub(crate) const SCHEDULE_STREAM: u64 = u64::MAX;
/// The stream of the bytes of values.
pub(crate) const PAYLOAD_STREAM: u64 = u64::MAX - 1;
/// The first stream of the tasks that fill the store before a run.
pub(crate) const FILL_STREAMS: u64 = 1 << 32;

/// One of many independent random sequences of a seed. The same seed and stream always return the
/// same sequence.
#[derive(Debug, Clone)]
pub struct SeededRng(ChaCha8Rng);

impl SeededRng {
    /// Creates the sequence `stream` of `seed`.
    pub fn new(seed: u64, stream: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(stream);
        Self(rng)
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0. The bias is less than `bound` / 2^64.
    pub fn below(&mut self, bound: u64) -> u64 {
        let wide = u128::from(self.0.next_u64()) * u128::from(bound);
        // The upper half is less than `bound`, so it fits.
        (wide >> 64) as u64
    }

    /// Returns a number from 0 to 1 (excluded) with 53 random bits.
    pub fn unit(&mut self) -> f64 {
        (self.0.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Fills a buffer.
    pub fn fill(&mut self, buffer: &mut [u8]) {
        self.0.fill_bytes(buffer);
    }

    pub(crate) fn rng(&mut self) -> &mut impl Rng {
        &mut self.0
    }
}
