#![doc = include_str!("../README.md")]

mod backlog;
mod budget;
mod certificate_watch;
mod codec;
mod freshness;
mod hosts;
#[doc(hidden)]
pub mod in_place;
mod lanes;
mod limit;
mod listener;
pub mod metrics;
#[doc(hidden)]
pub mod ports;
mod running;
mod server;
mod session;
mod slots;
mod stream;
#[doc(hidden)]
pub mod system;
#[doc(hidden)]
pub mod time_slices;

pub use budget::{Account, Budget, Charge, Purpose, ReplyBounds};
pub use codec::Codec;
pub use freshness::Freshness;
pub use hosts::AllowedHosts;
pub use lanes::{Lane, Lanes};
pub use limit::{Error, Limit, Usage};
pub use listener::{Connection, Listener};
pub use running::Running;
pub use server::Server;
pub use session::{Refusal, Session, TOKEN_HEADER};
pub use slots::{ConnectionSlot, ConnectionSlots};
pub use stream::FreshStream;

pub use dynamokv_replication::PauseDetector;
