#![doc = include_str!("../README.md")]

mod cancel;
mod cluster;
mod copies;
mod curves;
#[doc(hidden)]
pub mod diagnosis;
mod error;
mod events;
mod free_space;
mod health;
mod overview;
mod ring;
mod routes;
mod site;
mod top;
mod traffic;

#[doc(hidden)]
pub use cancel::cancel_warnings;
pub use cluster::{Cluster, Silent};
pub use error::Error;
pub use events::{Event, Events};
pub use routes::Console;
pub use top::{KeyspaceUse, Top};
pub use traffic::Rates;
