//! Retry budget: limits the attempts beyond the first ones.

/// A token bucket: each request adds a fraction of a token, and each extra attempt takes one. So
/// extra load on a cluster in trouble stays limited, however many clients retry, while a client
/// with few requests can still retry a single failure. Finagle's retry budget works the same way.
#[derive(Debug, Clone)]
pub(crate) struct Budget {
    /// All three fields are in thousandths of a token.
    per_request: u64,
    burst: u64,
    tokens: u64,
}

impl Budget {
    /// Adds `ratio` tokens (0 to 1) for each request. The bucket holds `burst` tokens and starts
    /// full.
    pub(crate) fn new(ratio: f64, burst: u32) -> Self {
        let burst = u64::from(burst) * WHOLE;
        Self {
            // The cast saturates, and converts NaN to 0.
            per_request: (ratio * WHOLE as f64) as u64,
            burst,
            tokens: burst,
        }
    }

    /// Adds the share of one request.
    pub(crate) fn earn(&mut self) {
        self.tokens = self.tokens.saturating_add(self.per_request).min(self.burst);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tokens < WHOLE
    }

    /// Takes a token for an extra attempt. Returns whether there was one.
    pub(crate) fn spend(&mut self) -> bool {
        let left = self.tokens.checked_sub(WHOLE);
        self.tokens = left.unwrap_or(self.tokens);
        left.is_some()
    }
}

/// One token.
const WHOLE: u64 = 1_000;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn extra_attempts_stay_within_ratio_and_burst(
            spends in prop::collection::vec(any::<bool>(), 0..2_000),
            ratio in 0..=1_000_u64,
            burst in 0..20_u32,
        ) {
            let mut budget = Budget::new(ratio as f64 / 1_000.0, burst);
            let mut requests = 0_u64;
            let mut extra = 0_u64;
            for spend in spends {
                if spend {
                    extra += u64::from(budget.spend());
                } else {
                    requests += 1;
                    budget.earn();
                }
                prop_assert!(extra * 1_000 <= requests * ratio + u64::from(burst) * 1_000);
            }
        }
    }

    #[test]
    fn the_bucket_starts_full_and_refills() {
        let mut budget = Budget::new(0.2, 3);
        for _ in 0..2 {
            let spent = std::iter::repeat_with(|| budget.spend());
            assert_eq!(spent.take_while(|spent| *spent).count(), 3);
            for _ in 0..100 {
                budget.earn();
            }
        }
    }
}
