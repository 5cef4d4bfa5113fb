#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), no_std)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

extern crate alloc;

mod balance;
mod diff;
mod error;
mod fingerprint;
mod forecast;
mod in_change;
mod member;
mod members;
mod named_member;
mod named_ring;
mod names;
mod node;
mod partition_ring;
mod placement;
mod range_move;
#[cfg(feature = "serde")]
mod serde_forms;
mod shares;
mod spread;
pub mod testing;
mod token;
mod token_ring;

pub use balance::{Balance, NodeLoad};
pub use diff::{Move, Release, diff, releases};
pub use error::Error;
pub use forecast::Forecast;
pub use in_change::{ReadRing, WriteRings};
pub use member::{Member, Zone};
pub use named_member::NamedMember;
pub use named_ring::NamedRing;
pub use node::NodeId;
pub use partition_ring::PartitionRing;
pub use placement::{PartitionId, Placement};
pub use range_move::{RangeMove, diff_ranges};
pub use token::{Token, TokenRange};
pub use token_ring::TokenRing;

/// Result of this crate's fallible calls.
pub type Result<T> = core::result::Result<T, Error>;
