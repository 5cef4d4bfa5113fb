//! The driver of gossip, on tokio.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod discovery;
mod driver;
mod key_change;
mod narrow_path;
mod udp;
