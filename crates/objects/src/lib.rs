#![doc = include_str!("../README.md")]

mod call;
#[doc(hidden)]
pub mod crdt;
mod cursor;
mod listing;
mod pages;
mod parse;
mod program;
mod register;
mod reply;
mod visible;
mod write;

pub use pages::{ItemPage, ItemsRequest, KeyPage, KeysRequest};
#[doc(hidden)]
pub use {
    call::{Call, DeleteKeyCall},
    cursor::resume_after,
    listing::Listing,
    parse::{TTL_MS_MAX, parse},
    program::{ProgramCall, ProgramReply},
    register::{RegisterReply, Versioned},
    reply::{Reply, Responder},
    visible::{seal, shown_values},
    write::{WriteCall, WriteKind},
};
