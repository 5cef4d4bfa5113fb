//! Shows what a node does under three times the load that it can handle: it continues at its peak,
//! and refuses the rest at once.
//!
//! `cargo run --release --example overload`. The node runs in its own process on one core, the load
//! on another. The peak is set by the admission limit (`--limit` requests in progress) over a disk
//! that syncs every `--sync-ms`, and not by the processor, which refusals need as well. There are
//! three runs: as many requests in progress as are admitted (the peak), then requests at 80 % of
//! that rate and at three times that rate, at random times, each timed from when it was due.

mod load;
mod node;
mod report;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use dynamokv_testkit::process::Process;
use tokio::process::Command;

use crate::load::Load;
use crate::report::Report;

pub(crate) type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

/// Shows that a node continues at its peak under three times the load.
#[derive(Parser)]
struct Options {
    /// Number of requests that the node admits at once.
    #[arg(long, default_value_t = 16)]
    limit: usize,
    /// Milliseconds between syncs of the node's disk.
    #[arg(long, default_value_t = 4)]
    sync_ms: u64,
    /// Seconds of each run.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Number of connections.
    #[arg(long, default_value_t = 4)]
    connections: usize,
    /// Core of the node. The load uses the next one.
    #[arg(long, default_value_t = 0)]
    core: usize,
    /// Run as the node.
    #[arg(long, hide = true)]
    node: bool,
}

/// Binds this process to one core. Returns `false` if that is impossible; the results are then less
/// exact.
fn pin(core: usize) -> bool {
    let cores = core_affinity::get_core_ids().unwrap_or_default();
    let core = cores.get(core % cores.len().max(1));
    core.is_some_and(|core| core_affinity::set_for_current(*core))
}

fn run(options: &Options) -> Fallible<bool> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    if options.node {
        pin(options.core);
        runtime.block_on(node::run(
            options.limit,
            Duration::from_millis(options.sync_ms),
        ))?;
        return Ok(true);
    }

    let mut command = Command::new(std::env::current_exe()?);
    command.arg("--node").args(std::env::args_os().skip(1));
    let mut node = runtime.block_on(Process::run(&mut command));
    if !pin(options.core + 1) {
        eprintln!(
            "the load could not be bound to one core: the results may include its own delays"
        );
    }
    let seconds = Duration::from_secs(options.seconds);
    runtime.block_on(async {
        let load = Load::connect(&node.address, options.connections).await?;
        // Warms up connections, caches and the allocator.
        load.closed(options.limit, seconds / 4).await?;
        let peak = load.closed(options.limit, seconds).await?;
        let rate = peak.admitted_per_second();
        let most = load.open(rate * 0.8, seconds).await?;
        let over = load.open(rate * 3.0, seconds).await?;
        node.kill().await;

        let report = Report { peak, most, over };
        println!("{report}");
        Ok(report.holds())
    })
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
