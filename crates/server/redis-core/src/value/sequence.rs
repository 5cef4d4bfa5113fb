//! An ordered sequence whose items are found by *rank* (position) or by binary search. Redis
//! hashes, sets and sorted sets keep the order of their members in it.

use std::ops::Range;
use std::sync::Arc;

/// A chunk that grows to twice this many items is split.
const CHUNK_LEN: usize = if cfg!(test) { 2 } else { 320 };

/// A vector in chunks, so that an insertion or removal moves only the items of one. Clones
/// share the chunks that neither has changed.
#[derive(Clone, Debug, Default)]
pub(super) struct Sequence<T> {
    /// No chunk is empty.
    chunks: Vec<Arc<Vec<T>>>,
    /// For each chunk, the number of items up to its end.
    ends: Vec<u32>,
}

impl<T: Copy> Sequence<T> {
    pub(super) fn new(items: &[T]) -> Self {
        let chunks = Vec::from_iter(items.chunks(CHUNK_LEN).map(Vec::from).map(Arc::new));
        let ends = (1..=chunks.len()).map(|count| items.len().min(count * CHUNK_LEN) as u32);
        Self {
            ends: ends.collect(),
            chunks,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.start(self.chunks.len())
    }

    pub(super) fn get(&self, rank: usize) -> Option<T> {
        let (chunk, offset) = self.locate(rank);
        self.chunks.get(chunk)?.get(offset).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = T> {
        self.chunks.iter().flat_map(|chunk| &**chunk).copied()
    }

    /// Returns the items with these ranks, which must exist.
    pub(super) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = T> {
        let (chunk, offset) = self.locate(ranks.start);
        let items = self.chunks[chunk..].iter().flat_map(|chunk| &**chunk);
        items.skip(offset).take(ranks.len()).copied()
    }

    /// Returns the number of items that are below something. They must come before all others.
    pub(super) fn partition_point(&self, is_below: impl Fn(T) -> bool) -> usize {
        // The point lies in the last chunk whose first item is below it.
        let begun = self.chunks.partition_point(|chunk| is_below(chunk[0]));
        begun.checked_sub(1).map_or(0, |chunk| {
            self.start(chunk) + self.chunks[chunk].partition_point(|&item| is_below(item))
        })
    }

    pub(super) fn insert(&mut self, rank: usize, item: T) {
        if self.chunks.is_empty() {
            *self = Self::new(&[item]);
            return;
        }

        let (chunk, offset) = self.locate(rank);
        Arc::make_mut(&mut self.chunks[chunk]).insert(offset, item);
        self.ends[chunk..].iter_mut().for_each(|end| *end += 1);

        if self.chunks[chunk].len() == 2 * CHUNK_LEN {
            let upper = Arc::make_mut(&mut self.chunks[chunk]).split_off(CHUNK_LEN);
            self.chunks.insert(chunk + 1, Arc::new(upper));
            self.ends.insert(chunk, self.ends[chunk] - CHUNK_LEN as u32);
        }
    }

    pub(super) fn remove(&mut self, rank: usize) -> T {
        let (chunk, offset) = self.locate(rank);
        let item = Arc::make_mut(&mut self.chunks[chunk]).remove(offset);
        self.ends[chunk..].iter_mut().for_each(|end| *end -= 1);

        if self.chunks[chunk].is_empty() {
            self.chunks.remove(chunk);
            self.ends.remove(chunk);
        }
        item
    }

    fn start(&self, chunk: usize) -> usize {
        self.ends[..chunk].last().map_or(0, |&end| end as usize)
    }

    /// Returns the chunk of a rank and its offset there. A rank after all items is in the last one.
    fn locate(&self, rank: usize) -> (usize, usize) {
        let passed = self.ends.partition_point(|&end| end as usize <= rank);
        let chunk = passed.min(self.chunks.len().saturating_sub(1));
        (chunk, rank - self.start(chunk))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_sorted_vector(
            len in 0..20_u8,
            toggled in prop::collection::vec(0..30_u8, 0..100),
        ) {
            let mut model = Vec::from_iter(0..len);
            let mut sequence = Sequence::new(&model);
            for item in toggled {
                let rank = sequence.partition_point(|other| other < item);
                prop_assert_eq!(rank, model.partition_point(|&other| other < item));
                prop_assert_eq!(sequence.get(rank), model.get(rank).copied());

                if sequence.get(rank) == Some(item) {
                    prop_assert_eq!(sequence.remove(rank), model.remove(rank));
                } else {
                    sequence.insert(rank, item);
                    model.insert(rank, item);
                }
                prop_assert_eq!(&Vec::from_iter(sequence.iter()), &model);
                let rest = sequence.range(rank..sequence.len());
                prop_assert_eq!(Vec::from_iter(rest), &model[rank..]);
            }
        }
    }
}
