//! The faults that a cluster survives under load.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::ValueEnum;

use super::cluster::Cluster;
use super::network::Manner;
use dynamokv_testkit::eventually;
use dynamokv_testkit::process::await_members;
use dynamokv_testkit::seeded_rng::SeededRng;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Accident {
    /// One node at a time is killed with -9, at any moment, and restarts.
    KillOne,
    /// Two of five nodes are killed at once, and restart.
    KillTwoOfFive,
    /// A node is suspended, and continues as if nothing had happened.
    Pause,
    /// Two of five nodes are cut off from the other three.
    Partition,
    /// Two nodes join, and one leaves.
    JoinTwoLeaveOne,
    /// A node and its disk are lost. It is removed, and an empty one takes its place.
    LostDisk,
    /// The nodes restart one after the other.
    RollingRestart,
    /// All nodes are killed at once, and restart.
    RestartAll,
}

impl Accident {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().unwrap().get_name().to_owned()
    }

    /// Number of members before the fault.
    pub fn size(self) -> usize {
        match self {
            Self::KillTwoOfFive | Self::Partition => 5,
            Self::LostDisk => 4,
            _ => 3,
        }
    }

    /// Returns whether the duration can be chosen. The other faults take the time that they need.
    pub fn has_length(self) -> bool {
        matches!(
            self,
            Self::KillOne | Self::KillTwoOfFive | Self::Pause | Self::Partition
        )
    }

    /// Injects the fault, for about `lasts` if its duration can be chosen. Returns at the end of
    /// the fault.
    pub async fn strike(self, cluster: &mut Cluster, lasts: Duration, rng: &mut SeededRng) {
        match self {
            Self::KillOne => kill_again_and_again(cluster, lasts, rng).await,
            Self::KillTwoOfFive => {
                let nodes = some_two(cluster, rng);
                cluster.kill(&nodes).await;
                tokio::time::sleep(lasts).await;
                cluster.restart(&nodes).await;
            }
            Self::Pause => cluster.suspend(any(cluster, rng), lasts).await,
            Self::Partition => partition(cluster, lasts, rng).await,
            Self::JoinTwoLeaveOne => {
                let leaver = any(cluster, rng);
                cluster.add().await;
                cluster.add().await;
                await_members(&cluster.nodes).await;
                cluster.leave(leaver).await;
                await_members(&cluster.nodes).await;
            }
            Self::LostDisk => {
                let node = any(cluster, rng);
                cluster.kill(&[node]).await;
                std::fs::remove_dir_all(cluster.data_directory(node)).unwrap();
                tokio::time::sleep(rng.moment(1_000)).await;
                cluster.remove(node).await;
                cluster.add().await;
                await_members(&cluster.nodes).await;
            }
            Self::RollingRestart => {
                for node in cluster.running() {
                    assert!(cluster.nodes[node].terminate().await.success());
                    cluster.restart(&[node]).await;
                    await_members(&cluster.nodes).await;
                }
            }
            Self::RestartAll => {
                let nodes = cluster.running();
                cluster.kill(&nodes).await;
                tokio::time::sleep(rng.moment(1_000)).await;
                cluster.restart(&nodes).await;
            }
        }
    }
}

/// Never two nodes at a time.
async fn kill_again_and_again(cluster: &mut Cluster, lasts: Duration, rng: &mut SeededRng) {
    let until = Instant::now() + lasts;
    loop {
        let node = any(cluster, rng);
        cluster.kill(&[node]).await;
        tokio::time::sleep(rng.moment(2_000)).await;
        cluster.restart(&[node]).await;
        if Instant::now() >= until {
            return;
        }
        tokio::time::sleep(rng.moment(1_000)).await;
    }
}

async fn partition(cluster: &mut Cluster, lasts: Duration, rng: &mut SeededRng) {
    let manner = [Manner::Silence, Manner::Reset][rng.below(2) as usize];
    let island = some_two(cluster, rng);
    println!("partition by {manner:?}: nodes {island:?} are on their own");
    let began = Instant::now();
    cluster.cut(BTreeSet::from(island), manner);
    for node in cluster.running() {
        let side = if island.contains(&node) { 2 } else { 3 };
        eventually("each side sees itself alone", async || {
            cluster.status(node).await.nodes_live == side
        })
        .await;
    }
    tokio::time::sleep(lasts.saturating_sub(began.elapsed())).await;
    cluster.heal();
}

fn any(cluster: &Cluster, rng: &mut SeededRng) -> usize {
    let running = cluster.running();
    running[rng.below(running.len() as u64) as usize]
}

fn some_two(cluster: &Cluster, rng: &mut SeededRng) -> [usize; 2] {
    let first = any(cluster, rng);
    loop {
        let second = any(cluster, rng);
        if second != first {
            return [first, second];
        }
    }
}
