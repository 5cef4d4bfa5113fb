//! Estimates the delay after which a read is *hedged*: also sent to a second replica. The delay is
//! the 95th percentile of recent reads, so that about one read in 20 is slow enough.

use std::time::Duration;

/// Estimates the 95th percentile of read latencies in one number. A sample above it raises it 19
/// times as much as one below lowers it, so it settles where one sample in 20 is above.
#[derive(Debug, Clone)]
pub(crate) struct Percentile {
    micros: f64,
    least: f64,
    greatest: f64,
}

impl Percentile {
    /// Creates an estimate within bounds. It starts at the greatest value, so that early reads are
    /// not hedged.
    pub(crate) fn new(least: Duration, greatest: Duration) -> Self {
        let least = least.as_micros() as f64;
        let greatest = (greatest.as_micros() as f64).max(least);
        Self {
            micros: greatest,
            least,
            greatest,
        }
    }

    /// Adds the latency of a read.
    pub(crate) fn sample(&mut self, latency: Duration) {
        let above = latency.as_micros() as f64 > self.micros;
        let change = if above {
            STEP * RANK
        } else {
            STEP * (RANK - 1.0)
        };
        self.micros = (self.micros * (1.0 + change)).clamp(self.least, self.greatest);
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_micros(self.micros as u64)
    }
}

/// The percentile that is estimated.
const RANK: f64 = 0.95;
/// Scales the change that one sample makes: 9.5 % up, or 0.5 % down.
const STEP: f64 = 0.1;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn one_sample_in_twenty_is_above(seed in any::<u64>(), scale in 100..20_000_u64) {
            let mut dice = fastrand::Rng::with_seed(seed);
            let mut percentile = Percentile::new(Duration::ZERO, Duration::from_secs(1));
            // Exponentially distributed, like waiting times in queues.
            let mut draw = || Duration::from_micros((-(1.0 - dice.f64()).ln() * scale as f64) as u64);
            for _ in 0..5_000 {
                percentile.sample(draw());
            }
            let mut above = 0;
            for _ in 0..5_000 {
                let sample = draw();
                above += u32::from(sample > percentile.get());
                percentile.sample(sample);
            }
            prop_assert!((150..400).contains(&above), "{} of 5,000", above);
        }

        #[test]
        fn stays_within_its_bounds(samples in prop::collection::vec(0..10_000_000_u64, 0..500)) {
            let least = Duration::from_millis(5);
            let greatest = Duration::from_millis(200);
            let mut percentile = Percentile::new(least, greatest);
            prop_assert_eq!(percentile.get(), greatest);
            for micros in samples {
                percentile.sample(Duration::from_micros(micros));
                prop_assert!((least..=greatest).contains(&percentile.get()));
            }
        }
    }
}
