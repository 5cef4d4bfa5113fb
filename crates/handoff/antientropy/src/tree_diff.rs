//! The descent of two replicas' Merkle trees: narrows partitions that differ down to the small
//! token ranges whose keys must be listed and compared one by one.
//!
//! A subtree is named by a `Prefix`, the leading bits of the hashes (*tokens*) of its keys. A
//! `Parent` asks for the hashes of the smaller subtrees within one, and `Sums` is the answer.

use alloc::vec::Vec;
use dynamokv_ring::TokenRange;

use crate::message::{PARENTS_MAX, Parent, Sums, limit};
use crate::{Error, HashTrees, Prefix, Ranges, Result, SubtreeHash};

/// Walks down the trees of two nodes, on the node that leads the exchange. It says which hashes to
/// request next, until only ranges that differ are left. It keeps nothing but the differences, so
/// the trees may change between any two steps.
///
/// It stops at a subtree with about as many keys as a response has hashes: listing the keys costs
/// the same then. It also stops where one side has no keys.
#[derive(Clone, Debug, Default)]
pub struct TreeDiff {
    /// Subtrees that differ, and whose children are still to be compared.
    open: Vec<Prefix>,
    /// Ranges that differ, and are not narrowed further.
    ranges: Vec<TokenRange>,
    unknown: bool,
}

/// Levels in one step.
const STEP_BITS: u8 = 4;

/// A subtree with so few keys is listed.
const LISTED_KEYS: u64 = 1 << STEP_BITS;

/// Result of comparing one subtree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Both nodes have the same data.
    Same,
    /// The data differs.
    Differs,
    /// One of the nodes has not built the subtree yet.
    NotReady,
}

impl TreeDiff {
    /// Begins with subtrees that are known to differ.
    pub fn new(trees: &HashTrees, differing: impl IntoIterator<Item = Prefix>) -> Self {
        let mut diff = Self::default();
        for prefix in differing {
            diff.add_differing(trees, prefix, None);
        }
        diff
    }

    /// Returns the next request, or `None` at the end.
    pub fn ask(&mut self, trees: &HashTrees) -> Option<Vec<Parent>> {
        let mut parents = Vec::new();
        // Each parent yields up to 2^`STEP_BITS` hashes, so a response has at most `PARENTS_MAX`.
        while parents.len() < PARENTS_MAX >> STEP_BITS
            && let Some(prefix) = self.open.pop()
        {
            // No prefix longer than those of this node's leaves has a hash.
            let finest = trees.finest(prefix.first());
            let split = (prefix.length() + STEP_BITS).min(finest);
            match Parent::new(prefix, split) {
                Ok(parent) => parents.push(parent),
                // The leaves have become larger since.
                Err(_) => self.ranges.push(prefix.range()),
            }
        }
        (!parents.is_empty()).then_some(parents)
    }

    /// Processes the response to [`ask`](Self::ask). O(hashes).
    ///
    /// # Errors
    /// [`Error::Inconsistent`] if the response does not fit the request.
    pub fn answered(&mut self, trees: &HashTrees, asked: &[Parent], theirs: &[Sums]) -> Result<()> {
        check_lengths(asked, theirs)?;
        for (parent, theirs) in asked.iter().zip(theirs) {
            match theirs {
                Sums::NotReady => self.unknown = true,
                Sums::TooFine => self.ranges.push(parent.prefix().range()),
                Sums::Of(theirs) => {
                    for (child, theirs) in parent.children().zip(theirs) {
                        match trees.hash_of(child) {
                            SubtreeHash::Sum(ours) if ours == *theirs => {}
                            SubtreeHash::NotReady => self.unknown = true,
                            SubtreeHash::TooFine => self.ranges.push(child.range()),
                            SubtreeHash::Sum(_) => self.add_differing(trees, child, Some(*theirs)),
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether a subtree could not be compared, because one node has not built it yet.
    #[must_use]
    pub fn has_unknown(&self) -> bool {
        self.unknown
    }

    /// Returns the ranges that differ, once there is nothing left to request.
    #[must_use]
    pub fn into_ranges(self) -> Ranges {
        Ranges::union(self.ranges)
    }

    fn add_differing(&mut self, trees: &HashTrees, prefix: Prefix, theirs: Option<u128>) {
        let keys = trees.keys(prefix);
        let at_a_leaf = prefix.length() >= trees.finest(prefix.first());
        // A hash of 0 means that the peer has no keys here, so all of them differ.
        if theirs == Some(0) || keys <= LISTED_KEYS || at_a_leaf {
            self.ranges.push(prefix.range());
        } else {
            self.open.push(prefix);
        }
    }
}

/// Compares subtrees whose [own hashes](Parent::itself) were requested.
///
/// # Errors
/// [`Error::Inconsistent`] if the response does not fit the request.
pub fn verdicts(trees: &HashTrees, asked: &[Parent], theirs: &[Sums]) -> Result<Vec<Verdict>> {
    check_lengths(asked, theirs)?;
    let verdict = |(parent, theirs): (&Parent, &Sums)| match theirs {
        Sums::NotReady | Sums::TooFine => Verdict::NotReady,
        Sums::Of(theirs) => {
            let ours: Vec<SubtreeHash> = parent
                .children()
                .map(|child| trees.hash_of(child))
                .collect();
            let unknown = |sight: &SubtreeHash| !matches!(sight, SubtreeHash::Sum(_));
            if ours.iter().any(unknown) {
                Verdict::NotReady
            } else if ours.iter().eq(theirs
                .iter()
                .map(|sum| SubtreeHash::Sum(*sum))
                .collect::<Vec<_>>()
                .iter())
            {
                Verdict::Same
            } else {
                Verdict::Differs
            }
        }
    };
    Ok(asked.iter().zip(theirs).map(verdict).collect())
}

impl HashTrees {
    /// Responds to a request for hashes. O(hashes, and the buckets or leaves below them).
    ///
    /// # Errors
    /// [`Error::TooMany`].
    pub fn sums(&self, asked: &[Parent]) -> Result<Vec<Sums>> {
        limit("parents", asked.len(), PARENTS_MAX)?;
        Ok(asked
            .iter()
            .map(|parent| self.sums_within(parent))
            .collect())
    }

    fn sums_within(&self, parent: &Parent) -> Sums {
        let mut sums = Vec::with_capacity(parent.children().len());
        for child in parent.children() {
            match self.hash_of(child) {
                SubtreeHash::Sum(sum) => sums.push(sum),
                SubtreeHash::TooFine => return Sums::TooFine,
                SubtreeHash::NotReady => return Sums::NotReady,
            }
        }
        Sums::Of(sums)
    }
}

fn check_lengths(asked: &[Parent], theirs: &[Sums]) -> Result<()> {
    let fits = |(parent, theirs): (&Parent, &Sums)| match theirs {
        Sums::Of(sums) => sums.len() == parent.children().len(),
        Sums::TooFine | Sums::NotReady => true,
    };
    if asked.len() != theirs.len() || !asked.iter().zip(theirs).all(fits) {
        return Err(Error::Inconsistent {
            field: "sums",
            reason: "not as many as were requested",
        });
    }
    Ok(())
}
