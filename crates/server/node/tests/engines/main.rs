//! Data directories of the engines that are built in. These tests run with and without RocksDB.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod choice;
mod single;
mod snapshots;
mod threaded;

use dynamokv_testkit as support;
