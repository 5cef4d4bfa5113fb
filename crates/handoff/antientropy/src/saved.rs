//! Encodes the Merkle trees for the disk at a clean stop, so that the next start need not read all
//! keys to rebuild them. A *bucket* is one of 4,096 equal ranges of tokens, with its own leaves.
//!
//! ```text
//! a part: 16 buckets, each [leaf bits, 1 byte][keys, 8 bytes LE][hashes, 16 bytes LE each]
//! ```

use crate::bucket::{BUCKETS, LEAF_BITS_MAX};
use crate::{Error, HashTrees, Result};
use alloc::vec::Vec;

/// Number of parts in which the trees are saved, so that no part is large.
pub const SAVED_PARTS: usize = BUCKETS / BUCKETS_PER_PART;

const BUCKETS_PER_PART: usize = 16;

impl HashTrees {
    /// Returns one of [`SAVED_PARTS`] parts as bytes, or `None` while it is not built. No key may
    /// change during this call. O(leaves).
    #[must_use]
    pub fn save(&self, part: usize) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        for bucket in self.part(part) {
            let keys = bucket.keys();
            bucket
                .with_leaves(|leaves| {
                    out.push(leaves.bits());
                    out.extend(keys.to_le_bytes());
                    for sum in leaves.sums() {
                        out.extend(sum.read().to_le_bytes());
                    }
                    leaves.ready
                })
                .then_some(())?;
        }
        Some(out)
    }

    /// Loads a part that was saved when the store had exactly its present state. The part is ready
    /// then. No key may change during this call.
    ///
    /// # Errors
    /// [`Error::BadSaved`]: buckets that could not be read stay unready.
    pub fn load(&self, part: usize, mut saved: &[u8]) -> Result<()> {
        let bad = |reason| Error::BadSaved { reason };
        for bucket in self.part(part) {
            let ([bits], rest) = saved
                .split_first_chunk()
                .ok_or_else(|| bad("unexpected end"))?;
            let (keys, rest) = rest
                .split_first_chunk()
                .ok_or_else(|| bad("unexpected end"))?;
            if *bits > LEAF_BITS_MAX {
                return Err(bad("too many leaves in a bucket"));
            }
            let (sums, rest) = rest
                .split_at_checked(size_of::<u128>() << bits)
                .ok_or_else(|| bad("unexpected end"))?;

            self.clear_bucket(bucket, *bits, false);
            // The hash of the bucket is not saved, since it is the XOR of its leaves.
            let mut whole = 0;
            bucket.with_leaves(|leaves| {
                let (sums, _) = sums.as_chunks();
                for (leaf, sum) in leaves.sums().iter().zip(sums) {
                    let sum = u128::from_le_bytes(*sum);
                    leaf.mix(sum);
                    whole ^= sum;
                }
            });

            let keys = i64::try_from(u64::from_le_bytes(*keys))
                .map_err(|_| bad("too many keys in a bucket"))?;
            self.add_read(bucket, whole, keys);
            self.set_ready(bucket);
            saved = rest;
        }

        if saved.is_empty() {
            Ok(())
        } else {
            Err(bad("extra bytes after the last bucket"))
        }
    }

    fn part(&self, part: usize) -> &[crate::bucket::Bucket] {
        let first = part.saturating_mul(BUCKETS_PER_PART);
        let buckets = self.buckets.get(first..).unwrap_or_default();
        buckets.get(..BUCKETS_PER_PART).unwrap_or_default()
    }
}
