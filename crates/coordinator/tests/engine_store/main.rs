//! Replication of sets of numbers, on engines that crash.
#![allow(clippy::unwrap_used)]

mod cluster;
mod hints;
mod members;
mod stores;
