//! A bucket: one of 4,096 equal ranges of tokens, with its own leaves of the Merkle trees. The
//! number of leaves follows the number of keys in the bucket.
//!
//! A *token* is the hash that places a key on the ring. A *sum* is the XOR of the hashes of some
//! keys, and to *mix* is to XOR a difference into it. A bucket has 2^`bits` leaves, and `floor` is
//! the least `bits` that the partitions need.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use dynamokv_ring::Token;

use crate::lock::RwLock;

/// The first 12 bits of a token name its bucket.
pub(crate) const BUCKET_BITS: u8 = 12;
pub(crate) const BUCKETS: usize = 1 << BUCKET_BITS;

/// A bucket has at most 4,096 leaves: 16 Mi in all, 256 MiB.
pub(crate) const LEAF_BITS_MAX: u8 = 12;

/// Desired number of keys in a leaf. Sending their hashes then costs as much as sending a further
/// level of the tree would.
const KEYS_PER_LEAF: u64 = 8;

/// The XOR of hashes, updated by many threads at once.
///
/// The two halves are updated one after the other. A reader in between gets a value that was never
/// valid, takes it for a difference, and finds none when it compares again.
#[derive(Default)]
pub(crate) struct Sum {
    high: AtomicU64,
    low: AtomicU64,
}

impl Sum {
    pub(crate) fn mix(&self, difference: u128) {
        self.high
            .fetch_xor((difference >> u64::BITS) as u64, Ordering::Relaxed);
        self.low.fetch_xor(difference as u64, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> u128 {
        let high = self.high.load(Ordering::Relaxed);
        u128::from(high) << u64::BITS | u128::from(self.low.load(Ordering::Relaxed))
    }

    fn clear(&self) {
        self.high.store(0, Ordering::Relaxed);
        self.low.store(0, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct Bucket {
    sum: Sum,
    keys: AtomicI64,
    leaves: RwLock<Leaves>,
}

pub(crate) struct Leaves {
    /// Whether they include everything on disk.
    pub(crate) ready: bool,
    /// Number of times the bucket was emptied. By it, a rebuild notices that its snapshot is
    /// outdated.
    pub(crate) epoch: u64,
    /// Number of bits, after those of the bucket, that name a leaf.
    bits: u8,
    sums: Box<[Sum]>,
}

impl Default for Leaves {
    fn default() -> Self {
        Self::new(0, 0)
    }
}

impl Leaves {
    fn new(bits: u8, epoch: u64) -> Self {
        Self {
            ready: false,
            epoch,
            bits,
            sums: (0..1_usize << bits).map(|_| Sum::default()).collect(),
        }
    }

    pub(crate) fn bits(&self) -> u8 {
        self.bits
    }

    pub(crate) fn leaf(&self, at: usize) -> Option<&Sum> {
        self.sums.get(at)
    }

    pub(crate) fn sums(&self) -> &[Sum] {
        &self.sums
    }
}

impl Bucket {
    /// Updates the hashes and the number of keys. Returns whether this very change made the number
    /// of leaves unfit.
    pub(crate) fn change(&self, token: Token, difference: u128, keys: i64) -> bool {
        let leaves = self.leaves.read();
        if let Some(leaf) = leaves.leaf(leaf_of(token, leaves.bits)) {
            leaf.mix(difference);
        }
        self.sum.mix(difference);
        if keys == 0 {
            return false;
        }
        let before = self.keys.fetch_add(keys, Ordering::Relaxed);
        // The `floor` is not known here. Assuming 0 may ask for a needless resize, but misses none.
        !is_unfit(leaves.bits, before, 0) && is_unfit(leaves.bits, before + keys, 0)
    }

    pub(crate) fn sum(&self) -> u128 {
        self.sum.read()
    }

    pub(crate) fn mix_sum(&self, difference: u128, keys: i64) {
        self.sum.mix(difference);
        self.keys.fetch_add(keys, Ordering::Relaxed);
    }

    pub(crate) fn keys(&self) -> u64 {
        count(self.keys.load(Ordering::Relaxed))
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.leaves.read().ready
    }

    pub(crate) fn with_leaves<R>(&self, look: impl FnOnce(&Leaves) -> R) -> R {
        look(&self.leaves.read())
    }

    /// Returns whether there are far too many or too few leaves for the keys.
    pub(crate) fn needs_resize(&self, floor: u8) -> bool {
        let leaves = self.leaves.read();
        is_unfit(leaves.bits, self.keys.load(Ordering::Relaxed), floor)
    }

    /// Empties the bucket; no key may change during this call. Returns whether it was ready.
    pub(crate) fn clear(&self, bits: u8, ready: bool) -> bool {
        let mut leaves = self.leaves.write();
        let was_ready = leaves.ready;
        *leaves = Leaves {
            ready,
            ..Leaves::new(bits, leaves.epoch + 1)
        };
        self.sum.clear();
        self.keys.store(0, Ordering::Relaxed);
        was_ready
    }

    /// Marks the bucket as ready. Returns whether it was ready before.
    pub(crate) fn set_ready(&self) -> bool {
        core::mem::replace(&mut self.leaves.write().ready, true)
    }
}

/// Returns a count of keys as an unsigned number. While a rebuild runs, the count can be below 0.
fn count(keys: i64) -> u64 {
    u64::try_from(keys).unwrap_or(0)
}

/// Returns whether 2^`bits` leaves are far too many or too few for so many keys.
fn is_unfit(bits: u8, keys: i64, floor: u8) -> bool {
    let wanted = leaf_bits_for(count(keys), floor);
    // The margins keep a bucket near a boundary from being rebuilt again and again.
    bits < floor || wanted > bits + 1 || wanted + 3 < bits
}

pub(crate) fn bucket_of(token: Token) -> usize {
    (token.0 >> (u64::BITS - u32::from(BUCKET_BITS))) as usize
}

/// Returns the leaf of a token within its bucket.
pub(crate) fn leaf_of(token: Token, bits: u8) -> usize {
    let within = token.0 << BUCKET_BITS;
    within.checked_shr(u64::BITS - u32::from(bits)).unwrap_or(0) as usize
}

/// Returns the number of leaf bits for a bucket with so many keys, at least `floor`.
pub(crate) fn leaf_bits_for(keys: u64, floor: u8) -> u8 {
    let leaves = keys.div_ceil(KEYS_PER_LEAF).max(1).next_power_of_two();
    (leaves.trailing_zeros() as u8)
        .max(floor)
        .min(LEAF_BITS_MAX)
}
