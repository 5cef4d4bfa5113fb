//! The commands that only linearizable keys have, and their options.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::KeyBytes;
use super::data::{Keyspace, Repeat, ttl};
use crate::node::Connect;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Adds to the number in a linearizable key, and prints the result
    Increment(IncrementArgs),
    /// Ends a write to a linearizable key whose outcome is unknown, and says whether it was applied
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
    /// The amount; a negative one subtracts
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    pub(crate) by: i64,
    /// Refuse a step down to less than this
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub(crate) min: Option<i64>,
    /// Refuse a step up to more than this
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub(crate) max: Option<i64>,
    /// Let a key that this creates expire after this time, such as `30m`, or `never` [default: that
    /// of the keyspace]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,
    #[command(flatten)]
    pub(crate) repeat: Repeat,
    #[command(flatten)]
    pub(crate) keyspace: Keyspace,
}

#[derive(Debug, Args)]
#[command(mut_arg("idempotency_key", |arg| arg.required(true).help("That of the write")))]
pub(crate) struct SettleArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// The key
    pub(crate) key: KeyBytes,
    #[command(flatten)]
    pub(crate) repeat: Repeat,
    #[command(flatten)]
    pub(crate) keyspace: Keyspace,
}
