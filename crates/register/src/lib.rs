#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod acceptor;
mod message;
mod owners;
mod slot;
mod standing;
mod write;

pub use acceptor::Acceptor;
pub use message::{Action, Forget, Listed, Proposal, Request, Response, Survey};
pub use owners::{Owners, Vote};
pub use slot::{RecentWrite, Register, Slot};
pub use standing::Standing;
pub use write::{Decision, Write};
