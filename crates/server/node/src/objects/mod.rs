//! Translates between the requests of clients and the objects of a store.
//!
//! `parse` checks a `Request` of `dynamokv-api`, opens its context, and returns the `Call` that
//! a node runs. A `Responder` turns the `Reply` into a `Response`: it seals the context, and
//! cuts the values into pages.
//!
//! A client holds a context as an opaque token that is valid for one key. To *seal* a context is to
//! make that token, and to *open* it is to check and decode it.

mod call;
pub mod crdt;
pub(crate) mod cursor;
mod listing;
mod pages;
mod parse;
mod program;
mod register;
mod reply;
mod visible;
mod write;

pub use call::{Call, DeleteKeyCall};
pub use cursor::resume_after;
pub use listing::Listing;
pub use pages::{ItemPage, ItemsRequest, KeyPage, KeysRequest};
pub use parse::{TTL_MS_MAX, parse};
pub use program::{ProgramCall, ProgramReply};
pub use register::{RegisterReply, Versioned};
pub use reply::{Reply, Responder};
pub use visible::{seal, shown_values};
pub use write::{WriteCall, WriteKind};
