//! A list of small values that uses the heap only for more than `N` of them.
//!
//! A `SmallVec` in its place would make the public clocks invariant in their actor type, and their
//! `clone` would take twice as many instructions.

use alloc::vec::Vec;
use core::fmt;
use core::ops::{Deref, DerefMut};

/// A list that derefs to a slice. An empty list is an empty `Vec`, which owns no memory, so no
/// default item is needed.
#[derive(Clone)]
pub(crate) enum InlineVec<T, const N: usize> {
    /// The first `len` items; the others are unused copies.
    Inline { items: [T; N], len: usize },
    /// An empty list, one of items that own memory, or one that had more than `N` items.
    Heap(Vec<T>),
}

impl<T: Clone, const N: usize> InlineVec<T, N> {
    /// Unused copies of an item that owns memory would each allocate, and outlive the item.
    const IS_INLINE: bool = !core::mem::needs_drop::<T>();

    pub(crate) const fn new() -> Self {
        Self::Heap(Vec::new())
    }

    /// Creates a list with space for `capacity` items.
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self::Heap(if capacity > N {
            Vec::with_capacity(capacity)
        } else {
            Vec::new()
        })
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, item: T) {
        match self {
            Self::Inline { items, len } if *len < N => {
                items[*len] = item;
                *len += 1;
            }
            Self::Heap(items) if items.capacity() > 0 => items.push(item),
            Self::Heap(_) if Self::IS_INLINE && N > 0 => {
                let items = core::array::from_fn(|_| item.clone());
                *self = Self::Inline { items, len: 1 };
            }
            _ => self.grow(1, item),
        }
    }

    /// Inserts `item` at position `at`.
    pub(crate) fn insert(&mut self, at: usize, item: T) {
        match self {
            Self::Heap(items) if items.capacity() > 0 => items.insert(at, item),
            _ => {
                self.push(item.clone());
                let items = &mut self[at..];
                for to in (1..items.len()).rev() {
                    items[to] = items[to - 1].clone();
                }
                items[0] = item;
            }
        }
    }

    /// Keeps only the items that are `wanted`, in their order.
    pub(crate) fn retain(&mut self, mut wanted: impl FnMut(&T) -> bool) {
        match self {
            Self::Heap(items) => items.retain(wanted),
            Self::Inline { items, len } => {
                let mut kept = 0;
                for at in 0..*len {
                    if wanted(&items[at]) {
                        items[kept] = items[at].clone();
                        kept += 1;
                    }
                }
                *len = kept;
            }
        }
    }

    /// Appends `more` copies of `filler`, to be overwritten.
    pub(crate) fn grow(&mut self, more: usize, filler: T) {
        match self {
            Self::Heap(items)
                if Self::IS_INLINE && items.capacity() == 0 && (1..=N).contains(&more) =>
            {
                *self = Self::Inline {
                    items: core::array::from_fn(|_| filler.clone()),
                    len: more,
                };
            }
            Self::Heap(items) => items.resize(items.len() + more, filler),
            Self::Inline { items, len } if *len + more <= N => {
                items[*len..*len + more].fill(filler);
                *len += more;
            }
            Self::Inline { items, len } => {
                let mut heap = Vec::with_capacity((*len + more).max(2 * N));
                heap.extend_from_slice(&items[..*len]);
                heap.resize(*len + more, filler);
                *self = Self::Heap(heap);
            }
        }
    }
}

impl<T, const N: usize> Default for InlineVec<T, N> {
    fn default() -> Self {
        Self::Heap(Vec::new())
    }
}

impl<T: PartialEq, const N: usize> PartialEq for InlineVec<T, N> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Eq, const N: usize> Eq for InlineVec<T, N> {}

impl<T, const N: usize> Deref for InlineVec<T, N> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            Self::Inline { items, len } => items.get(..*len).unwrap_or(items),
            Self::Heap(items) => items,
        }
    }
}

impl<T, const N: usize> DerefMut for InlineVec<T, N> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Self::Inline { items, len } => &mut items[..(*len).min(N)],
            Self::Heap(items) => items,
        }
    }
}

/// Leaves out the unused copies, which would make a clock look corrupt.
impl<T: fmt::Debug, const N: usize> fmt::Debug for InlineVec<T, N> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn lists_match_a_vec_and_use_the_heap_only_beyond_n_items(
            steps in proptest::collection::vec((0_usize..9, 0_usize..5, 0_u8..), 0..12),
        ) {
            let mut ours = InlineVec::<u8, 4>::new();
            let mut model = Vec::new();
            let mut greatest = 0;
            for (at, more, item) in steps {
                if more == 0 {
                    let at = at.min(model.len());
                    ours.insert(at, item);
                    model.insert(at, item);
                } else if more == 4 {
                    ours.retain(|kept| *kept < item);
                    model.retain(|kept| *kept < item);
                } else {
                    ours.grow(more, item);
                    model.resize(model.len() + more, item);
                }
                prop_assert_eq!(&*ours, &*model);
                prop_assert_eq!(alloc::format!("{ours:?}"), alloc::format!("{model:?}"));
                greatest = model.len().max(greatest);
                let heap = matches!(&ours, InlineVec::Heap(items) if items.capacity() > 0);
                prop_assert_eq!(heap, greatest > 4);
            }
        }
    }
}
