//! Random choices that can be repeated from a seed, although not their timing.

use std::time::Duration;

/// A generator whose seed is printed, so that a run can be repeated.
pub struct SeededRng(fastrand::Rng);

impl SeededRng {
    /// Takes the seed from the environment variable, or a fresh one, and prints it.
    pub fn new(variable: &str) -> Self {
        let seed = match std::env::var(variable) {
            Ok(seed) => seed
                .parse()
                .unwrap_or_else(|_| panic!("{variable} is a number")),
            Err(_) => fresh_seed(),
        };
        println!("{variable}={seed}");
        Self::seeded(seed)
    }

    /// Returns the generator of this seed.
    pub fn seeded(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    /// Returns a generator whose seed follows from this one.
    pub fn fork(&mut self) -> Self {
        Self(self.0.fork())
    }

    /// Returns a number from 0 to `limit - 1`.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0.u64(..limit)
    }

    /// Returns `true` once in so many calls, on average.
    pub fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Returns a duration of up to `millis_max` milliseconds, in microseconds.
    pub fn moment(&mut self, millis_max: u64) -> Duration {
        Duration::from_micros(self.below(millis_max * 1_000))
    }

    /// Returns random bytes, so that a torn or mixed value never equals another one.
    pub fn bytes(&mut self, length_max: u64) -> Vec<u8> {
        let mut bytes = vec![0; 8 + self.below(length_max) as usize];
        self.0.fill(&mut bytes);
        bytes
    }
}

/// Returns an unused seed.
pub fn fresh_seed() -> u64 {
    fastrand::u64(..)
}
