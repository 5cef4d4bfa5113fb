//! Options of `watch`.

use clap::{Args, ValueEnum, value_parser};

use super::{Key, KeyBytes, Quorum};
use crate::error::{Error, Result};
use crate::node::Connect;

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) key: Key,
    /// Type of data to watch
    #[arg(long = "type", value_name = "TYPE", value_enum, default_value_t)]
    pub(crate) kind: WatchType,
    /// Lower bound of the sort keys, members or field names (inclusive)
    #[arg(long, value_name = "TEXT")]
    pub(crate) from: Option<KeyBytes>,
    /// Upper bound of the sort keys (exclusive)
    #[arg(long, value_name = "TEXT")]
    pub(crate) to: Option<KeyBytes>,
    /// List the items in descending order
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Watch only this number of items, members or fields [default: 1000]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) limit: Option<u32>,
    /// Exit after printing this many states, including the initial state
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum WatchType {
    /// The value of the key, or of one item with --sort
    #[default]
    Key,
    /// A page of items
    Range,
    /// A counter
    Counter,
    /// A page of the members of a set
    Set,
    /// A page of the fields of a map
    Map,
}

impl WatchArgs {
    /// Refuses an option that this type of watch would ignore.
    pub(crate) fn check(&self) -> Result<()> {
        use WatchType::{Key, Map, Range, Set};

        let is_page = matches!(self.kind, Range | Set | Map);
        let message = if self.key.sort.is_some() && self.kind != Key {
            "--sort needs --type key"
        } else if (self.to.is_some() || self.reverse) && self.kind != Range {
            "--to and --reverse need --type range"
        } else if (self.from.is_some() || self.limit.is_some()) && !is_page {
            "--from and --limit need --type range, set or map"
        } else {
            return Ok(());
        };
        Err(Error::Usage(message.to_owned()))
    }
}
