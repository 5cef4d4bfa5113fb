//! A copy-on-write B+ tree, in which the engines keep keys in memory. Its clones are their
//! snapshots.
//!
//! The map counts its own memory: each function that changes a node gets that count as `bytes`, and
//! keeps it true. `snug` has the operations on vectors that leave little spare capacity.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::packed_keys::{PackedKeys, shared_bytes};
use super::{KeyRange, holds_nothing, snug};

/// An ordered map with O(1) snapshots: a clone shares all nodes, and a write copies those on its path
/// that are still shared.
#[derive(Clone)]
pub(super) struct CowMap<V> {
    root: Arc<Node<V>>,
    /// The bytes that all nodes take on the heap.
    bytes: usize,
}

/// A leaf has a value for each key. A branch has one child more than keys: each key is greater than
/// the entries of the child before it, and not greater than those of the child after it.
///
/// All nodes but the root have at least two entries.
#[derive(Clone)]
struct Node<V> {
    keys: PackedKeys,
    values: Vec<V>,
    children: Vec<Arc<Node<V>>>,
}

type Entries<'a, V> = Box<dyn DoubleEndedIterator<Item = (Bytes, &'a V)> + 'a>;

/// A node is split at this size. It is small because nearly every write to a large map copies a leaf
/// while a scan holds a snapshot.
const ENTRIES_MAX: usize = 64;

/// A node with long keys is split earlier, because an insert moves the keys behind it.
const PACKED_BYTES_MAX: usize = 16 << 10;

impl<V> Default for CowMap<V> {
    fn default() -> Self {
        let root = Node {
            keys: PackedKeys::default(),
            values: Vec::new(),
            children: Vec::new(),
        };
        Self {
            bytes: root.heap_bytes(),
            root: Arc::new(root),
        }
    }
}

impl<V: Clone> CowMap<V> {
    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = self.root.as_ref();
        while !node.is_leaf() {
            node = &node.children[node.keys.count_through(key)];
        }
        node.values.get(node.keys.search(key).ok()?)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.root.len() == 0
    }

    /// Heap of the map, without what its values point to and what only snapshots still hold. O(1).
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the previous value.
    pub(super) fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
        let old = own(&mut self.root, &mut self.bytes).insert(key, value, &mut self.bytes);
        if self.root.is_full() {
            let Self { root, bytes } = std::mem::take(self);
            self.bytes += bytes;
            edit(&mut self.root, &mut self.bytes, |above, bytes| {
                above.children.push(root);
                above.split_child(0, bytes);
            });
        }
        old
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<V> {
        // Editing copies shared nodes, which would be wasted if the key is absent.
        self.get(key)?;
        let old = edit(&mut self.root, &mut self.bytes, |root, bytes| {
            root.remove(key, bytes)
        });
        // A root with one child is replaced by that child.
        if let [only] = self.root.children.as_slice() {
            self.bytes -= self.root.heap_bytes();
            self.root = Arc::clone(only);
        }
        old
    }

    pub(super) fn remove_range(&mut self, start: &[u8], end: &[u8]) -> Vec<(Bytes, V)> {
        let range = (Bound::Included(start), Bound::Excluded(end));
        let doomed: Vec<Bytes> = self.range(range).map(|(key, _)| key).collect();
        let removed = doomed.into_iter().filter_map(|key| {
            let value = self.remove(&key)?;
            Some((key, value))
        });
        removed.collect()
    }

    pub(super) fn range<'a>(&'a self, range: KeyRange<'_>) -> Entries<'a, V> {
        if holds_nothing(range) {
            return Box::new(std::iter::empty());
        }
        let owned = |bound: Bound<&[u8]>| bound.map(Bytes::copy_from_slice);
        self.root.range(owned(range.0), owned(range.1))
    }
}

/// Returns the node, or its copy if it is shared, and keeps `bytes` true.
fn own<'a, V: Clone>(node: &'a mut Arc<Node<V>>, bytes: &mut usize) -> &'a mut Node<V> {
    // The copy of a shared node has no spare capacity, so its size must be counted anew.
    if Arc::strong_count(node) > 1 {
        *bytes -= node.heap_bytes();
        *bytes += Arc::make_mut(node).heap_bytes();
    }
    Arc::make_mut(node)
}

/// Changes a node, or its copy if it is shared, and keeps `bytes` true.
fn edit<V: Clone, T>(
    node: &mut Arc<Node<V>>,
    bytes: &mut usize,
    change: impl FnOnce(&mut Node<V>, &mut usize) -> T,
) -> T {
    own(node, bytes).resize(bytes, change)
}

impl<V> Node<V> {
    fn is_leaf(&self) -> bool {
        self.children.is_empty()
    }

    fn len(&self) -> usize {
        self.values.len() + self.children.len()
    }

    fn is_full(&self) -> bool {
        self.len() >= ENTRIES_MAX || self.len() >= 4 && self.keys.packed_bytes() > PACKED_BYTES_MAX
    }

    fn is_sparse(&self) -> bool {
        let is_short = self.keys.packed_bytes() < PACKED_BYTES_MAX / 4;
        self.len() < 2 || self.len() < ENTRIES_MAX / 4 && is_short
    }

    /// Makes a change that may change the size of this node, and keeps `bytes` true.
    fn resize<T>(
        &mut self,
        bytes: &mut usize,
        change: impl FnOnce(&mut Self, &mut usize) -> T,
    ) -> T {
        *bytes -= self.heap_bytes();
        let output = change(self, bytes);
        *bytes += self.heap_bytes();
        output
    }

    /// Returns the bytes that this node takes on the heap, without its children.
    fn heap_bytes(&self) -> usize {
        // An `Arc` allocates its two reference counts together with the node.
        let with_counts = snug::allocated(size_of::<(usize, usize, Self)>());
        let entries = snug::heap_bytes(&self.values) + snug::heap_bytes(&self.children);
        with_counts + self.keys.heap_bytes() + entries
    }
}

impl<V: Clone> Node<V> {
    /// Returns the previous value. Only the nodes that grow are measured again, so that an
    /// overwrite measures none.
    fn insert(&mut self, key: &[u8], value: V, bytes: &mut usize) -> Option<V> {
        if self.is_leaf() {
            return match self.keys.search(key) {
                Ok(at) => Some(std::mem::replace(&mut self.values[at], value)),
                Err(at) => self.resize(bytes, |leaf, _| {
                    leaf.keys.insert(at, key);
                    snug::insert(&mut leaf.values, at, value);
                    None
                }),
            };
        }
        let at = self.keys.count_through(key);
        let old = own(&mut self.children[at], bytes).insert(key, value, bytes);
        if self.children[at].is_full() {
            self.resize(bytes, |branch, bytes| branch.split_child(at, bytes));
        }
        old
    }

    fn remove(&mut self, key: &[u8], bytes: &mut usize) -> Option<V> {
        if self.is_leaf() {
            let at = self.keys.search(key).ok()?;
            self.keys.remove(at);
            return Some(snug::remove(&mut self.values, at));
        }
        let at = self.keys.count_through(key);
        let old = edit(&mut self.children[at], bytes, |child, bytes| {
            child.remove(key, bytes)
        });
        if self.children[at].is_sparse() {
            self.merge_children(at.saturating_sub(1), bytes);
        }
        old
    }

    fn split_child(&mut self, at: usize, bytes: &mut usize) {
        let (between, upper) = edit(&mut self.children[at], bytes, |child, _| child.split());
        *bytes += upper.heap_bytes();
        self.keys.insert(at, &between);
        snug::insert(&mut self.children, at + 1, Arc::new(upper));
    }

    /// Returns the upper half and a key between the halves. Neither half keeps spare capacity, so
    /// the order of the inserts does not matter for the memory.
    fn split(&mut self) -> (Vec<u8>, Self) {
        let half = self.len() / 2;
        let keys = self.keys.all();
        let mut values = Vec::new();
        let mut children = Vec::new();
        let (between, lower) = if self.is_leaf() {
            values = snug::split_off(&mut self.values, half);
            // The shortest prefix that separates the halves is enough, and keeps branches small.
            let mut shortest = keys[half].concat();
            shortest.truncate(shared_bytes(keys[half - 1], keys[half]) + 1);
            (shortest, &keys[..half])
        } else {
            children = snug::split_off(&mut self.children, half);
            (keys[half - 1].concat(), &keys[..half - 1])
        };
        let upper = Self {
            keys: PackedKeys::new(&keys[half..]),
            values,
            children,
        };
        self.keys = PackedKeys::new(lower);
        (between, upper)
    }

    /// Merges the child with the next one, and splits them evenly if that is too much for one.
    fn merge_children(&mut self, at: usize, bytes: &mut usize) {
        let between = self.keys.key(at);
        let upper = snug::remove(&mut self.children, at + 1);
        self.keys.remove(at);
        *bytes -= upper.heap_bytes();
        let upper = Arc::unwrap_or_clone(upper);
        edit(&mut self.children[at], bytes, |lower, _| {
            let mut keys = lower.keys.all();
            if !lower.is_leaf() {
                keys.push([&between, &[]]);
            }
            keys.extend(upper.keys.all());
            lower.keys = PackedKeys::new(&keys);
            snug::append(&mut lower.values, upper.values);
            snug::append(&mut lower.children, upper.children);
        });
        if self.children[at].is_full() {
            self.split_child(at, bytes);
        }
    }

    /// `start` must not be greater than `end`.
    fn range(&self, start: Bound<Bytes>, end: Bound<Bytes>) -> Entries<'_, V> {
        let from = match &start {
            Bound::Included(start) if self.is_leaf() => self.keys.count_below(start),
            Bound::Included(start) | Bound::Excluded(start) => self.keys.count_through(start),
            Bound::Unbounded => 0,
        };
        let to = match &end {
            Bound::Included(end) => self.keys.count_through(end),
            Bound::Excluded(end) => self.keys.count_below(end),
            Bound::Unbounded => self.keys.len(),
        };
        if self.is_leaf() {
            return Box::new((from..to).map(|at| (self.keys.key(at), &self.values[at])));
        }
        let within = self.children[from..=to].iter();
        Box::new(within.flat_map(move |child| child.range(start.clone(), end.clone())))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ops::RangeBounds;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::tier::by_tier;

    fn bounds(key: &[u8]) -> impl Iterator<Item = Bound<&[u8]>> {
        [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded].into_iter()
    }

    fn key(number: u32) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn owned<'a, V>((key, value): (&Bytes, &'a V)) -> (Bytes, &'a V) {
        (key.clone(), value)
    }

    fn counted_bytes<V: Clone>(node: &Node<V>) -> usize {
        let below = node.children.iter().map(|child| counted_bytes(child));
        node.heap_bytes() + below.sum::<usize>()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(by_tier(6, 32)))]

        #[test]
        fn keys_of_any_length_stay_in_order(
            keys in vec((0usize..18, vec(select(&[0u8, 1, 0xfe, 0xff][..]), 0..12)), 0..300),
        ) {
            let keys = keys.into_iter().map(|(run, rest)| [vec![0xff; run], rest].concat());
            let keys = keys.map(Bytes::from);
            let mut map = CowMap::default();
            let mut model = BTreeMap::new();
            for (value, key) in keys.enumerate() {
                prop_assert_eq!(map.insert(&key, value), model.insert(key, value));
            }
            prop_assert!(map.range((Bound::Unbounded, Bound::Unbounded)).eq(model.iter().map(owned)));
        }

        #[test]
        fn agrees_with_a_plain_map_and_clones_never_change(
            ops in vec((0u16..4_000, 0u8..6, any::<u8>()), 0..3_000),
            snapshot_at in 0usize..3_000,
            ranges in vec((0u16..4_000, 0u16..4_000), 8),
        ) {
            let mut map = CowMap::default();
            let mut model = BTreeMap::<Bytes, Bytes>::new();
            let mut frozen = None;
            for (at, (key, kind, value)) in ops.into_iter().enumerate() {
                if at == snapshot_at {
                    frozen = Some((map.clone(), model.clone()));
                }
                let bytes = Bytes::copy_from_slice(&key.to_be_bytes());
                match kind {
                    0 => { map.remove(&bytes); model.remove(&bytes); }
                    1 if value < 10 => {
                        let end = (key + u16::from(value) * 30).to_be_bytes();
                        map.remove_range(&bytes, &end);
                        model.retain(|k: &Bytes, _| !(*k >= bytes && k.as_ref() < end.as_slice()));
                    }
                    _ => {
                        map.insert(&bytes, Bytes::copy_from_slice(&[value]));
                        model.insert(bytes, Bytes::copy_from_slice(&[value]));
                    }
                }
            }
            for (map, model) in frozen.into_iter().chain([(map, model)]) {
                prop_assert_eq!(map.memory_bytes(), counted_bytes(&map.root));
                let everything = (Bound::Unbounded, Bound::Unbounded);
                prop_assert!(map.range(everything).eq(model.iter().map(owned)));
                prop_assert!(map.range(everything).rev().eq(model.iter().rev().map(owned)));
                for (start, end) in &ranges {
                    let start = start.to_be_bytes();
                    let end = end.to_be_bytes();
                    for range in bounds(&start).flat_map(|start| bounds(&end).map(move |end| (start, end))) {
                        let within = model.iter().filter(|(key, _)| RangeBounds::<[u8]>::contains(&range, key.as_ref()));
                        prop_assert!(map.range(range).eq(within.clone().map(owned)));
                        prop_assert!(map.range(range).rev().eq(within.rev().map(owned)));
                    }
                }
                for key in 0u16..4_000 {
                    let key = key.to_be_bytes();
                    prop_assert_eq!(map.get(&key), model.get(key.as_slice()));
                }
            }
        }
    }

    #[test]
    fn a_deep_map_can_be_emptied_from_below_and_filled_again() {
        const KEYS: u32 = 40_000;
        let mut map = CowMap::default();
        for removed in [KEYS / 2, KEYS] {
            for number in (0..KEYS).rev() {
                map.insert(&key(number), number);
            }
            let all = map.range((Bound::Unbounded, Bound::Unbounded));
            assert!(all.map(|(_, number)| *number).eq(0..KEYS));
            assert_eq!(map.remove_range(&[], &key(removed)).len(), removed as usize);
        }
        assert!(map.is_empty());
        assert_eq!(map.get(&key(0)), None);
    }

    #[test]
    fn memory_follows_the_number_of_keys() {
        const KEYS: u32 = 30_000;
        let hashed = |number: u32| number.wrapping_mul(0x9e37_79b9);
        for order in [hashed, |number| number] {
            let key = |number| [&order(number).to_be_bytes()[..], &[7; 32]].concat();
            let mut map = CowMap::default();
            for number in 0..KEYS {
                map.insert(&key(number), [number; 5]);
            }
            assert!(map.memory_bytes() < 76 * KEYS as usize);
            for number in (0..KEYS).filter(|number| number % 10 != 0) {
                assert_eq!(map.remove(&key(number)), Some([number; 5]));
            }
            assert!(map.memory_bytes() < 90 * KEYS as usize / 10);
            assert_eq!(map.memory_bytes(), counted_bytes(&map.root));
        }
    }

    #[test]
    fn long_keys_are_found_and_removed() {
        let key = |number: u32| {
            let run = vec![(number % 3) as u8; number as usize * 7_919 % 40_000];
            [&run[..], &number.to_be_bytes()].concat()
        };
        let keys = by_tier(60, 300);
        let mut map = CowMap::default();
        for number in 0..keys {
            assert_eq!(map.insert(&key(number), number), None);
        }
        for number in 0..keys {
            assert_eq!(map.remove(&key(number)), Some(number));
            assert_eq!(map.memory_bytes(), counted_bytes(&map.root));
        }
        assert!(map.is_empty());
    }

    #[test]
    fn a_write_after_a_snapshot_copies_few_values() {
        struct Counted<'a>(&'a AtomicUsize);

        impl Clone for Counted<'_> {
            fn clone(&self) -> Self {
                self.0.fetch_add(1, Relaxed);
                Self(self.0)
            }
        }

        let mut map = CowMap::default();
        let copies = AtomicUsize::new(0);
        for number in 0..10_000 {
            map.insert(&key(number), Counted(&copies));
        }
        assert_eq!(copies.load(Relaxed), 0);
        let _snapshot = map.clone();
        map.insert(&key(5_000), Counted(&copies));
        assert!(
            (1..ENTRIES_MAX).contains(&copies.load(Relaxed)),
            "{copies:?}"
        );
    }
}
