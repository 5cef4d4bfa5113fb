//! Processes on RocksDB: under faults and load, and on disks that are full, read-only, damaged, or
//! written by another node.
#![allow(unreachable_pub)] // The modules of one test.
#![allow(clippy::unwrap_used, clippy::expect_used)]

#[cfg(target_os = "linux")]
mod chaos;
#[cfg(target_os = "linux")]
mod damaged;
#[cfg(target_os = "linux")]
mod descriptors;
#[cfg(target_os = "linux")]
mod directories;
#[cfg(target_os = "linux")]
mod mounted;
mod processes;
#[cfg(target_os = "linux")]
mod tmpfs;

use dynamokv_testkit as support;
