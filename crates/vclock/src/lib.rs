#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), no_std)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

extern crate alloc;

mod actor;
mod context;
mod dot;
mod error;
mod hybrid_time;
mod inline;
mod lease;
#[cfg(feature = "serde")]
pub mod lists;
mod marks;
mod position;
mod runs;
#[cfg(feature = "serde")]
mod serde_actor;
#[cfg(feature = "serde")]
mod serde_forms;
mod siblings;
mod sorted;
mod token;
pub mod varint;
mod vector;
mod wire;

pub use actor::{Actor, ActorId, Epoch};
pub use context::CausalContext;
pub use dot::Dot;
pub use error::Error;
pub use hybrid_time::{HybridClock, HybridTime};
pub use lease::EpochLease;
pub use marks::{Attempt, Mark};
pub use position::{Position, issue_dot};
#[cfg(feature = "serde")]
pub use serde_actor::SerdeActor;
pub use siblings::{Changes, Siblings};
pub use token::ContextToken;
pub use vector::VersionVector;
