//! `Merge`, the trait of replicated values. A quorum read merges the copies that the replicas
//! return, and repairs those that lack a part of the result.

use std::collections::{BTreeMap, BTreeSet};

/// A value whose copies converge: a state-based CRDT, or join-semilattice.
///
/// Copies arrive in any order and more than once. So [`merge`](Self::merge) must be commutative,
/// associative and idempotent, as a union or a maximum is, and a sum is not.
pub trait Merge: Clone + PartialEq + Send + Sync + 'static {
    /// Adds all that `other` has to this value.
    fn merge(&mut self, other: &Self);

    /// Returns whether both are equal. Override it where that is known without comparing all.
    fn is_same(&self, other: &Self) -> bool {
        self == other
    }

    /// Returns a value that brings `_older` up to this one, for a repair. By default all of it.
    #[must_use]
    fn missing_in(&self, _older: &Self) -> Self {
        self.clone()
    }
}

/// The union.
impl<T: Clone + Ord + Send + Sync + 'static> Merge for BTreeSet<T> {
    fn merge(&mut self, other: &Self) {
        self.extend(other.iter().cloned());
    }

    fn missing_in(&self, older: &Self) -> Self {
        self - older
    }
}

/// The keys of both, each with the merge of its values.
impl<K: Clone + Ord + Send + Sync + 'static, V: Merge> Merge for BTreeMap<K, V> {
    fn merge(&mut self, other: &Self) {
        for (key, value) in other {
            self.entry(key.clone())
                .and_modify(|own| own.merge(value))
                .or_insert_with(|| value.clone());
        }
    }
}
