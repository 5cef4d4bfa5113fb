//! Nodes on disks that are full, read-only, damaged, or written by another node.
#![allow(unreachable_pub)] // The modules of one test.
#![allow(clippy::unwrap_used, clippy::expect_used)]

#[cfg(all(feature = "rocksdb", target_os = "linux"))]
mod damaged;
#[cfg(all(feature = "rocksdb", target_os = "linux"))]
mod descriptors;
mod faults;
#[cfg(all(feature = "rocksdb", target_os = "linux"))]
mod folders;
#[cfg(all(feature = "rocksdb", target_os = "linux"))]
mod mounted;
#[cfg(all(feature = "rocksdb", target_os = "linux"))]
mod tmpfs;

use dynamokv_testkit as support;
