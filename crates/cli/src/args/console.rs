//! Options of the console, the playground, and what is beneath them.

use std::time::Duration;

use clap::{Args, value_parser};

use super::time::ttl;
use crate::node::Connect;

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Number of keyspaces, of hot keys and of large keys to show
    #[arg(long, value_name = "NUMBER", default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
}

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Show only events newer than this, such as 1h [default: all that the nodes remember]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) since: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) page: PageArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PageArgs {
    /// Port of the console on localhost; 0 picks free ports, also for the nodes of a playground
    /// [default: 7080, or a free port]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Print the address without opening a browser
    #[arg(long)]
    pub(crate) no_browser: bool,
}
