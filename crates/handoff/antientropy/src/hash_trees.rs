//! The Merkle trees of a node, by which two replicas find the keys in which they differ.
//!
//! A *token* is the hash that places a key on the ring. The tokens are divided into 4,096 equal
//! *buckets*, each with its own leaves. A *sum* is the XOR of the hashes of some keys.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};

use dynamokv_ring::{Token, TokenRange};

use crate::Prefix;
use crate::bucket::{BUCKET_BITS, BUCKETS, Bucket, bucket_of, leaf_bits_for};
use crate::lock::Mutex;

/// Merkle trees over everything a node stores: one for each range of tokens that a [`Prefix`]
/// names, such as a partition.
///
/// A leaf is the XOR of the hashes of the keys with its tokens. The hash of a subtree is the XOR of
/// its leaves. So trees of different depths can be compared, and an empty range has the hash 0.
/// These are Merkle trees as in Dynamo, but with XOR instead of a hash of hashes: a change costs
/// O(1), and the order of changes does not matter.
///
/// **Cost.** A change is a few atomic operations. It takes only the shared lock of its bucket,
/// which [`begin_rebuild`](Self::begin_rebuild) alone takes exclusively. **Memory**: 320 KiB, and
/// 16 bytes a leaf, which is 1 to 4 bytes a key.
pub struct HashTrees {
    pub(crate) buckets: Box<[Bucket]>,
    /// Number of buckets without valid hashes.
    unready: AtomicUsize,
    /// Buckets whose hashes may be wrong.
    suspects: Mutex<BTreeSet<usize>>,
    /// Whether a bucket may have too many or too few leaves. Set after the change that made it so,
    /// and cleared before a search, so that no such bucket is missed.
    ///
    /// It is changed by read-modify-write operations only: a search then sees the changes of all
    /// threads that have set it, not only of the last one.
    resize_needed: AtomicBool,
    /// Where the next search for such a bucket begins.
    resize_from: AtomicUsize,
    /// Every bucket has at least 2^`floor` leaves, so that no leaf spans two partitions.
    floor: AtomicU8,
    /// Held by a [`Rebuild`](crate::Rebuild): only one runs at a time.
    pub(crate) rebuilding: Mutex<()>,
}

/// What is known about the hash of a subtree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubtreeHash {
    /// The XOR of the hashes of all keys in the subtree.
    Sum(u128),
    /// The subtree is smaller than a leaf.
    TooFine,
    /// The subtree is not built yet.
    NotReady,
}

impl HashTrees {
    /// Creates the trees of an empty store if `ready`, or else of a store that is still to be read.
    #[must_use]
    pub fn new(ready: bool) -> Self {
        let trees = Self {
            buckets: (0..BUCKETS).map(|_| Bucket::default()).collect(),
            unready: AtomicUsize::new(BUCKETS),
            suspects: Mutex::default(),
            resize_needed: AtomicBool::new(false),
            resize_from: AtomicUsize::new(0),
            floor: AtomicU8::new(0),
            rebuilding: Mutex::default(),
        };
        if ready {
            trees
                .buckets
                .iter()
                .for_each(|bucket| trees.set_ready(bucket));
        }
        trees
    }

    /// Marks the hashes of a bucket as valid.
    pub(crate) fn set_ready(&self, bucket: &Bucket) {
        if !bucket.set_ready() {
            self.unready.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Adds what was read from disk to the hash and the number of keys of a bucket.
    pub(crate) fn add_read(&self, bucket: &Bucket, difference: u128, keys: i64) {
        bucket.mix_sum(difference, keys);
        if bucket.needs_resize(self.floor.load(Ordering::Relaxed)) {
            self.request_resize();
        }
    }

    /// Empties a bucket and gives it 2^`bits` leaves.
    pub(crate) fn clear_bucket(&self, bucket: &Bucket, bits: u8, ready: bool) {
        match (bucket.clear(bits, ready), ready) {
            (true, false) => self.unready.fetch_add(1, Ordering::Relaxed),
            (false, true) => self.unready.fetch_sub(1, Ordering::Relaxed),
            _ => return,
        };
    }

    fn request_resize(&self) {
        self.resize_needed.fetch_or(true, Ordering::AcqRel);
    }

    /// Records that a key with this token has changed from the state with the hash `old` to the one
    /// with the hash `new`; `None` is no state. O(1), from any number of threads.
    ///
    /// The changes of one key must arrive in their order, and each as soon as its state is visible:
    /// see [`begin_rebuild`](Self::begin_rebuild).
    pub fn change(&self, token: Token, old: Option<u128>, new: Option<u128>) {
        let difference = old.unwrap_or(0) ^ new.unwrap_or(0);
        let keys = i64::from(new.is_some()) - i64::from(old.is_some());
        if let Some(bucket) = self.buckets.get(bucket_of(token))
            && bucket.change(token, difference, keys)
        {
            self.request_resize();
        }
    }

    /// Records that everything in `range` was deleted at once. No key may change during this call.
    /// A bucket that lies only partly in the range must be rebuilt. O(buckets).
    pub fn clear(&self, range: TokenRange) {
        let floor = self.floor.load(Ordering::Relaxed);
        for (at, bucket) in self.buckets_in(range) {
            let whole = prefix_of(at).range();
            let all = range.contains(whole.first) && range.contains(whole.last);
            // An unready bucket stays unready: a rebuild may have read only a part of it.
            let ready = all && bucket.is_ready();
            self.clear_bucket(bucket, floor, ready);
        }
        // The floor may have risen since it was read.
        self.request_resize();
    }

    /// Returns the hash of the subtree `prefix`. O(buckets) for a prefix above them, O(leaves of a
    /// bucket) below.
    #[must_use]
    pub fn hash_of(&self, prefix: Prefix) -> SubtreeHash {
        if prefix.length() <= BUCKET_BITS {
            return self.hash_of_buckets(prefix.range());
        }
        let Some(bucket) = self.buckets.get(bucket_of(prefix.first())) else {
            return SubtreeHash::NotReady;
        };
        bucket.with_leaves(|leaves| {
            if !leaves.ready {
                return SubtreeHash::NotReady;
            }
            let Some(below) = (BUCKET_BITS + leaves.bits()).checked_sub(prefix.length()) else {
                return SubtreeHash::TooFine;
            };
            let first = crate::bucket::leaf_of(prefix.first(), leaves.bits());
            let within = leaves.sums().get(first..first + (1 << below));
            within.map_or(SubtreeHash::NotReady, |within| {
                SubtreeHash::Sum(within.iter().fold(0, |sum, leaf| sum ^ leaf.read()))
            })
        })
    }

    fn hash_of_buckets(&self, range: TokenRange) -> SubtreeHash {
        let mut sum = 0;
        for (_, bucket) in self.buckets_in(range) {
            if !bucket.is_ready() {
                return SubtreeHash::NotReady;
            }
            sum ^= bucket.sum();
        }
        SubtreeHash::Sum(sum)
    }

    /// Returns the number of keys in the subtree `prefix`: exact for a prefix above the buckets,
    /// estimated from the bucket below.
    #[must_use]
    pub fn keys(&self, prefix: Prefix) -> u64 {
        let below = u32::from(prefix.length().saturating_sub(BUCKET_BITS));
        let keys = self.buckets_in(prefix.range());
        keys.map(|(_, bucket)| bucket.keys()).sum::<u64>() >> below
    }

    /// Returns the length of the longest prefixes at this token that have a hash: those of the
    /// leaves.
    #[must_use]
    pub fn finest(&self, at: Token) -> u8 {
        let bucket = self.buckets.get(bucket_of(at));
        BUCKET_BITS + bucket.map_or(0, |bucket| bucket.with_leaves(|leaves| leaves.bits()))
    }

    /// Returns whether all buckets are built. O(1).
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.unready.load(Ordering::Relaxed) == 0
    }

    /// Returns how many buckets are built, and how many there are. O(1).
    #[must_use]
    pub fn ready_share(&self) -> (usize, usize) {
        let buckets = self.buckets.len();
        let unready = self.unready.load(Ordering::Relaxed);
        (buckets.saturating_sub(unready), buckets)
    }

    /// Returns the number of leaves, and the memory of the trees in bytes.
    #[must_use]
    pub fn leaves(&self) -> (usize, usize) {
        let leaves = |bucket: &Bucket| bucket.with_leaves(|leaves| leaves.sums().len());
        let leaves: usize = self.buckets.iter().map(leaves).sum();
        let buckets = self.buckets.len() * size_of::<Bucket>();
        (leaves, buckets + leaves * size_of::<crate::bucket::Sum>())
    }

    /// Makes prefixes of up to `bits` bits, such as partitions, comparable: buckets with larger
    /// leaves must be rebuilt.
    pub fn ensure_depth(&self, bits: u8) {
        let floor = bits
            .saturating_sub(BUCKET_BITS)
            .min(crate::bucket::LEAF_BITS_MAX);
        if self.floor.fetch_max(floor, Ordering::Relaxed) < floor {
            self.request_resize();
        }
    }

    /// Marks the buckets of this range for a rebuild, since their hashes may be wrong.
    pub fn mark_suspect(&self, range: TokenRange) {
        let buckets = bucket_of(range.first)..=bucket_of(range.last);
        self.suspects.lock().extend(buckets);
    }

    /// Returns the buckets to rebuild next: up to `max` adjacent ones that are not built yet, or
    /// else one that is suspect, or else up to `max` adjacent ones with too many or too few leaves.
    /// O(1) if nothing has changed since the last search found none, O(buckets) otherwise.
    #[must_use]
    pub fn next_to_rebuild(&self, max: usize) -> Option<Range<usize>> {
        self.next_to_rebuild_except(max, &BTreeSet::new())
    }

    /// Does the same as [`next_to_rebuild`](Self::next_to_rebuild), but skips the buckets in
    /// `except`, which cannot be rebuilt for now.
    #[must_use]
    pub fn next_to_rebuild_except(
        &self,
        max: usize,
        except: &BTreeSet<usize>,
    ) -> Option<Range<usize>> {
        let unready = |at: &usize| {
            let bucket = self.buckets.get(*at);
            bucket.is_some_and(|bucket| !bucket.is_ready()) && !except.contains(at)
        };
        if !self.is_ready()
            && let Some(first) = (0..self.buckets.len()).find(unready)
        {
            return Some(self.adjacent(first, max, unready));
        }
        let mut suspects = self.suspects.lock();
        let suspect = suspects.iter().find(|at| !except.contains(at)).copied();
        if let Some(at) = suspect {
            suspects.remove(&at);
            return Some(at..at + 1);
        }
        drop(suspects);
        self.next_to_resize(max, except)
    }

    /// Each search begins where the last one ended: while many keys arrive, there is always a
    /// bucket to resize, and every bucket must get its turn.
    fn next_to_resize(&self, max: usize, except: &BTreeSet<usize>) -> Option<Range<usize>> {
        if !self.resize_needed.swap(false, Ordering::AcqRel) {
            return None;
        }
        let floor = self.floor.load(Ordering::Relaxed);
        let needs_resize = |at: &usize| {
            let bucket = self.buckets.get(*at);
            bucket.is_some_and(|bucket| bucket.needs_resize(floor))
        };
        let count = self.buckets.len();
        let start = self.resize_from.load(Ordering::Relaxed).min(count);
        let mut remaining = (start..count).chain(0..start).filter(needs_resize);
        let mut any = false;
        let first = remaining.find(|at| {
            any = true;
            !except.contains(at)
        });
        if any {
            // There may be more, and those in `except` are still to be done.
            self.request_resize();
        }
        let found = first
            .map(|first| self.adjacent(first, max, |at| needs_resize(at) && !except.contains(at)));
        let next = found.as_ref().map_or(0, |found| found.end);
        self.resize_from.store(next, Ordering::Relaxed);
        found
    }

    /// Returns `first` and the buckets after it for which `alike` holds, at most `max`.
    fn adjacent(&self, first: usize, max: usize, alike: impl Fn(&usize) -> bool) -> Range<usize> {
        let last = (first..self.buckets.len())
            .take(max.max(1))
            .take_while(alike)
            .last();
        first..last.map_or(first + 1, |last| last + 1)
    }

    /// Returns the tokens of some buckets.
    #[must_use]
    pub fn range_of(&self, buckets: &Range<usize>) -> TokenRange {
        let last = buckets.end.saturating_sub(1).min(BUCKETS - 1);
        TokenRange {
            first: prefix_of(buckets.start.min(BUCKETS - 1)).first(),
            last: prefix_of(last).range().last,
        }
    }

    /// Returns the number of buckets. Their names are `0..buckets()`.
    #[must_use]
    pub fn buckets(&self) -> usize {
        self.buckets.len()
    }

    pub(crate) fn leaf_bits_for(&self, keys: u64) -> u8 {
        leaf_bits_for(keys, self.floor.load(Ordering::Relaxed))
    }

    fn buckets_in(&self, range: TokenRange) -> impl Iterator<Item = (usize, &Bucket)> {
        let first = bucket_of(range.first);
        let last = bucket_of(range.last);
        let buckets = self.buckets.get(first..=last).unwrap_or_default();
        (first..).zip(buckets)
    }
}

fn prefix_of(bucket: usize) -> Prefix {
    let first = (bucket as u64) << (u64::BITS - u32::from(BUCKET_BITS));
    Prefix::of(Token(first), BUCKET_BITS)
}

impl core::fmt::Debug for HashTrees {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let (ready, buckets) = self.ready_share();
        f.debug_struct("HashTrees")
            .field("ready", &format_args!("{ready} of {buckets}"))
            .field("leaves", &self.leaves().0)
            .finish_non_exhaustive()
    }
}
