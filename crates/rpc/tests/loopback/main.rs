//! Servers and clients over loopback, with fake services behind the servers.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod conformance;
mod fakes;
mod flags;
mod in_memory;
mod kv;
mod long_lists;
mod own_service;
mod panics;
mod peers;
mod raw;
mod read_only;
mod replication;
mod running;
mod serving;
mod thin_links;
mod watches;
