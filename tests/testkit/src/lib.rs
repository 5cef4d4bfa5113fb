#![doc = include_str!("../README.md")]
#![allow(clippy::unwrap_used, clippy::expect_used)] // What fails here fails a test.

mod client;
mod clock;
mod cluster;
mod earlier_release;
mod gateway;
pub mod golden;
pub mod http;
pub mod network;
mod node;
mod port;
pub mod process;
pub mod proxy;
mod redis;
mod running;
pub mod seeded_rng;
mod syncs;
mod tier;
mod wait;

pub use client::{Client, bodies, on_all_replicas, read_as, setting_changes};
pub use clock::now_ms;
pub use cluster::{
    cluster, cluster_with, forgetful, from_earlier_release, grow, quiet_cluster, set_keyspace,
    settle,
};
pub use dynamokv::testing::{PipeListener, Pipes, TIMEOUT, eventually, holds_within};
pub use earlier_release::without_catalog;
pub use gateway::{gateway_config, start_gateway};
pub use node::{TestNode, config, gossip_slowly, is_recovering, loopback, memory};
pub use port::reserved_address;
pub use proxy::far_link;
pub use redis::Redis;
pub use tier::by_tier;
pub use wait::{await_count, make_patient, patient_clock};
