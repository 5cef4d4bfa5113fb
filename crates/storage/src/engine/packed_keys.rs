//! The keys of one node of the B+ tree in `cow`, without an allocation for each. `snug` has the
//! operations on vectors that leave little spare capacity.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use super::snug;

/// Sorted keys in one buffer: their common prefix, then the suffix of each.
#[derive(Clone, Default)]
pub(super) struct PackedKeys {
    slots: Vec<Slot>,
    bytes: Vec<u8>,
    prefix_bytes: usize,
}

/// Describes the suffix of one key.
#[derive(Clone, Copy)]
struct Slot {
    /// The first bytes of the suffix. They decide most comparisons without a cache miss.
    head: u32,
    /// Where the suffix ends in the buffer.
    end: u32,
}

/// A key in two pieces, such as prefix and suffix, so that it need not be copied to be passed on.
pub(super) type Pieces<'a> = [&'a [u8]; 2];

impl PackedKeys {
    /// Packs keys that are sorted.
    pub(super) fn new(keys: &[Pieces<'_>]) -> Self {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
            return Self::default();
        };
        let prefix_bytes = shared_bytes(*first, *last);
        let suffixes = keys.iter().map(|[a, b]| a.len() + b.len() - prefix_bytes);
        let mut slots = Vec::new();
        let mut bytes = Vec::new();
        snug::fit(&mut slots, keys.len());
        snug::fit(&mut bytes, prefix_bytes + suffixes.sum::<usize>());
        bytes.extend(first.iter().copied().flatten().take(prefix_bytes));
        for [front, back] in keys {
            let start = bytes.len();
            let skipped = prefix_bytes.min(front.len());
            bytes.extend_from_slice(&front[skipped..]);
            bytes.extend_from_slice(&back[prefix_bytes - skipped..]);
            let head = head_of(&bytes[start..]);
            let end = bytes.len() as u32;
            slots.push(Slot { head, end });
        }
        Self {
            slots,
            bytes,
            prefix_bytes,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Size of the prefix and all suffixes.
    pub(super) fn packed_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        snug::heap_bytes(&self.slots) + snug::heap_bytes(&self.bytes)
    }

    pub(super) fn key(&self, at: usize) -> Bytes {
        self.pieces(at).concat().into()
    }

    pub(super) fn all(&self) -> Vec<Pieces<'_>> {
        (0..self.slots.len()).map(|at| self.pieces(at)).collect()
    }

    /// As `binary_search`.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix()) else {
            let is_below = key < self.prefix();
            return Err(if is_below { 0 } else { self.slots.len() });
        };
        let head = head_of(suffix);
        // A linear search, since it lets the processor prefetch the heads.
        let mut from = self.slots.iter().take_while(|s| s.head < head).count();
        let same = self.slots[from..].iter().take_while(|s| s.head == head);
        let mut to = from + same.count();
        while from < to {
            let middle = from + (to - from) / 2;
            match self.bytes[self.suffix(middle)].cmp(suffix) {
                Ordering::Less => from = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => to = middle,
            }
        }
        Err(from)
    }

    /// Returns how many keys are not greater than `key`.
    pub(super) fn count_through(&self, key: &[u8]) -> usize {
        self.search(key).map_or_else(|at| at, |at| at + 1)
    }

    /// Returns how many keys are less than `key`.
    pub(super) fn count_below(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|at| at)
    }

    pub(super) fn insert(&mut self, at: usize, key: &[u8]) {
        // A key without the common prefix shortens it, so all keys are packed again.
        let Some(suffix) = key.strip_prefix(self.prefix()) else {
            let mut keys = self.all();
            keys.insert(at, [key, &[]]);
            *self = Self::new(&keys);
            return;
        };
        let start = self.start(at);
        let length = self.bytes.len();
        snug::fit(&mut self.bytes, length + suffix.len());
        self.bytes.extend_from_slice(suffix);
        self.bytes.copy_within(start..length, start + suffix.len());
        self.bytes[start..start + suffix.len()].copy_from_slice(suffix);
        let head = head_of(suffix);
        let end = start as u32;
        snug::insert(&mut self.slots, at, Slot { head, end });
        for slot in &mut self.slots[at..] {
            slot.end += suffix.len() as u32;
        }
    }

    pub(super) fn remove(&mut self, at: usize) {
        let suffix = self.suffix(at);
        snug::remove(&mut self.slots, at);
        for slot in &mut self.slots[at..] {
            slot.end -= suffix.len() as u32;
        }
        self.bytes.drain(suffix);
        snug::trim(&mut self.bytes);
    }

    fn prefix(&self) -> &[u8] {
        &self.bytes[..self.prefix_bytes]
    }

    fn start(&self, at: usize) -> usize {
        let before = self.slots[..at].last();
        before.map_or(self.prefix_bytes, |slot| slot.end as usize)
    }

    fn suffix(&self, at: usize) -> Range<usize> {
        self.start(at)..self.slots[at].end as usize
    }

    fn pieces(&self, at: usize) -> Pieces<'_> {
        [self.prefix(), &self.bytes[self.suffix(at)]]
    }
}

/// Returns the length of the common prefix.
pub(super) fn shared_bytes(one: Pieces<'_>, other: Pieces<'_>) -> usize {
    let pairs = one.into_iter().flatten().zip(other.into_iter().flatten());
    pairs.take_while(|(one, other)| one == other).count()
}

/// Returns the first four bytes of a suffix, padded with zeros. A greater suffix never has a
/// smaller number.
fn head_of(suffix: &[u8]) -> u32 {
    let short = || std::array::from_fn(|at| suffix.get(at).copied().unwrap_or(0));
    u32::from_be_bytes(suffix.first_chunk().copied().unwrap_or_else(short))
}
