//! Options of commands that read and write keys.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::KeyBytes;
use super::time::{age, ttl};
use crate::node::Connect;

/// The keyspace option.
#[derive(Debug, Args)]
pub(crate) struct Keyspace {
    /// Keyspace to use
    #[arg(
        short = 'k',
        long = "keyspace",
        value_name = "NAME",
        default_value = "default",
        env = "DYNAMOKV_KEYSPACE"
    )]
    pub(crate) name: String,
}

/// The keyspace, and which replicas are asked.
#[derive(Debug, Args)]
pub(crate) struct Quorum {
    #[command(flatten)]
    pub(crate) keyspace: Keyspace,
    /// Number of replicas that must answer a read or store a write [default: as set for the
    /// keyspace or the nodes]
    #[arg(
        short = 'r',
        long,
        visible_alias = "replicas",
        value_name = "NUMBER",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub(crate) quorum: Option<u32>,
    /// Use a strict quorum: count only the replicas of the key, not fallbacks
    #[arg(long)]
    pub(crate) strict: bool,
    /// Zone in which the command runs: replicas there are asked first
    #[arg(long, env = "DYNAMOKV_ZONE")]
    pub(crate) zone: Option<String>,
}

/// The key of a value.
#[derive(Debug, Args)]
pub(crate) struct Key {
    /// The key
    pub(crate) key: KeyBytes,
    /// Use the item with this sort key instead of the key's own value
    #[arg(long, value_name = "TEXT")]
    pub(crate) sort: Option<KeyBytes>,
}

/// Options for retrying a write safely.
#[derive(Debug, Args)]
pub(crate) struct Retry {
    /// Unique id of the write, 1 to 64 bytes; a write retried with the same id is applied only once
    /// [default: random]
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) idempotency_key: Option<String>,
    /// For a retry: how long ago the first attempt was sent, such as `20s`
    #[arg(long, value_name = "TIME", value_parser = age, requires = "idempotency_key")]
    pub(crate) age: Option<Duration>,
    /// Instead of --age: when the first attempt was sent, in milliseconds since the Unix epoch
    #[arg(
        long,
        value_name = "MS",
        requires = "idempotency_key",
        conflicts_with = "age"
    )]
    pub(crate) sent_ms: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) key: Key,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
    /// Print the exact bytes of the value, without a line break; fails if the key has siblings
    #[arg(long)]
    pub(crate) raw: bool,
    /// Print the exact bytes of this sibling (concurrent value), counting from 1
    #[arg(long, value_name = "NUMBER")]
    pub(crate) sibling: Option<usize>,
    /// Skip the values already seen in the response that returned this context
    #[arg(long, value_name = "BASE64")]
    pub(crate) after: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) key: Key,
    /// The value; read from --file or standard input if omitted
    #[arg(conflicts_with = "file")]
    pub(crate) value: Option<OsString>,
    /// Read the value from this file; `-` is standard input
    #[arg(short, long)]
    pub(crate) file: Option<PathBuf>,
    /// Do not read the key first: in a keyspace with siblings, existing values stay
    #[arg(long, conflicts_with = "context")]
    pub(crate) blind: bool,
    /// Replace only the values seen in the response that returned this context; a linearizable key
    /// must not have changed since
    #[arg(long, value_name = "BASE64")]
    pub(crate) context: Option<String>,
    /// Write only if the key does not exist; needs a linearizable keyspace
    #[arg(long, conflicts_with_all = ["if_version", "context", "blind"])]
    pub(crate) if_absent: bool,
    /// Compare-and-set: write only if the key has this version; needs a linearizable keyspace
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["context", "blind"])]
    pub(crate) if_version: Option<u64>,
    /// Media type, stored with the value
    #[arg(long, value_name = "TYPE")]
    pub(crate) content_type: Option<String>,
    /// Time to live (TTL) of the value, such as `30m` or `never` [default: the keyspace's TTL]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Keep the key's current expiry time. A missing key is created only if you also pass --ttl
    #[arg(long, conflicts_with = "blind")]
    pub(crate) keep_ttl: bool,
    #[command(flatten)]
    pub(crate) retry: Retry,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

#[derive(Debug, Args)]
pub(crate) struct TouchArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) key: Key,
    /// New TTL, such as `30m` or `never` [default: the keyspace's TTL]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Renew only if the key has this version; needs a linearizable keyspace
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_version: Option<u64>,
    #[command(flatten)]
    pub(crate) retry: Retry,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) key: Key,
    /// Delete only if the key has this version; needs a linearizable keyspace
    #[arg(long, value_name = "VERSION", conflicts_with = "context")]
    pub(crate) if_version: Option<u64>,
    /// Delete only the values seen in the response that returned this context; a linearizable key
    /// must not have changed since
    #[arg(long, value_name = "BASE64")]
    pub(crate) context: Option<String>,
    /// Delete all data of the key: its value, its items, and its counter, set or map
    #[arg(long, conflicts_with_all = ONE_VALUE, conflicts_with_all = ["items", "from", "to"])]
    pub(crate) all: bool,
    /// Delete the key's items instead of its value; --from and --to limit the range
    #[arg(long, conflicts_with_all = ONE_VALUE)]
    pub(crate) items: bool,
    /// Lower bound of the sort keys (inclusive)
    #[arg(long, value_name = "TEXT", requires = "items", conflicts_with_all = ONE_VALUE)]
    pub(crate) from: Option<KeyBytes>,
    /// Upper bound of the sort keys (exclusive)
    #[arg(long, value_name = "TEXT", requires = "items", conflicts_with_all = ONE_VALUE)]
    pub(crate) to: Option<KeyBytes>,
    #[command(flatten)]
    pub(crate) retry: Retry,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

/// The options of `delete` that a range or a whole key cannot have.
const ONE_VALUE: [&str; 6] = [
    "sort",
    "context",
    "if_version",
    "idempotency_key",
    "age",
    "sent_ms",
];

#[derive(Debug, Args)]
pub(crate) struct RangeArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// The key
    pub(crate) key: KeyBytes,
    /// Lower bound of the sort keys (inclusive)
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) from: KeyBytes,
    /// Upper bound of the sort keys (exclusive)
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) to: KeyBytes,
    /// Stop after this number of items
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
    /// List the items in descending order
    #[arg(long)]
    pub(crate) reverse: bool,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

#[derive(Debug, Args)]
pub(crate) struct KeysArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) keyspace: Keyspace,
    /// List only keys that hold items or a CRDT (counter, set or map)
    #[arg(long)]
    pub(crate) items: bool,
    /// List every key with the types of its data: value, items, counter, set or map
    #[arg(long, conflicts_with = "items")]
    pub(crate) types: bool,
    /// List only keys that start with this text
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: Option<KeyBytes>,
    /// Stop after this number of keys
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
}
