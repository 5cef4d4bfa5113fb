//! Names the keys of a benchmark, and draws the one that each operation accesses. As in YCSB, a
//! *record* is a key with its value. Records are numbered from 0.

use bytes::Bytes;
use rand_distr::{Distribution, Zipf};
use serde::{Deserialize, Serialize};

use crate::rng::SeededRng;
use crate::{Error, Result};

/// Returns the key of a record: `user` and 16 digits, 20 bytes.
pub fn key(index: u64) -> Bytes {
    Bytes::from(format!("user{index:016}"))
}

/// The distribution of accesses to records.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum Pattern {
    /// All records equally often.
    Uniform,
    /// Few records very often: the nth most popular has the weight 1 / n^exponent. A permutation
    /// spreads popular records over the key space (like YCSB's "scrambled zipfian", but without
    /// collisions).
    Zipfian {
        /// YCSB uses 0.99.
        exponent: f64,
    },
    /// Zipfian by age: the newest record is the most popular.
    Latest {
        /// YCSB uses 0.99.
        exponent: f64,
    },
    /// Each record once, in order; then the run ends.
    Sequential,
}

impl Pattern {
    /// The exponent of the YCSB workloads.
    pub const YCSB_EXPONENT: f64 = 0.99;

    /// Checks the parameters.
    ///
    /// # Errors
    /// [`Error::Plan`] if an exponent is not between 0 and 10.
    pub fn validate(&self) -> Result<()> {
        match self {
            Self::Zipfian { exponent } | Self::Latest { exponent }
                if !(0.0..=10.0).contains(exponent) =>
            {
                Err(Error::plan(
                    "exponent",
                    format!("{exponent}, but must be 0 to 10"),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Selects one of `records` records, where 0 is the oldest; `None` if there are none.
    /// [`Sequential`](Self::Sequential) needs no random numbers; here it behaves like
    /// [`Uniform`](Self::Uniform). O(1).
    pub fn draw(&self, records: u64, rng: &mut SeededRng) -> Option<u64> {
        let newest = records.checked_sub(1)?;
        Some(match *self {
            Self::Uniform | Self::Sequential => rng.below(records),
            Self::Zipfian { exponent } => scatter(rank(records, exponent, rng), records),
            Self::Latest { exponent } => newest - rank(records, exponent, rng),
        })
    }
}

/// Returns a rank; 0 is the most popular.
fn rank(records: u64, exponent: f64, rng: &mut SeededRng) -> u64 {
    // Above 2^53 records, neighbouring ranks would merge; no store has that many.
    match Zipf::new(records as f64, exponent) {
        Ok(zipf) => (zipf.sample(rng.rng()) as u64).clamp(1, records) - 1,
        Err(_) => rng.below(records),
    }
}

/// A fixed permutation of 0..`size`: permutes the next power of two, and repeats until the result
/// is below `size` (less than twice on average).
fn scatter(index: u64, size: u64) -> u64 {
    let bits = u64::BITS - (size - 1).leading_zeros();
    let mask = u64::MAX.checked_shr(u64::BITS - bits).unwrap_or(0);
    let mut at = index;
    loop {
        // Sums, odd factors and right shifts are bijections of the low bits.
        at = at.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) & mask;
        at ^= at >> (bits / 2).max(1);
        at = at.wrapping_mul(0xbf58_476d_1ce4_e5b9) & mask;
        at ^= at >> (bits / 2).max(1);
        if at < size {
            return at;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tier::by_tier;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn the_permutation_is_a_bijection(size in 1_u64..3_000) {
            let met: BTreeSet<u64> = (0..size).map(|index| scatter(index, size)).collect();
            prop_assert_eq!(met.len() as u64, size);
            prop_assert_eq!(met.last().copied(), Some(size - 1));
        }

        #[test]
        fn selected_records_exist(records in 1_u64..1 << 40, exponent in 0.0..3.0_f64, seed: u64) {
            let mut rng = SeededRng::new(seed, 0);
            let patterns = [
                Pattern::Uniform,
                Pattern::Zipfian { exponent },
                Pattern::Latest { exponent },
            ];
            for pattern in patterns {
                prop_assert!(pattern.draw(records, &mut rng).unwrap() < records);
                prop_assert_eq!(pattern.draw(0, &mut rng), None);
            }
        }
    }

    /// The exact probability of each rank.
    fn exact(records: u64, exponent: f64) -> Vec<f64> {
        let weights: Vec<f64> = (1..=records)
            .map(|rank| (rank as f64).powf(-exponent))
            .collect();
        let sum: f64 = weights.iter().sum();
        weights.into_iter().map(|weight| weight / sum).collect()
    }

    /// Pearson's chi-square statistic of `draws` samples against exact probabilities.
    fn chi_square(chances: &[f64], draws: u64, mut draw: impl FnMut() -> u64) -> f64 {
        let mut counts = vec![0_u64; chances.len()];
        for _ in 0..draws {
            counts[usize::try_from(draw()).unwrap()] += 1;
        }
        let terms = counts.iter().zip(chances).map(|(count, chance)| {
            let expected = chance * draws as f64;
            (*count as f64 - expected).powi(2) / expected
        });
        terms.sum()
    }

    #[test]
    fn zipfian_draws_follow_the_exact_distribution() {
        const RECORDS: u64 = 100;
        // The 99.99th percentile of chi-square with 99 degrees of freedom is 160.1. The seed is fixed.
        for &exponent in by_tier::<&[f64]>(&[0.99], &[0.0, 0.5, 0.99, 1.0, 1.5]) {
            let mut rng = SeededRng::new(7, 0);
            let chances = exact(RECORDS, exponent);
            let off = chi_square(&chances, 200_000, || rank(RECORDS, exponent, &mut rng));
            assert!(off < 160.1, "exponent {exponent}: {off}");
            let wrong = exact(RECORDS, exponent + 0.05);
            let off = chi_square(&wrong, 200_000, || rank(RECORDS, exponent, &mut rng));
            assert!(
                off > 160.1,
                "a slightly different exponent than {exponent} shows: {off}"
            );
        }
    }

    #[test]
    fn patterns_favour_the_right_records() {
        let mut rng = SeededRng::new(3, 0);
        let mut most = |pattern: Pattern| {
            let mut counts = [0; 64];
            for _ in 0..20_000 {
                counts[usize::try_from(pattern.draw(64, &mut rng).unwrap()).unwrap()] += 1;
            }
            (0..64).max_by_key(|at| counts[*at]).unwrap()
        };
        assert_eq!(most(Pattern::Latest { exponent: 0.99 }), 63);
        assert_eq!(
            most(Pattern::Zipfian { exponent: 0.99 }) as u64,
            scatter(0, 64)
        );
    }

    #[test]
    fn keys_have_twenty_bytes() {
        assert_eq!(key(0).as_ref(), b"user0000000000000000");
        assert_eq!(key(12_345).as_ref(), b"user0000000000012345");
    }
}
