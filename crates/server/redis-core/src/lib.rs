#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod allowance;
mod backstop;
mod command;
mod commands;
mod cost;
mod decimal;
mod errors;
mod glob;
mod key;
mod meter;
mod number;
mod options;
mod outline;
mod program;
mod reply;
mod request;
mod script;
#[cfg(all(test, feature = "scripts"))]
mod tier;
mod value;

pub use allowance::{Allowance, Exceeded};
pub use command::{Command, Group, Spec};
pub use glob::{matches, matches_within};
#[doc(hidden)]
pub use key::SharedCollection;
pub use key::{Change, Context, Entry, Expiry, Key};
pub use number::integer;
pub use outline::Outline;
pub use program::{Answer, Program, Stamp};
pub use reply::{Protocol, Reply};
pub use request::{Parser, Received};
pub use script::{Script, check_script};
#[doc(hidden)]
pub use value::Kind;
