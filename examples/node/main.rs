//! A DynamoKV node, configured by flags, environment variables and a TOML file.
//!
//! `cargo run --example node -- --bootstrap` creates a cluster, `--seed HOST:PORT` joins one, and
//! `--standalone` serves the raw key-value service of a single node. `--help` explains every
//! option.

use std::error::Error;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use dynamokv::NodeConfig;
use dynamokv_settings::cli;
use tracing_subscriber::EnvFilter;

fn command() -> Command {
    let command = Command::new("node").about(
        "One DynamoKV node: --bootstrap creates a cluster, --seed joins one, --standalone serves a single node",
    );
    cli::flags::<NodeConfig>(command)
}

fn start_log(config: &NodeConfig) -> Result<(), Box<dyn Error>> {
    let filter = EnvFilter::try_new(&config.log).map_err(|error| format!("`log`: {error}"))?;
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(std::io::stderr);
    if config.log_json {
        log.json().init()
    } else {
        log.init()
    }
    Ok(())
}

/// Prints a message for the operator. A closed output is no reason to stop the node.
fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

async fn run(matches: &ArgMatches) -> Result<(), Box<dyn Error>> {
    let mut loaded = cli::load::<NodeConfig>(matches)?;
    NodeConfig::grow_caches(&mut loaded);
    if cli::prints(matches) {
        say(loaded.to_string().trim_end());
        return Ok(());
    }
    let config = loaded.settings;
    start_log(&config)?;
    Ok(dynamokv::serve(config, say).await?)
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(&command().get_matches()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
