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
    /// What to watch of the key
    #[arg(long = "type", value_name = "TYPE", value_enum, default_value_t)]
    pub(crate) kind: WatchType,
    /// Only items, members or fields with this sort key or name, or a greater one
    #[arg(long, value_name = "TEXT")]
    pub(crate) from: Option<KeyBytes>,
    /// Only items with a lesser sort key
    #[arg(long, value_name = "TEXT")]
    pub(crate) to: Option<KeyBytes>,
    /// Show the greatest sort key first
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Watch only this number of items, members or fields [default: 1000]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) limit: Option<u32>,
    /// Stop after this number of states; the first is the present one
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum WatchType {
    /// Its values, or with --sort those of an item
    #[default]
    Key,
    /// A page of its items
    Range,
    /// Its counter
    Counter,
    /// A page of the members of its set
    Set,
    /// A page of the fields of its map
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
