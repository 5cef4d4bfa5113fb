//! The commands, run as a program. None of these tests needs RocksDB.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod activity;
mod admin_commands;
mod backups;
mod cancels;
mod certs;
mod crdt_records;
mod crdts;
mod degraded;
mod disasters;
mod escapes;
mod expiry;
mod first_steps;
#[cfg(target_os = "linux")]
mod floods;
mod frozen;
mod full_disks;
mod gzip;
mod inputs;
mod items;
mod keyspaces;
mod linearizable;
mod losses;
#[cfg(target_os = "linux")]
mod memory;
mod named_quorums;
mod names;
mod operators;
mod options;
mod pairs;
#[path = "../program/mod.rs"]
mod program;
mod redis_import;
#[path = "../releases/mod.rs"]
mod releases;
mod restores;
mod rows;
mod scripts;
mod security;
#[cfg(target_os = "linux")]
mod service;
mod snapshot_restores;
mod users;
mod waits;
mod watches;
mod zones;

use dynamokv_testkit as support;

#[tokio::test(flavor = "multi_thread")]
async fn the_log_directories_of_all_releases_open() {
    releases::check_all("log").await;
}
