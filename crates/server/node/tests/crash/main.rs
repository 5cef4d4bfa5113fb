//! A node is killed with -9 at random moments while it is written to, again and again. Every
//! acknowledged write is there, whole, and no dot is issued twice.
#![allow(unreachable_pub)] // The modules of one test.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod raw;
mod rounds;
mod versioned_keys;

/// Kills in every run of the tests.
const SHORT: usize = 10;
/// Kills in a run by hand or at night: see tests/README.md.
const LONG: usize = 200;
/// The engines that keep data on disk.
const ENGINES: [&str; 2] = ["rocksdb", "log"];
/// Acknowledged from the disk, or from the operating system only.
const DURABILITIES: [&str; 2] = ["sync", "os"];

/// Runs the test with each engine, in each durability mode.
async fn every<K: rounds::Keys>(kills: usize) {
    for engine in ENGINES {
        for durability in DURABILITIES {
            rounds::run::<K>(kills, engine, durability).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_keeps_what_it_acknowledged_over_ten_kills() {
    every::<raw::Keys>(SHORT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_a_cluster_keeps_what_it_acknowledged_over_ten_kills() {
    every::<versioned_keys::Keys>(SHORT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: takes minutes; `make verify-all` runs it"]
async fn a_standalone_node_keeps_what_it_acknowledged_over_two_hundred_kills() {
    every::<raw::Keys>(LONG).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: takes minutes; `make verify-all` runs it"]
async fn a_member_of_a_cluster_keeps_what_it_acknowledged_over_two_hundred_kills() {
    every::<versioned_keys::Keys>(LONG).await;
}
