//! The commands for counters, sets and maps, and their options.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::KeyBytes;
use super::data::{Quorum, ttl};
use crate::node::Connect;

const COUNTER_EXAMPLES: &str = "Examples:
  dynamokv counter add likes
  dynamokv counter add likes -3
  dynamokv counter get likes";

const SET_EXAMPLES: &str = "Examples:
  dynamokv set add online ada bob --ttl 5m
  dynamokv set contains online ada
  dynamokv set members online --output json";

const MAP_EXAMPLES: &str = "Examples:
  dynamokv map add cart:ada milk 2
  dynamokv map add cart:ada milk -1
  dynamokv map set cart:ada coupon SPRING --ttl 1d
  dynamokv map fields cart:ada";

const UNKNOWN_ADDITION: &str = "After exit code 5 the addition counts once or not at all, and a \
    repeat could count it twice. After exit code 4 it is safe to repeat.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Reads and changes a counter, in which concurrent additions all count
    #[command(subcommand, after_help = COUNTER_EXAMPLES)]
    Counter(CounterCommand),
    /// Reads and changes a set, in which an add wins over a concurrent remove
    #[command(subcommand, after_help = SET_EXAMPLES)]
    Set(SetCommand),
    /// Reads and changes a map, whose fields have values or are counters
    #[command(subcommand, after_help = MAP_EXAMPLES)]
    Map(MapCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum CounterCommand {
    /// Adds to the counter, and prints its number
    #[command(after_help = UNKNOWN_ADDITION)]
    Add {
        #[command(flatten)]
        target: Target,
        /// The amount; a negative one subtracts
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        amount: i64,
    },
    /// Prints the number; 0 if the counter does not exist
    Get(Target),
    /// Takes away the additions that the counter has now
    Delete(Target),
}

#[derive(Debug, Subcommand)]
pub(crate) enum SetCommand {
    /// Adds members
    Add {
        #[command(flatten)]
        target: Target,
        /// The members
        #[arg(required = true, allow_negative_numbers = true)]
        members: Vec<KeyBytes>,
        /// Let these members expire after this time, such as `30m`, or `never` [default: that of
        /// the keyspace]
        #[arg(long, value_name = "TIME", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Removes members
    Remove {
        #[command(flatten)]
        target: Target,
        /// The members
        #[arg(required = true, allow_negative_numbers = true)]
        members: Vec<KeyBytes>,
    },
    /// Prints `yes` if the set has a member, and otherwise ends with exit code 3
    Contains {
        #[command(flatten)]
        target: Target,
        /// The member
        #[arg(allow_negative_numbers = true)]
        member: KeyBytes,
    },
    /// Counts the members
    Size(Target),
    /// Lists the members in their order
    Members(ListArgs),
    /// Removes all members that the set has now
    Delete(Target),
}

#[derive(Debug, Subcommand)]
pub(crate) enum MapCommand {
    /// Gives a field a value
    Set {
        #[command(flatten)]
        field: Field,
        /// The value; read from --file or standard input if omitted
        #[arg(conflicts_with = "file", allow_negative_numbers = true)]
        value: Option<OsString>,
        /// Read the value from this file; `-` is standard input
        #[arg(short, long)]
        file: Option<PathBuf>,
        /// Let the field expire after this time, such as `30m`, or `never` [default: that of the
        /// keyspace]
        #[arg(long, value_name = "TIME", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Adds to a field that is a counter, and prints its number
    #[command(after_help = UNKNOWN_ADDITION)]
    Add {
        #[command(flatten)]
        field: Field,
        /// The amount; a negative one subtracts
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        amount: i64,
    },
    /// Removes fields
    Remove {
        #[command(flatten)]
        target: Target,
        /// The names of the fields
        #[arg(required = true, allow_negative_numbers = true)]
        fields: Vec<KeyBytes>,
    },
    /// Prints the value or the number of a field
    Get {
        #[command(flatten)]
        field: Field,
        /// Write only the bytes of the value, or else the digits of the number
        #[arg(long)]
        raw: bool,
    },
    /// Counts the fields
    Size(Target),
    /// Lists the fields in their order, with their values and numbers
    Fields(ListArgs),
    /// Removes all fields that the map has now
    Delete(Target),
}

/// A counter, set or map, and the way to it.
#[derive(Debug, Args)]
pub(crate) struct Target {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// The key
    pub(crate) key: KeyBytes,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

#[derive(Debug, Args)]
pub(crate) struct Field {
    #[command(flatten)]
    pub(crate) target: Target,
    /// The name of the field
    #[arg(id = "field", value_name = "FIELD", allow_negative_numbers = true)]
    pub(crate) name: KeyBytes,
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Begin with this name, or the next greater one
    #[arg(long, value_name = "TEXT", allow_negative_numbers = true)]
    pub(crate) from: Option<KeyBytes>,
    /// Stop after this number of names
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
}

impl Command {
    pub(crate) fn target(&self) -> &Target {
        use {CounterCommand as Counter, MapCommand as Map, SetCommand as Set};

        match self {
            Self::Counter(
                Counter::Add { target, .. } | Counter::Get(target) | Counter::Delete(target),
            )
            | Self::Set(
                Set::Add { target, .. }
                | Set::Remove { target, .. }
                | Set::Contains { target, .. }
                | Set::Size(target)
                | Set::Delete(target),
            )
            | Self::Map(Map::Remove { target, .. } | Map::Size(target) | Map::Delete(target)) => {
                target
            }
            Self::Map(Map::Set { field, .. } | Map::Add { field, .. } | Map::Get { field, .. }) => {
                &field.target
            }
            Self::Set(Set::Members(list)) | Self::Map(Map::Fields(list)) => &list.target,
        }
    }

    pub(crate) fn ttl(&self) -> Option<Duration> {
        match self {
            Self::Set(SetCommand::Add { ttl, .. }) | Self::Map(MapCommand::Set { ttl, .. }) => *ttl,
            _ => None,
        }
    }

    pub(crate) fn is_addition(&self) -> bool {
        matches!(
            self,
            Self::Counter(CounterCommand::Add { .. }) | Self::Map(MapCommand::Add { .. })
        )
    }
}
