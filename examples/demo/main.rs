//! Six scenes that show what DynamoKV does. Real nodes play them, and every claim is checked.
//!
//! `cargo run --example demo` runs without a pause; `--step` waits for Enter between the scenes;
//! `--engine memory` needs no disk. It exits with an error if a claim is false.

mod client;
mod cluster;
mod scenes;
mod stage;

use std::process::ExitCode;

use clap::Parser;
use dynamokv::EngineKind;
use tracing_subscriber::EnvFilter;

use crate::cluster::Cluster;
use crate::scenes::{conflict, failure, joining, partition, recovery, replication};
use crate::stage::{Failure, Stage};

/// Plays six scenes with real nodes in one process and checks every claim.
#[derive(Debug, Parser)]
#[command(name = "demo")]
struct Options {
    /// Wait for Enter between the scenes.
    #[arg(long)]
    step: bool,
    /// Storage engine of the nodes: `log`, `rocksdb` or `memory`; `auto` is RocksDB if it is built
    /// in, and `log` otherwise.
    #[arg(long, value_name = "ENGINE", default_value = "auto")]
    engine: EngineKind,
    /// Log level of the nodes on stderr: off, error, warn, info, debug, or a filter such as
    /// dynamokv=info.
    #[arg(long, value_name = "FILTER", default_value = "off")]
    log: EnvFilter,
}

/// Plays the scenes in order. Each continues where the previous one ended, so the first failure
/// ends the demo.
async fn play(cluster: &mut Cluster, stage: &mut Stage) -> Result<(), Failure> {
    stage.begin(replication::TITLE, replication::IDEA).await;
    replication::play(cluster, stage).await?;
    stage.begin(joining::TITLE, joining::IDEA).await;
    joining::play(cluster, stage).await?;
    stage.begin(failure::TITLE, failure::IDEA).await;
    let missed = failure::play(cluster, stage).await?;
    stage.begin(recovery::TITLE, recovery::IDEA).await;
    recovery::play(cluster, stage, &missed).await?;
    stage.begin(conflict::TITLE, conflict::IDEA).await;
    conflict::play(cluster, stage).await?;
    stage.begin(partition::TITLE, partition::IDEA).await;
    partition::play(cluster, stage).await
}

async fn run(engine: EngineKind, step: bool) -> std::io::Result<bool> {
    let program = [
        replication::TITLE,
        joining::TITLE,
        failure::TITLE,
        recovery::TITLE,
        conflict::TITLE,
        partition::TITLE,
    ];
    let mut stage = Stage::new(&program, step);
    let mut cluster = Cluster::new(engine)?;
    stage.prologue(&cluster.described());
    let played = play(&mut cluster, &mut stage).await;
    Ok(stage.epilogue(played))
}

async fn asked_to_stop() -> std::io::Result<()> {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            interrupted = tokio::signal::ctrl_c() => interrupted,
            _ = terminate.recv() => Ok(()),
        }
    }
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await
}

#[tokio::main]
async fn main() -> ExitCode {
    let Options { step, engine, log } = Options::parse();
    tracing_subscriber::fmt()
        .with_env_filter(log)
        .with_writer(std::io::stderr)
        .init();
    // In any case the cluster is dropped: its nodes stop and its directory is deleted.
    let played = tokio::select! {
        biased;
        asked = asked_to_stop() => asked.and(Err(std::io::Error::other("the demo was interrupted"))),
        played = run(engine, step) => played,
    };
    match played {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
