//! Hinted handoff through its public API: the log on a disk with faults, the schedulers in virtual
//! time.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod bounds;
mod delivery;
mod gained_partitions;
mod hint_log;
mod lossless;
mod rate_limiter;
mod repair;
mod store;
mod support;
mod tier;
mod transfer;
