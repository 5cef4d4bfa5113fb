//! Options of `dynamokv status`.

use clap::{Args, ValueEnum};

use super::NodeOrAll;

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeOrAll,
    /// Exit with code 1 unless the whole cluster, or NODE, is in this state [default: healthy]
    #[arg(
        long,
        value_name = "STATE",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "healthy"
    )]
    pub(crate) check: Option<Check>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Check {
    /// Ready, and without any problem: for monitoring
    Healthy,
    /// Each node serves all of its data and sees all others, and the members are not changing:
    /// the next node can be restarted
    Ready,
    /// The node that answers, or NODE, serves reads and writes, as for `/readyz`: for the health
    /// check of a container
    Serving,
}
