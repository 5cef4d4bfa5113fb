//! Messages of an *exchange*: one round of anti-entropy between two replicas. The node that *leads*
//! it sends requests and applies the responses; the other one keeps no state.
//!
//! A *token* is the hash that places a key on the ring, and a subtree holds the tokens with a
//! common prefix. A *sum* is the XOR of the hashes of its keys. A *listing* has the hash of each
//! key in some ranges.

use alloc::vec::Vec;
use dynamokv_ring::{NodeId, PartitionId, Token};

use crate::{Error, Prefix, Ranges, Result};

/// Most subtrees in one request.
pub const PARENTS_MAX: usize = 1 << 12;

/// Most keys, and most ranges, in one listing.
pub const ITEMS_MAX: usize = 1 << 13;

/// Most levels between a subtree and the hashes requested within it: 8 levels are 256 hashes.
const SPLIT_BITS_MAX: u8 = 8;

/// A request of the node that leads an exchange. `E` is an entry: a key with its whole state.
///
/// Equal replicas need one request of 24 bytes. If d of n keys differ, an exchange takes
/// O(partitions + d log(n / d)) hashes of 16 bytes, 24 bytes for each of up to 16 d keys, and the
/// objects that differ.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum ExchangeRequest<E> {
    /// Asks whether both nodes have the same data in all partitions that both own and the sender
    /// [`leads`].
    Overview {
        /// The sender.
        from: NodeId,
        /// The XOR of the sender's hashes of these partitions.
        sum: u128,
    },
    /// Asks for the hashes within some subtrees.
    Sums(Vec<Parent>),
    /// Asks for the difference to a list of hashes.
    List(Listing),
    /// Sends entries, which the receiver merges into its own.
    Push(Vec<E>),
}

/// The response to the [`ExchangeRequest`] of the same kind.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum ExchangeResponse<E> {
    /// To `Overview`: whether the data is the same.
    Same(bool),
    /// To `Sums`: the hashes within each subtree, in the order of the request.
    Sums(Vec<Sums>),
    /// To `List`.
    Difference(Difference<E>),
    /// To `Push`: the entries that the node may store are merged, as durably as its settings ask.
    Taken,
}

/// A subtree in a request for hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    prefix: Prefix,
    split: u8,
}

impl Parent {
    /// Asks for the hashes of all prefixes of `split` bits within `prefix`. If `prefix` is that
    /// long itself, this is its own hash.
    ///
    /// # Errors
    /// [`Error::Inconsistent`] if `split` is less than the length of `prefix`, or more than 8 bits
    /// greater.
    pub fn new(prefix: Prefix, split: u8) -> Result<Self> {
        let apart = split.checked_sub(prefix.length());
        if apart.is_none_or(|apart| apart > SPLIT_BITS_MAX) || split > Prefix::LENGTH_MAX {
            return Err(Error::Inconsistent {
                field: "split",
                reason: "must be 0..=8 bits more than the prefix has, and 24 at most",
            });
        }
        Ok(Self { prefix, split })
    }

    /// Asks for the hash of the subtree itself.
    #[must_use]
    pub fn itself(prefix: Prefix) -> Self {
        Self {
            prefix,
            split: prefix.length(),
        }
    }

    /// Returns the subtree.
    #[must_use]
    pub fn prefix(&self) -> Prefix {
        self.prefix
    }

    /// Returns the length of the prefixes whose hashes are requested.
    #[must_use]
    pub fn split(&self) -> u8 {
        self.split
    }

    /// Returns these prefixes, ascending.
    pub fn children(&self) -> impl ExactSizeIterator<Item = Prefix> {
        self.prefix.split(self.split)
    }
}

/// The hashes within a subtree.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Sums {
    /// One for each requested prefix, ascending.
    Of(Vec<u128>),
    /// The responding node has larger leaves, so the keys must be listed.
    TooFine,
    /// The responding node has not built the subtree yet, or does not own it. The request can be
    /// retried later.
    NotReady,
}

/// The hash of one key and its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct Item {
    /// The token of the key.
    pub token: Token,
    /// The hash of the key and its state.
    pub hash: u128,
}

/// The hashes of all keys that the requesting node has in some ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    ranges: Ranges,
    items: Vec<Item>,
    bytes_max: usize,
    asker: Option<NodeId>,
}

impl Listing {
    /// Creates a listing. `bytes_max` is the desired limit for the entries in the response.
    ///
    /// # Errors
    /// [`Error::TooMany`], or [`Error::Inconsistent`] if the items are not ascending or not within
    /// the ranges.
    pub fn new(ranges: Ranges, items: Vec<Item>, bytes_max: usize) -> Result<Self> {
        limit("items", items.len(), ITEMS_MAX)?;
        limit("ranges", ranges.len(), ITEMS_MAX)?;
        if !items.is_sorted() || !items.iter().all(|item| ranges.contains(item.token)) {
            return Err(Error::Inconsistent {
                field: "items",
                reason: "must be ascending and lie within the ranges",
            });
        }
        Ok(Self {
            ranges,
            items,
            bytes_max,
            asker: None,
        })
    }

    /// Adds the id of the requesting node, to which entries that are too large for a response are
    /// sent separately.
    #[must_use]
    pub fn asked_by(self, asker: Option<NodeId>) -> Self {
        Self { asker, ..self }
    }

    /// Returns the id of the requesting node. `None`: it accepts entries of any size in the
    /// response.
    #[must_use]
    pub fn asker(&self) -> Option<NodeId> {
        self.asker
    }

    /// Returns the ranges.
    #[must_use]
    pub fn ranges(&self) -> &Ranges {
        &self.ranges
    }

    /// Returns the hashes of all keys in the ranges, ascending.
    #[must_use]
    pub fn items(&self) -> &[Item] {
        &self.items
    }

    /// Returns the desired limit in bytes for the entries in the response. One entry is sent even
    /// if it is larger.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }
}

/// The difference between the responding node and a [`Listing`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct Difference<E> {
    /// The entries of the responding node whose hashes are not in the listing.
    pub entries: Vec<E>,
    /// The tokens of listed hashes that the responding node does not have.
    pub wanted: Vec<Token>,
    /// The last token that the response covers. `None`: it covers all ranges.
    pub until: Option<Token>,
    /// The tokens of entries that are too large for a response. They are sent separately and have
    /// not arrived yet.
    pub apart: Vec<Token>,
}

impl<E> Default for Difference<E> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            wanted: Vec::new(),
            until: None,
            apart: Vec::new(),
        }
    }
}

/// Returns an error if `count` is greater than `max`.
pub(crate) fn limit(field: &'static str, count: usize, max: usize) -> Result<()> {
    if count > max {
        return Err(Error::TooMany {
            field,
            count,
            limit: max,
        });
    }
    Ok(())
}

/// Returns whether `me` leads the exchanges of a partition with `peer`. Exactly one of two owners
/// does, so that nothing is compared or sent twice. Each leads about half of the partitions that
/// they share.
#[must_use]
pub fn leads(me: NodeId, peer: NodeId, partition: PartitionId) -> bool {
    (me < peer) == partition.0.is_multiple_of(2)
}
