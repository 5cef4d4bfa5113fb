//! The commands that only linearizable keys have, and their options.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::KeyBytes;
use super::data::{Keyspace, Retry};
use super::time::ttl;
use crate::node::Connect;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Atomically adds to a number in a linearizable keyspace
    Increment(IncrementArgs),
    /// Resolves a linearizable write whose outcome is unknown
    ///
    /// Reports whether the write was applied. If it was not, the write is cancelled and can never
    /// be applied later.
    #[command(
        after_help = "Exit codes: 0 applied, 3 not applied and never will be; after any other, the outcome is still unknown."
    )]
    Settle(SettleArgs),
}

#[derive(Debug, Args)]
pub(crate) struct IncrementArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// The key
    pub(crate) key: KeyBytes,
    /// Amount to add; a negative amount subtracts
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    pub(crate) by: i64,
    /// Refuse to decrease the number below this limit
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub(crate) min: Option<i64>,
    /// Refuse to increase the number above this limit
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub(crate) max: Option<i64>,
    /// TTL of the key if this command creates it, such as `30m` or `never` [default: the keyspace's
    /// TTL]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,
    #[command(flatten)]
    pub(crate) retry: Retry,
    #[command(flatten)]
    pub(crate) keyspace: Keyspace,
}

#[derive(Debug, Args)]
#[command(mut_arg("idempotency_key", |arg| arg.required(true).help("Idempotency key of the write")))]
pub(crate) struct SettleArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// The key
    pub(crate) key: KeyBytes,
    #[command(flatten)]
    pub(crate) retry: Retry,
    #[command(flatten)]
    pub(crate) keyspace: Keyspace,
}
