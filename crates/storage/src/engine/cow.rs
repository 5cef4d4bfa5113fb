//! A copy-on-write B+ tree.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::{KeyRange, holds_nothing};

/// An ordered map with O(1) snapshots: a clone shares all nodes, and a write copies those on its path
/// that are still shared.
#[derive(Clone)]
pub(super) struct CowMap<V> {
    root: Arc<Node<V>>,
}

/// Nodes are sorted by key. They are removed when they are empty, and never merged.
#[derive(Clone)]
enum Node<V> {
    Leaf(Vec<(Key, V)>),
    /// The key of the first child is not used: that child has everything below the second one.
    Branch(Vec<Child<V>>),
}

/// A key with its [head](head_of), which decides most comparisons without a cache miss: the keys of
/// objects begin with a hash.
#[derive(Clone, Default)]
struct Key {
    head: u64,
    bytes: Bytes,
}

/// A node, and a key that is not greater than its entries and greater than those before it.
type Child<V> = (Key, Arc<Node<V>>);
type Entries<'a, V> = Box<dyn DoubleEndedIterator<Item = (&'a Bytes, &'a V)> + 'a>;

/// A node is split at this size. It is small because nearly every write to a large map copies a leaf
/// while a scan holds a snapshot.
const NODE_ENTRIES_MAX: usize = 32;

impl<V> Default for CowMap<V> {
    fn default() -> Self {
        let root = Arc::new(Node::Leaf(Vec::new()));
        Self { root }
    }
}

impl<V: Clone> CowMap<V> {
    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = self.root.as_ref();
        loop {
            match node {
                Node::Leaf(entries) => return Some(&entries[search(entries, key).ok()?].1),
                Node::Branch(children) => node = &children[child_for(children, key)].1,
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.root.len() == 0
    }

    /// Returns the previous value.
    pub(super) fn insert(&mut self, key: Bytes, value: V) -> Option<V> {
        let root = Arc::make_mut(&mut self.root);
        let old = root.insert(key, value);
        if let Some(upper) = root.split_if_full() {
            let lower = (Key::default(), Arc::clone(&self.root));
            self.root = Arc::new(Node::Branch(vec![lower, upper]));
        }
        old
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<V> {
        // Copies nothing if there is nothing to remove.
        self.get(key)?;
        let old = Arc::make_mut(&mut self.root).remove(key);
        if self.is_empty() {
            *self = Self::default();
        }
        old
    }

    pub(super) fn remove_range(&mut self, start: &[u8], end: &[u8]) -> Vec<(Bytes, V)> {
        let range = (Bound::Included(start), Bound::Excluded(end));
        let doomed: Vec<Bytes> = self.range(range).map(|(key, _)| key.clone()).collect();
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

impl<V: Clone> Node<V> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(entries) => entries.len(),
            Self::Branch(children) => children.len(),
        }
    }

    fn insert(&mut self, key: Bytes, value: V) -> Option<V> {
        match self {
            Self::Leaf(entries) => match search(entries, &key) {
                Ok(at) => Some(std::mem::replace(&mut entries[at].1, value)),
                Err(at) => {
                    let head = head_of(&key);
                    entries.insert(at, (Key { head, bytes: key }, value));
                    None
                }
            },
            Self::Branch(children) => {
                let at = child_for(children, &key);
                let child = Arc::make_mut(&mut children[at].1);
                let old = child.insert(key, value);
                if let Some(upper) = child.split_if_full() {
                    children.insert(at + 1, upper);
                }
                old
            }
        }
    }

    /// Returns the upper half of a full node.
    fn split_if_full(&mut self) -> Option<Child<V>> {
        const HALF: usize = NODE_ENTRIES_MAX / 2;
        if self.len() < NODE_ENTRIES_MAX {
            return None;
        }
        let (key, upper) = match self {
            Self::Leaf(lower) => (lower[HALF].0.clone(), Self::Leaf(lower.split_off(HALF))),
            Self::Branch(lower) => (lower[HALF].0.clone(), Self::Branch(lower.split_off(HALF))),
        };
        Some((key, Arc::new(upper)))
    }

    fn remove(&mut self, key: &[u8]) -> Option<V> {
        match self {
            Self::Leaf(entries) => {
                let (_, old) = entries.remove(search(entries, key).ok()?);
                if entries.len() * 4 < entries.capacity() {
                    entries.shrink_to_fit();
                }
                Some(old)
            }
            Self::Branch(children) => {
                let at = child_for(children, key);
                let child = Arc::make_mut(&mut children[at].1);
                let old = child.remove(key);
                if child.len() == 0 {
                    children.remove(at);
                }
                old
            }
        }
    }

    /// `start` must not be greater than `end`.
    fn range(&self, start: Bound<Bytes>, end: Bound<Bytes>) -> Entries<'_, V> {
        match self {
            Self::Leaf(entries) => {
                let from = entries.partition_point(|(key, _)| match &start {
                    Bound::Included(start) => key.bytes < *start,
                    Bound::Excluded(start) => key.bytes <= *start,
                    Bound::Unbounded => false,
                });
                let rest = &entries[from..];
                let count = rest.partition_point(|(key, _)| match &end {
                    Bound::Included(end) => key.bytes <= *end,
                    Bound::Excluded(end) => key.bytes < *end,
                    Bound::Unbounded => true,
                });
                Box::new(rest[..count].iter().map(|(key, value)| (&key.bytes, value)))
            }
            Self::Branch(children) => {
                let at = |bound: &Bound<Bytes>, unbounded| match bound {
                    Bound::Included(key) | Bound::Excluded(key) => child_for(children, key),
                    Bound::Unbounded => unbounded,
                };
                let within = children[at(&start, 0)..=at(&end, children.len() - 1)].iter();
                Box::new(within.flat_map(move |(_, child)| child.range(start.clone(), end.clone())))
            }
        }
    }
}

/// Returns a number that never falls as keys grow: the count of leading bytes 0xff in four bits, and
/// the 60 bits after them. The keys of registers and of expiries all begin with nine such bytes.
fn head_of(key: &[u8]) -> u64 {
    let run = key.iter().take(15).take_while(|byte| **byte == 0xff);
    let (run, rest) = key.split_at(run.count());
    let short = || std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0));
    let next = u64::from_be_bytes(rest.first_chunk().copied().unwrap_or_else(short));
    (run.len() as u64) << 60 | next >> 4
}

/// As `binary_search`. The heads are passed in order, so that the processor fetches them ahead.
fn search<T>(entries: &[(Key, T)], key: &[u8]) -> Result<usize, usize> {
    let head = head_of(key);
    let below = entries.iter().take_while(|(other, _)| other.head < head);
    let from = below.count();
    let same = entries[from..]
        .iter()
        .take_while(|(other, _)| other.head == head);
    entries[from..from + same.count()]
        .binary_search_by(|(other, _)| other.bytes.as_ref().cmp(key))
        .map(|at| from + at)
        .map_err(|at| from + at)
}

fn child_for<V>(children: &[Child<V>], key: &[u8]) -> usize {
    search(&children[1..], key).map_or_else(|at| at, |at| at + 1)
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

    fn bounds(key: &[u8]) -> impl Iterator<Item = Bound<&[u8]>> {
        [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded].into_iter()
    }

    fn key(number: u32) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn keys_of_any_length_stay_in_order(
            keys in vec((0usize..18, vec(select(&[0u8, 1, 0xfe, 0xff][..]), 0..12)), 0..300),
        ) {
            let keys = keys.into_iter().map(|(run, rest)| [vec![0xff; run], rest].concat());
            let keys = keys.map(Bytes::from);
            let (mut map, mut model) = (CowMap::default(), BTreeMap::new());
            for (value, key) in keys.enumerate() {
                prop_assert_eq!(map.insert(key.clone(), value), model.insert(key, value));
            }
            prop_assert!(map.range((Bound::Unbounded, Bound::Unbounded)).eq(model.iter()));
        }

        #[test]
        fn agrees_with_a_plain_map_and_clones_never_change(
            ops in vec((0u16..4_000, 0u8..6, any::<u8>()), 0..3_000),
            snapshot_at in 0usize..3_000,
            ranges in vec((0u16..4_000, 0u16..4_000), 8),
        ) {
            let (mut map, mut model) = (CowMap::default(), BTreeMap::<Bytes, Bytes>::new());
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
                        map.insert(bytes.clone(), Bytes::copy_from_slice(&[value]));
                        model.insert(bytes, Bytes::copy_from_slice(&[value]));
                    }
                }
            }
            for (map, model) in frozen.into_iter().chain([(map, model)]) {
                let everything = (Bound::Unbounded, Bound::Unbounded);
                prop_assert!(map.range(everything).eq(model.iter()));
                prop_assert!(map.range(everything).rev().eq(model.iter().rev()));
                for (start, end) in &ranges {
                    let (start, end) = (start.to_be_bytes(), end.to_be_bytes());
                    for range in bounds(&start).flat_map(|start| bounds(&end).map(move |end| (start, end))) {
                        let within = model.iter().filter(|(key, _)| RangeBounds::<[u8]>::contains(&range, key.as_ref()));
                        prop_assert!(map.range(range).eq(within.clone()));
                        prop_assert!(map.range(range).rev().eq(within.rev()));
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
                map.insert(key(number), number);
            }
            let all = map.range((Bound::Unbounded, Bound::Unbounded));
            assert!(all.map(|(_, number)| *number).eq(0..KEYS));
            assert_eq!(map.remove_range(&[], &key(removed)).len(), removed as usize);
        }
        assert!(map.is_empty());
        assert_eq!(map.get(&key(0)), None);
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

        let (mut map, copies) = (CowMap::default(), AtomicUsize::new(0));
        for number in 0..10_000 {
            map.insert(key(number), Counted(&copies));
        }
        assert_eq!(copies.load(Relaxed), 0);
        let _snapshot = map.clone();
        map.insert(key(5_000), Counted(&copies));
        assert!((1..32).contains(&copies.load(Relaxed)), "{copies:?}");
    }
}
