//! Promises that depend on when an answer arrives. The nodes run in virtual time.
#![allow(clippy::unwrap_used)]

mod network;
mod scans;
