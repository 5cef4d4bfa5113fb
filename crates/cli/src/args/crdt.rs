//! The commands for counters, sets and maps, and their options.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::KeyBytes;
use super::data::Quorum;
use super::time::ttl;
use crate::node::Connect;

const UNKNOWN_ADDITION: &str = "After exit code 4 (not applied), you can safely retry. After \
    exit code 5 (outcome unknown), the addition may have been applied, so a retry could count it \
    twice.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Reads and changes a counter that merges concurrent additions
    #[command(subcommand)]
    Counter(CounterCommand),
    /// Reads and changes a set; an add wins over a concurrent remove
    #[command(subcommand)]
    Set(SetCommand),
    /// Reads and changes a map whose fields are values or counters
    #[command(subcommand)]
    Map(MapCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum CounterCommand {
    /// Adds to the counter, and prints the result
    #[command(after_help = UNKNOWN_ADDITION)]
    Add {
        #[command(flatten)]
        target: Target,
        /// Amount to add; a negative amount subtracts
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        amount: i64,
    },
    /// Prints the value of the counter, or 0 if it does not exist
    Get(Target),
    /// Deletes the counter; concurrent additions are kept
    Delete(Target),
    #[command(flatten)]
    Expiry(ExpiryCommand),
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
        /// TTL of these members, such as `30m` or `never` [default: the keyspace's TTL]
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
    /// Prints `yes` if the member is in the set, and otherwise exits with code 3
    Contains {
        #[command(flatten)]
        target: Target,
        /// The member
        #[arg(allow_negative_numbers = true)]
        member: KeyBytes,
    },
    /// Counts the members
    Size(Target),
    /// Lists the members in sorted order
    Members(ListArgs),
    /// Removes all current members
    Delete(Target),
    #[command(flatten)]
    Expiry(ExpiryCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum MapCommand {
    /// Sets the value of a field
    Set {
        #[command(flatten)]
        field: Field,
        /// The value; read from --file or standard input if omitted
        #[arg(conflicts_with = "file", allow_negative_numbers = true)]
        value: Option<OsString>,
        /// Read the value from this file; `-` is standard input
        #[arg(short, long)]
        file: Option<PathBuf>,
        /// TTL of the field, such as `30m` or `never` [default: the keyspace's TTL]
        #[arg(long, value_name = "TIME", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Adds to a counter field, and prints the result
    #[command(after_help = UNKNOWN_ADDITION)]
    Add {
        #[command(flatten)]
        field: Field,
        /// Amount to add; a negative amount subtracts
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
        /// Print the exact bytes of the value, or the digits of a counter, without a line break
        #[arg(long)]
        raw: bool,
    },
    /// Counts the fields
    Size(Target),
    /// Lists the fields and their values, sorted by name
    Fields(ListArgs),
    /// Removes all current fields
    Delete(Target),
    #[command(flatten)]
    Expiry(ExpiryCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ExpiryCommand {
    /// Lets the whole key expire; later writes keep that time
    Expire {
        #[command(flatten)]
        target: Target,
        /// Time until the key expires, such as `30m` or `never`
        #[arg(long, value_name = "TIME", value_parser = ttl)]
        ttl: Duration,
    },
    /// Removes the expiry of the key
    Persist(Target),
    /// Prints the time until the key expires
    Ttl(Target),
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
    /// Start the list at this name (inclusive)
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
            Self::Counter(Counter::Expiry(command))
            | Self::Set(Set::Expiry(command))
            | Self::Map(Map::Expiry(command)) => match command {
                ExpiryCommand::Expire { target, .. }
                | ExpiryCommand::Persist(target)
                | ExpiryCommand::Ttl(target) => target,
            },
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
