#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), no_std)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

extern crate alloc;

mod bucket;
mod error;
mod hash_trees;
mod listing_diff;
mod lock;
mod message;
mod prefix;
mod ranges;
mod rebuild;
mod saved;
#[cfg(feature = "serde")]
mod serde_forms;
mod tree_diff;

pub use error::{Error, Result};
pub use hash_trees::{HashTrees, SubtreeHash};
pub use listing_diff::ListingDiff;
pub use message::{
    Difference, ExchangeRequest, ExchangeResponse, ITEMS_MAX, Item, Listing, PARENTS_MAX, Parent,
    Sums, leads,
};
pub use prefix::Prefix;
pub use ranges::Ranges;
pub use rebuild::{Rebuild, RebuildReport};
pub use saved::SAVED_PARTS;
pub use tree_diff::{TreeDiff, Verdict, verdicts};
