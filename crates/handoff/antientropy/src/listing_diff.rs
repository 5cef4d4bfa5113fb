//! Finds the keys that differ between two nodes, once the Merkle trees have narrowed the search to
//! some token ranges. A *listing* is the hashes of one node's keys in these ranges.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use dynamokv_ring::Token;

use crate::{Difference, Item, Listing};

/// Compares a [`Listing`] of another node with the keys of this node in the same ranges, which must
/// be added in the order of their tokens.
pub struct ListingDiff<'a, E> {
    listed: &'a [Item],
    bytes_max: usize,
    bytes: usize,
    /// The keys of this node with the token `at`: one, unless tokens collide.
    local: Vec<(u128, usize, E)>,
    at: Option<Token>,
    difference: Difference<E>,
}

impl<'a, E> ListingDiff<'a, E> {
    /// Begins to compare with a listing.
    #[must_use]
    pub fn new(listing: &'a Listing) -> Self {
        Self {
            listed: listing.items(),
            bytes_max: listing.bytes_max(),
            bytes: 0,
            local: Vec::new(),
            at: None,
            difference: Difference::default(),
        }
    }

    /// Adds a key of this node, with the size of its entry in bytes. Tokens must not descend.
    /// Returns `Break` when the response is long enough. Amortised O(1).
    pub fn add_local(
        &mut self,
        token: Token,
        hash: u128,
        bytes: usize,
        entry: E,
    ) -> ControlFlow<()> {
        // Keys with one token are compared together, and a response ends only between tokens.
        if self.at != Some(token) {
            self.compare();
            if self.bytes >= self.bytes_max
                && self.at.is_some()
                && !self.difference.entries.is_empty()
            {
                self.difference.until = self.at;
                return ControlFlow::Break(());
            }
            self.at = Some(token);
        }
        self.local.push((hash, bytes, entry));
        ControlFlow::Continue(())
    }

    /// Returns the response, once all keys were added or it was long enough.
    #[must_use]
    pub fn finish(mut self) -> Difference<E> {
        self.compare();
        // All local keys were seen, so this node lacks the rest of the listing.
        if self.difference.until.is_none() {
            let rest = self.listed.iter().map(|item| item.token);
            self.difference.wanted.extend(rest);
        }
        self.difference.wanted.dedup();
        self.difference
    }

    /// Compares both sides at the token `at`, and lists the keys missing here before it.
    fn compare(&mut self) {
        let Some(token) = self.at.filter(|_| !self.local.is_empty()) else {
            return;
        };
        let before = self.listed.partition_point(|item| item.token < token);
        let through = self.listed.partition_point(|item| item.token <= token);
        let (passed, rest) = self.listed.split_at(through);
        let (missing, same) = passed.split_at(before);
        self.difference
            .wanted
            .extend(missing.iter().map(|item| item.token));
        let unknown = |item: &&Item| self.local.iter().all(|(hash, _, _)| *hash != item.hash);
        if same.iter().any(|item| unknown(&item)) {
            self.difference.wanted.push(token);
        }
        for (hash, bytes, entry) in self.local.drain(..) {
            if same.iter().all(|item| item.hash != hash) {
                self.bytes += bytes;
                self.difference.entries.push(entry);
            }
        }
        self.listed = rest;
    }
}
