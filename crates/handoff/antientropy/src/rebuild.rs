//! Recomputes the hashes of the Merkle trees from a snapshot of the disk, while writes go on.
//!
//! The unit is a *bucket*: one of 4,096 equal ranges of tokens, with its own leaves. A leaf is the
//! XOR of the hashes of its keys. A bucket is *ready* if its leaves include everything on disk.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use dynamokv_ring::Token;

use crate::HashTrees;
use crate::bucket::{bucket_of, leaf_of};
use crate::lock::MutexGuard;

/// A rebuild of some buckets in progress. It begins at one moment, reads a snapshot of that moment,
/// and ends with [`finish`](Self::finish). Dropping it leaves buckets that were ready as they are.
///
/// It computes the *error* of each leaf: its hash at that moment, XOR the hash of what the disk had
/// then. Later changes do not affect the error, so at the end it is mixed into the leaf as it is
/// then.
#[must_use]
pub struct Rebuild<'a> {
    trees: &'a HashTrees,
    first: usize,
    buckets: Vec<BucketErrors>,
    _exclusive: MutexGuard<'a, ()>,
}

/// The corrections that a rebuild has collected for one bucket.
struct BucketErrors {
    /// How often the bucket had been emptied when the rebuild began.
    epoch: u64,
    bits: u8,
    errors: Box<[u128]>,
    /// The keys read so far, minus the count that the bucket had at the beginning.
    keys: i64,
    was_ready: bool,
}

/// Result of a rebuild.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RebuildReport {
    /// Number of keys on disk.
    pub keys: u64,
    /// Number of leaves that were ready and had a wrong hash.
    pub corrected: usize,
}

impl HashTrees {
    /// Begins to rebuild some buckets. O(leaves of the buckets).
    ///
    /// No key may change during this call, nor until the caller has taken its snapshot of the disk:
    /// each [`change`](Self::change) must come completely before or completely after both. A bucket
    /// that is not ready, or has too many or too few leaves, is emptied, gets leaves for about
    /// `keys_expected` keys, and is not ready until the end.
    ///
    /// The call waits for another rebuild in progress, so no thread may hold two.
    pub fn begin_rebuild(&self, buckets: Range<usize>, keys_expected: u64) -> Rebuild<'_> {
        let exclusive = self.rebuilding.lock();
        let selected = self.buckets.get(buckets.clone()).unwrap_or_default();
        // The least number of leaf bits that any bucket may have.
        let floor = self.leaf_bits_for(0);

        let errors = selected.iter().map(|bucket| {
            let was_ready = bucket.is_ready();
            if !was_ready || bucket.needs_resize(floor) {
                let keys = if was_ready {
                    bucket.keys()
                } else {
                    keys_expected
                };
                self.clear_bucket(bucket, self.leaf_bits_for(keys), false);
                return bucket.with_leaves(|leaves| BucketErrors {
                    epoch: leaves.epoch,
                    bits: leaves.bits(),
                    errors: vec![0; leaves.sums().len()].into(),
                    keys: 0,
                    was_ready: false,
                });
            }

            // The errors start as the present leaves. `add` cancels each key out of them, so a
            // correct leaf ends at 0.
            bucket.with_leaves(|leaves| BucketErrors {
                epoch: leaves.epoch,
                bits: leaves.bits(),
                errors: leaves.sums().iter().map(|sum| sum.read()).collect(),
                keys: -(i64::try_from(bucket.keys()).unwrap_or(i64::MAX)),
                was_ready,
            })
        });

        Rebuild {
            trees: self,
            first: buckets.start,
            buckets: errors.collect(),
            _exclusive: exclusive,
        }
    }
}

impl Rebuild<'_> {
    /// Adds a key of the snapshot, with the hash of its state. Keys of other buckets are ignored.
    /// O(1).
    pub fn add(&mut self, token: Token, hash: u128) {
        let at = bucket_of(token).checked_sub(self.first);
        let Some(bucket) = at.and_then(|at| self.buckets.get_mut(at)) else {
            return;
        };
        bucket.keys += 1;
        if let Some(error) = bucket.errors.get_mut(leaf_of(token, bucket.bits)) {
            *error ^= hash;
        }
    }

    /// Corrects the hashes, once all keys that the snapshot has in these buckets were added.
    /// O(leaves of the buckets).
    pub fn finish(self) -> RebuildReport {
        let mut report = RebuildReport::default();
        let buckets = self.trees.buckets.iter().skip(self.first);
        for (bucket, read) in buckets.zip(self.buckets) {
            // The bucket was emptied since, so the keys of the snapshot are gone.
            if bucket.with_leaves(|leaves| leaves.epoch != read.epoch) {
                continue;
            }
            let mut whole = 0;
            bucket.with_leaves(|leaves| {
                for (at, error) in read.errors.iter().enumerate() {
                    whole ^= *error;
                    if let Some(leaf) = leaves.leaf(at).filter(|_| *error != 0) {
                        leaf.mix(*error);
                        report.corrected += usize::from(read.was_ready);
                    }
                }
            });
            self.trees.add_read(bucket, whole, read.keys);
            if !read.was_ready {
                self.trees.set_ready(bucket);
            }
            report.keys += bucket.keys();
        }
        report
    }
}
