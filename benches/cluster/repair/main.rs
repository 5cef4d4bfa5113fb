//! Measures the cost and speed of anti-entropy with three nodes on RocksDB over loopback: idle
//! traffic, a few differing keys among many, an emptied replica, and the effect on clients. Prints
//! a table.
//!
//! `cargo run --release --example repair -- --keys 1000000`
#![allow(clippy::indexing_slicing)]

mod cluster;
mod counted;
mod load;
mod scenes;

use std::error::Error;

use clap::Parser;

use crate::cluster::Cluster;

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

fn fail<T>(reason: &str) -> Fallible<T> {
    Err(reason.into())
}

/// Measures the repair of replicas.
#[derive(Parser)]
struct Args {
    /// Number of keys on every node.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Size of each value in bytes.
    #[arg(long, default_value_t = 1_024)]
    bytes: usize,
    /// Number of differing keys, spread evenly.
    #[arg(long, default_value_t = 1_000)]
    differing: u64,
    /// Seconds of each measurement of idle traffic and of latency.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Rounds of the latency measurement, each with and without a refill.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Run only these scenes.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "idle,differ,refill,latency"
    )]
    scenes: Vec<String>,
}

fn main() -> Fallible<()> {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    let args = Args::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(run(args))
}

async fn run(args: Args) -> Fallible<()> {
    let mut cluster = Cluster::start(args.keys, args.bytes).await?;
    println!("| what | figure |\n|---|--:|");
    for scene in &args.scenes {
        match scene.as_str() {
            "idle" => scenes::idle(&mut cluster, args.seconds).await?,
            "differ" => scenes::differ(&mut cluster, args.differing).await?,
            "refill" => scenes::refill(&cluster).await?,
            "latency" => scenes::latency(&cluster, args.seconds, args.rounds).await?,
            other => return Err(format!("unknown scene {other:?}").into()),
        }
    }
    Ok(())
}
