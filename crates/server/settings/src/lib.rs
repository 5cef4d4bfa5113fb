#![doc = include_str!("../README.md")]

#[cfg(feature = "clap")]
pub mod cli;
mod error;
mod kind;
mod layers;
mod loaded;
mod origin;
mod page;
mod schema;
mod text;

pub use error::{Error, Invalid};
pub use kind::{Choice, Kind};
pub use layers::Layers;
pub use loaded::Loaded;
pub use origin::Origin;
pub use schema::{Schema, Setting, Settings};
pub use text::{bare, items};
