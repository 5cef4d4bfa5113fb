//! Sorted table of all known nodes. One pass over it gives the digests, hashes and heartbeats for a
//! message.
//!
//! The *view* is the states of all nodes as far as this node knows them. Peers compare views by
//! *buckets*, which are equal ranges of hashed node ids, and send details only for those that
//! differ. A *key* here is such a hashed id, and a *span* is a range of keys.

use std::ops::Range;

use dynamokv_ring::NodeId;

use crate::detector::PeerLiveness;
use crate::message::KeySpan;

/// The nodes of the view, including this one and without those that left. They are sorted by
/// [`key_of`] their ids, so that each bucket is a slice of the table.
#[derive(Debug, Default)]
pub(crate) struct NodeTable {
    rows: Vec<Row>,
}

/// One node: how much of its state is known, and its liveness.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    key: u64,
    pub(crate) id: NodeId,
    generation: u64,
    version: u64,
    /// What the node adds to the hashes of its bucket.
    sums: BucketHashes,
    pub(crate) liveness: PeerLiveness,
}

/// The hashes by which two views are compared, for one bucket. Equal sets have equal hashes,
/// whatever their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BucketHashes {
    /// Hash of ids, generations, versions, and of the nodes that left.
    pub(crate) view: u64,
    /// Hash of ids and generations. If it is equal on both sides, heartbeats can be sent without
    /// ids.
    pub(crate) nodes: u64,
}

impl Row {
    pub(crate) fn new(id: NodeId, generation: u64, version: u64, liveness: PeerLiveness) -> Self {
        let mut row = Row {
            key: key_of(id),
            id,
            generation,
            version,
            sums: BucketHashes::default(),
            liveness,
        };
        row.set_known(generation, version);
        row
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Sets how much of the state is known. Returns whether that changed.
    pub(crate) fn set_known(&mut self, generation: u64, version: u64) -> bool {
        let news = (self.generation, self.version) != (generation, version);
        self.generation = generation;
        self.version = version;
        // The fields are hashed in a chain, so that swapped values give another hash.
        let nodes = mix(mix(self.key).wrapping_add(generation));
        let view = mix(mix(nodes).wrapping_add(version));
        self.sums = BucketHashes { view, nodes };
        news
    }
}

impl NodeTable {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn rows(&self) -> &[Row] {
        &self.rows
    }

    pub(crate) fn liveness_mut(&mut self) -> impl Iterator<Item = (NodeId, &mut PeerLiveness)> {
        self.rows.iter_mut().map(|row| (row.id, &mut row.liveness))
    }

    /// Returns the row of a node. O(log nodes).
    pub(crate) fn get(&self, id: NodeId) -> Option<&Row> {
        let index = self.find(id).ok()?;
        self.rows.get(index)
    }

    /// Returns the row of a node, for changing. O(log nodes).
    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut Row> {
        let index = self.find(id).ok()?;
        self.rows.get_mut(index)
    }

    /// Adds or replaces a row. O(nodes).
    pub(crate) fn put(&mut self, row: Row) {
        match self.find(row.id) {
            Ok(index) => {
                if let Some(known) = self.rows.get_mut(index) {
                    *known = row;
                }
            }
            Err(index) => self.rows.insert(index, row),
        }
    }

    /// Removes the row of a node, if it has one. O(nodes).
    pub(crate) fn remove(&mut self, id: NodeId) {
        if let Ok(index) = self.find(id) {
            self.rows.remove(index);
        }
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.rows.shrink_to_fit();
    }

    /// Returns the positions of the rows in a span. O(log nodes).
    pub(crate) fn range(&self, span: KeySpan) -> Range<usize> {
        let start = self.rows.partition_point(|row| row.key < span.first);
        let end = self.rows.partition_point(|row| row.key <= span.last);
        start..end.max(start)
    }

    /// Returns the rows at positions from [`range`](Self::range).
    pub(crate) fn slice(&self, range: Range<usize>) -> &[Row] {
        self.rows.get(range).unwrap_or_default()
    }

    pub(crate) fn slice_mut(&mut self, range: Range<usize>) -> &mut [Row] {
        self.rows.get_mut(range).unwrap_or_default()
    }

    /// Returns the hashes of all buckets; `left` are the nodes that left. O(nodes).
    pub(crate) fn bucket_hashes(
        &self,
        buckets: Buckets,
        left: impl Iterator<Item = NodeId>,
    ) -> Vec<BucketHashes> {
        let mut sums = vec![BucketHashes::default(); buckets.count()];
        for row in &self.rows {
            if let Some(sum) = sums.get_mut(buckets.of_key(row.key)) {
                sum.nodes ^= row.sums.nodes;
                sum.view ^= row.sums.view;
            }
        }
        for id in left {
            let key = key_of(id);
            if let Some(sum) = sums.get_mut(buckets.of_key(key)) {
                sum.view ^= mix(key ^ LEFT);
            }
        }
        sums
    }

    fn find(&self, id: NodeId) -> Result<usize, usize> {
        let key = key_of(id);
        self.rows.binary_search_by_key(&key, |row| row.key)
    }
}

/// A division of all keys into equal buckets. Their number is a power of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Buckets {
    bits: u32,
}

impl Buckets {
    /// A single bucket with all keys.
    pub(crate) const ONE: Buckets = Buckets { bits: 0 };

    /// Returns a division for this many nodes, with about 32 in each bucket.
    pub(crate) fn for_nodes(nodes: usize) -> Self {
        let count = (nodes / NODES_A_BUCKET).next_power_of_two();
        Buckets {
            bits: count.trailing_zeros().min(BITS_MAX),
        }
    }

    /// Returns the division with this many buckets, or `None` if the number is not a power of two
    /// or too great.
    pub(crate) fn of_count(count: usize) -> Option<Self> {
        let bits = count.trailing_zeros();
        (count.is_power_of_two() && bits <= BITS_MAX).then_some(Buckets { bits })
    }

    pub(crate) fn count(self) -> usize {
        1 << self.bits
    }

    /// Returns the bucket of a key, which is the number in its highest bits.
    pub(crate) fn of_key(self, key: u64) -> usize {
        // With a single bucket, the shift is by 64 bits and overflows.
        key.checked_shr(64 - self.bits).unwrap_or(0) as usize
    }

    /// Returns the range of the keys in a bucket.
    pub(crate) fn span(self, bucket: usize) -> KeySpan {
        let first = (bucket as u64).checked_shl(64 - self.bits).unwrap_or(0);
        KeySpan {
            first,
            last: first | u64::MAX.checked_shr(self.bits).unwrap_or(0),
        }
    }
}

/// Returns the position of an id in the order of the table: a bijective hash, which spreads any ids
/// evenly.
pub(crate) fn key_of(id: NodeId) -> u64 {
    mix(id.0)
}

/// The finalizer of splitmix64 (Steele et al. 2014).
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    value ^ (value >> 31)
}

const NODES_A_BUCKET: usize = 32;
/// At most 1,024 buckets, which take 8 KiB of hashes.
const BITS_MAX: u32 = 10;
/// Salt for the hash of a node that has left: "left" in ASCII.
const LEFT: u64 = 0x6C65_6674;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::timestamp::Timestamp;

    #[test]
    fn hashes_of_pairs_of_small_states_do_not_collide() {
        let liveness = PeerLiveness::new(Timestamp::after(std::time::Duration::ZERO), 0, None);
        let states = (0..8u64).flat_map(|id| {
            let row = move |fields: u64| Row::new(NodeId(id), fields % 8, fields / 8, liveness);
            (0..64).map(row)
        });
        let sums: Vec<BucketHashes> = states.map(|row| row.sums).collect();
        let left = (0..8u64).map(|id| mix(key_of(NodeId(id)) ^ LEFT));
        let singles: Vec<u64> = sums.iter().map(|sums| sums.view).chain(left).collect();
        let mut pairs = BTreeSet::new();
        for (index, one) in singles.iter().enumerate() {
            for other in &singles[..index] {
                assert!(pairs.insert(one ^ other), "two pairs have the same hash");
            }
        }
    }

    #[test]
    fn buckets_cover_all_keys_once_and_in_order() {
        for bits in 0..=BITS_MAX {
            let buckets = Buckets { bits };
            let mut next = 0u64;
            for bucket in 0..buckets.count() {
                let span = buckets.span(bucket);
                assert_eq!(span.first, next);
                assert_eq!(buckets.of_key(span.first), bucket);
                assert_eq!(buckets.of_key(span.last), bucket);
                next = span.last.wrapping_add(1);
            }
            assert_eq!(next, 0, "the last bucket ends with the last key");
        }
        assert_eq!(Buckets::of_count(3), None);
        assert_eq!(Buckets::of_count(0), None);
        assert_eq!(Buckets::of_count(1 << 20), None);
    }
}
