//! The measurements.

use std::time::{Duration, Instant};

use dynamokv_testkit::eventually;

use crate::Fallible;
use crate::cluster::Cluster;
use crate::load::{self, Load};

/// Measures idle traffic: with exchanges, minus the traffic without.
pub(crate) async fn idle(cluster: &mut Cluster, seconds: u64) -> Fallible<()> {
    let with = quiet_traffic(cluster, seconds).await?;
    cluster
        .restart(|config| config.exchange_interval_ms = 60_000)
        .await?;
    let without = quiet_traffic(cluster, seconds).await?;
    cluster
        .restart(|config| config.exchange_interval_ms = 1_000)
        .await?;
    println!("| idle, all traffic of a node | {with:.0} B/s |");
    println!("| idle, exchanges alone | {:.0} B/s |", with - without);
    Ok(())
}

/// Returns the traffic of a node in bytes per second, both directions together.
async fn quiet_traffic(cluster: &Cluster, seconds: u64) -> Fallible<f64> {
    cluster.calm().await?;
    let before = cluster.wire.bytes();
    let began = Instant::now();
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let bytes = cluster.wire.bytes() - before;
    // Each byte leaves one node and enters another.
    Ok(2.0 * bytes as f64 / 3.0 / began.elapsed().as_secs_f64())
}

/// Changes some keys while a node is down, on the others or on that node alone.
pub(crate) async fn differ(cluster: &mut Cluster, differing: u64) -> Fallible<()> {
    let cases: [(&str, &[usize], u64); 2] = [
        ("newer on two nodes", &[0, 1], 2),
        ("newer on the node that was down", &[2], 3),
    ];
    for (case, nodes, version) in cases {
        let step = (cluster.keys / differing).max(1);
        let keys: Vec<u64> = (0..differing).map(|n| n * step).collect();
        if nodes.contains(&2) {
            // The other nodes must not see the change before they meet the node again.
            cluster.nodes[0].stop().await;
            cluster.nodes[1].stop().await;
            plant(cluster, nodes, &keys, version)?;
            cluster.nodes[2].stop().await;
            cluster.nodes[0].restart().await?;
            cluster.nodes[1].restart().await?;
        } else {
            cluster.nodes[2].stop().await;
            plant(cluster, nodes, &keys, version)?;
        }
        let took = mend(cluster, &keys, version).await?;
        println!(
            "| {differing} of {} keys, {case}: repaired after | {:.2} s |",
            cluster.keys,
            took.as_secs_f64()
        );
    }
    Ok(())
}

fn plant(cluster: &Cluster, nodes: &[usize], keys: &[u64], version: u64) -> Fallible<()> {
    for n in nodes {
        keys.iter()
            .try_for_each(|key| cluster.plant(*n, *key, version))?;
    }
    Ok(())
}

/// Starts node 2. Returns the time from when it considers the others live until all keys are
/// repaired.
async fn mend(cluster: &mut Cluster, keys: &[u64], version: u64) -> Fallible<Duration> {
    cluster.nodes[2].restart().await?;
    eventually("the node sees the others", async || cluster.sees_all(2)).await;
    let met = Instant::now();
    let before = cluster.wire.bytes();
    let mut lacking = None;
    let mut left: Vec<(usize, u64)> = (0..3)
        .flat_map(|n| keys.iter().map(move |key| (n, *key)))
        .collect();
    while met.elapsed() < Duration::from_secs(120) {
        let mut still = Vec::new();
        for (n, key) in left {
            if !cluster.has(n, key, version)? {
                still.push((n, key));
            }
        }
        left = still;
        let lacking = *lacking.get_or_insert(left.len().max(1));
        if left.is_empty() {
            let moved = cluster.wire.bytes() - before;
            let objects = lacking * cluster.bytes;
            println!(
                "| ... bytes on the wire, by those of the {lacking} copies that were old | {:.2} |",
                moved as f64 / objects as f64
            );
            return Ok(met.elapsed());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err("the difference was not repaired".into())
}

/// Deletes all data of a node, and measures its refill.
pub(crate) async fn refill(cluster: &Cluster) -> Fallible<()> {
    let before = cluster.wire.bytes();
    let took = refill_once(cluster).await?;
    let bytes = cluster.keys as f64 * cluster.bytes as f64;
    let moved = (cluster.wire.bytes() - before) as f64;
    println!(
        "| refill of a wiped replica | {:.1} MB/s |",
        bytes / 1e6 / took.as_secs_f64()
    );
    println!(
        "| ... bytes on the wire, by those of its values | {:.2} |",
        moved / bytes
    );
    Ok(())
}

async fn refill_once(cluster: &Cluster) -> Fallible<Duration> {
    cluster.wipe(2)?;
    let began = Instant::now();
    while cluster.exchanges(2).await?.keys < cluster.keys {
        if began.elapsed() > Duration::from_secs(600) {
            return Err("the refill does not end".into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(began.elapsed())
}

/// Measures the 99th percentile of clients at half of the greatest load, in turn with and without a
/// refill.
pub(crate) async fn latency(cluster: &Cluster, seconds: u64, rounds: usize) -> Fallible<()> {
    let time = Duration::from_secs(seconds);
    let intact = cluster.nodes[..2].iter();
    let addresses: Vec<String> = intact.map(|node| node.address().to_owned()).collect();
    let most = load::saturate(&addresses, cluster.keys, time).await?;
    let half = Load {
        addresses,
        keys: cluster.keys,
        a_second: most / 2.0,
    };
    println!("| load that saturates, half reads and half writes of 1 KiB | {most:.0} /s |");
    let mut with = Vec::new();
    let mut without = Vec::new();
    let mut speeds = Vec::new();
    for _ in 0..rounds {
        without.push(half.run(time).await?);
        let (p99, took) = tokio::join!(half.run(time), refill_once(cluster));
        with.push(p99?);
        speeds.push(cluster.keys as f64 * cluster.bytes as f64 / 1e6 / took?.as_secs_f64());
        cluster.met().await;
    }
    let with = median(with);
    let without = median(without);
    println!("| half load: 99th percentile, median of {rounds} | {without:.2} ms |");
    println!("| ... during a refill | {with:.2} ms |");
    println!("| ... rise | {:.0} % |", 100.0 * (with / without - 1.0));
    println!(
        "| ... speed of the refill under that load | {:.1} MB/s |",
        median(speeds)
    );
    Ok(())
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
}
