//! Measures traffic and the time to detect a crash, for three libraries on one simulated network.
//! The arguments are the sizes of the clusters, by default 10 and 100.

mod network;
mod with_chitchat;
mod with_dynamokv;
mod with_foca;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};

use network::{Network, Socket};

/// A running node of one library.
trait Node: Sized {
    const LIBRARY: &str;

    /// What the nodes send to each other.
    type Payload;

    /// Starts a node that joins through the seed. The cluster will have `size` nodes.
    async fn start(socket: Arc<Socket<Self::Payload>>, size: u16) -> Result<Self>;

    /// Returns how many nodes this one takes for live, including itself.
    async fn live_count(&self) -> usize;
}

/// The figures of one run. Traffic is what a node sends in a second.
struct Figures {
    bytes: f64,
    datagrams: f64,
    seconds_to_detect: f64,
}

fn main() -> Result<()> {
    let sizes = std::env::args().skip(1).map(|size| size.parse());
    let mut sizes: Vec<u16> = sizes.collect::<Result<_, _>>()?;
    if sizes.is_empty() {
        sizes = vec![10, 100];
    }

    println!("Median (least to greatest) of {RUNS} runs\n");
    println!("| nodes | library | bytes/s | datagrams/s | seconds until all see a crash |");
    println!("|--:|---|--:|--:|--:|");
    for size in sizes {
        ensure!(
            (3..=1_000).contains(&size),
            "{size} nodes: choose 3 to 1,000"
        );
        report::<dynamokv_gossip::GossipHandle>(size)?;
        report::<with_foca::FocaNode>(size)?;
        report::<chitchat::ChitchatHandle>(size)?;
    }
    Ok(())
}

fn report<N: Node>(size: u16) -> Result<()> {
    let runs = (0..RUNS).map(|_| measure::<N>(size));
    let runs = runs.collect::<Result<Vec<_>>>()?;
    let summary = |figure: fn(&Figures) -> f64| {
        let mut values: Vec<f64> = runs.iter().map(figure).collect();
        values.sort_by(f64::total_cmp);
        format!(
            "{:.1} ({:.1} to {:.1})",
            values[RUNS / 2],
            values[0],
            values[RUNS - 1]
        )
    };

    println!(
        "| {size} | {} | {} | {} | {} |",
        N::LIBRARY,
        summary(|run| run.bytes),
        summary(|run| run.datagrams),
        summary(|run| run.seconds_to_detect),
    );
    Ok(())
}

/// Runs one cluster on a runtime of its own, whose end stops the nodes.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn measure<N: Node>(size: u16) -> Result<Figures> {
    // The starts are spread, so that the rounds of the nodes do not coincide.
    let network = Network::new();
    let mut nodes = Vec::new();
    for index in 0..size {
        nodes.push(N::start(Arc::new(network.bind(index)), size).await?);
        sleep(INTERVAL / size.into()).await;
    }
    until_agreed(&nodes).await?;
    sleep(WARM_UP).await;

    network.take_traffic();
    sleep(COUNTED).await;
    let traffic = network.take_traffic();
    let node_seconds = f64::from(size) * COUNTED.as_secs_f64();

    // The last node crashes at a random moment of its round.
    sleep(INTERVAL.mul_f64(rand::random())).await;
    until_agreed(&nodes).await?;
    network.disconnect(size - 1);
    nodes.pop();
    let detection = until_agreed(&nodes).await?;

    Ok(Figures {
        bytes: traffic.bytes as f64 / node_seconds,
        datagrams: traffic.datagrams as f64 / node_seconds,
        seconds_to_detect: detection.as_secs_f64(),
    })
}

/// Waits until each node has counted as many live nodes as there are, and returns the time taken.
async fn until_agreed<N: Node>(nodes: &[N]) -> Result<Duration> {
    let began = Instant::now();
    for node in nodes {
        while node.live_count().await != nodes.len() {
            ensure!(
                began.elapsed() < TIMEOUT,
                "{}: no agreement in {TIMEOUT:?}",
                N::LIBRARY
            );
            sleep(Duration::from_millis(10)).await;
        }
    }
    Ok(began.elapsed())
}

const CLUSTER: &str = "bench";
const INTERVAL: Duration = Duration::from_secs(1);
/// Start time of all nodes, in seconds since the Unix epoch.
const STARTED: u64 = 1_800_000_000;
const RUNS: usize = 5;
/// Time for the failure detectors to learn the usual delays.
const WARM_UP: Duration = Duration::from_secs(270);
/// As long as the period in which `foca` asks a peer for its members.
const COUNTED: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(600);
