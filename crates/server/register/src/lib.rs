#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod acceptor;
mod command;
mod content;
mod digest;
pub mod functions;
#[cfg(test)]
mod golden;
mod lease;
mod message;
mod origin;
mod owners;
mod receipts;
mod round;
mod slot;
mod summary;
mod voter_state;

pub use acceptor::Acceptor;
#[doc(hidden)]
pub use acceptor::ExpectedCopy;
pub use command::{Command, Outcome, Verdict};
pub use digest::ReadVote;
#[doc(hidden)]
pub use digest::StoredVote;
pub use lease::{Now, Watch};
pub use message::{Action, Forget, Listed, Proposal, Request, Response, Scan};
pub use owners::{Owners, Vote};
pub use receipts::NAMED_RECEIPTS_MAX;
pub use round::Round;
pub use slot::{RecentWrite, Register, Slot};
pub use summary::{Outline, Present};
pub use voter_state::VoterState;
