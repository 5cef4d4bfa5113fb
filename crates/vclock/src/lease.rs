//! Leases of epochs from a durable counter. A node names its writes by its id, an *epoch* and a
//! counter, and takes a new epoch whenever it may have forgotten that counter. So it must never use
//! an epoch twice.

use core::ops::Range;

use crate::{Epoch, Error};

/// A block of epochs that a node may use. Each has a `counter` (upper 40 bits) and a `random` part
/// (lower 24 bits).
///
/// The node stores the end of the leased block on disk, synced **before** it uses the first epoch,
/// and draws a new `random` for each lease. The unused rest of a lease is lost at a stop.
///
/// The sizes have these reasons:
/// - *40 bits of counter* are 10^12 epochs for one node. An epoch is used by the first write to a
///   key that a node coordinates, and by the first one after a loss. So they last for 3.5 years
///   with 10,000 new keys a second. The counter alone makes epochs unique, as long as the disk does
///   not go back in time.
/// - *24 random bits* help if it does, because an old copy of the disk was restored without notice.
///   The counter then repeats, but the random part is equal only once in 16.7 million times. A
///   repeated epoch does harm only if it is used for the **same key** again, and if neither the
///   client's context nor the state of another replica shows that it was used (see
///   [`issue_dot`](crate::issue_dot)). More random bits would shorten the counter or enlarge every clock.
/// - *The counter comes first*, so that the epochs of a node ascend over time, and have few bytes
///   while the counter is small.
///
/// ```
/// use dynamokv_vclock::EpochLease;
///
/// let mut lease = EpochLease::new(5, 7, 0xabcdef)?;
/// assert_eq!(lease.next().unwrap().0, 5 << 24 | 0xabcdef);
/// assert_eq!(lease.remaining(), 1);
/// # Ok::<_, dynamokv_vclock::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct EpochLease {
    counters: Range<u64>,
    random: u32,
}

impl EpochLease {
    /// The counter after the greatest possible one: 2^40.
    pub const END: u64 = 1 << (u64::BITS - Self::RANDOM_BITS);

    /// Number of random bits of an epoch.
    pub const RANDOM_BITS: u32 = 24;

    /// Returns the epochs with counters `first..end`, each with the lower 24 bits of `random`.
    ///
    /// # Errors
    /// [`Error::LeaseBounds`] if `first > end` or `end >` [`EpochLease::END`].
    pub fn new(first: u64, end: u64, random: u32) -> Result<Self, Error> {
        if first > end || end > Self::END {
            return Err(Error::LeaseBounds {
                first,
                end,
                limit: Self::END,
            });
        }
        Ok(Self {
            counters: first..end,
            random: random & ((1 << Self::RANDOM_BITS) - 1),
        })
    }

    /// Returns the number of epochs left.
    pub fn remaining(&self) -> u64 {
        self.counters.end - self.counters.start
    }
}

impl Iterator for EpochLease {
    type Item = Epoch;

    /// Returns the next epoch, or `None` if the lease is used up.
    fn next(&mut self) -> Option<Epoch> {
        let counter = self.counters.next()?;
        Some(Epoch(counter << Self::RANDOM_BITS | u64::from(self.random)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_of_successive_leases_ascend_and_never_repeat() {
        let mut epochs = Vec::new();
        for (first, random) in [(0, 0xff_ffff), (3, 0), (6, 0x1ff_ffff)] {
            epochs.extend(EpochLease::new(first, first + 3, random).unwrap());
        }
        assert_eq!(epochs.len(), 9);
        assert!(epochs.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn bounds_are_checked_and_the_last_epoch_fits() {
        let end = EpochLease::END;
        let refused = |first, end| {
            matches!(
                EpochLease::new(first, end, 0),
                Err(Error::LeaseBounds { .. })
            )
        };
        assert!(refused(2, 1));
        assert!(refused(0, end + 1));
        let mut last = EpochLease::new(end - 1, end, u32::MAX).unwrap();
        assert_eq!(last.next(), Some(Epoch(u64::MAX)));
        assert_eq!((last.next(), last.remaining()), (None, 0));
    }
}
