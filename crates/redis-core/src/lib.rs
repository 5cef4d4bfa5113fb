#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod command;
mod commands;
mod key;
mod reply;
mod script;

pub use command::{Command, Group, Spec};
pub use key::{Change, Context, Entry, Expiry, Key};
pub use reply::{Protocol, Reply};
pub use script::{Script, check_script};
