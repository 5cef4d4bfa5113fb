//! Clusters of real processes under load survive faults: in the end all acknowledged writes are
//! there, all replicas are equal although no client has read, and nothing is left over. The example
//! `chaos` runs the same for any time.

mod harness;

use std::time::Duration;

use dynamokv_testkit::TIMEOUT;
use dynamokv_testkit::seeded_rng::SeededRng;
use harness::accident::Accident;
use harness::run::run;

async fn survives(accident: Accident, lasts: Duration) {
    let rng = SeededRng::new("DYNAMOKV_CHAOS_SEED");
    let report = run(accident, lasts, 2 * TIMEOUT, rng).await;
    println!("{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_killed_at_any_moment() {
    survives(Accident::KillOne, Duration::from_secs(6)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_killed_at_once() {
    survives(Accident::KillTwoOfFive, Duration::from_secs(6)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_node() {
    survives(Accident::Pause, Duration::from_secs(8)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_cut_off_from_the_others() {
    survives(Accident::Partition, Duration::from_secs(8)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_that_join_and_one_that_leaves() {
    survives(Accident::JoinTwoLeaveOne, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_is_lost_is_replaced() {
    survives(Accident::LostDisk, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart() {
    survives(Accident::RollingRestart, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_killed_at_once() {
    survives(Accident::RestartAll, Duration::ZERO).await;
}
