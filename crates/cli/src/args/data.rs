//! Options of commands that read and write keys.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::KeyBytes;
use super::certs::time;
use crate::node::Connect;

/// The keyspace option.
#[derive(Debug, Args)]
pub(crate) struct Keyspace {
    /// Keyspace of the key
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
    /// Number of replicas that must answer a read or store a write [default: that of the nodes]
    #[arg(
        short = 'r',
        long,
        visible_alias = "replicas",
        value_name = "NUMBER",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub(crate) quorum: Option<u32>,
    /// Count only the owners of the key, not stand-ins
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
    /// Sort key: use this item of the key
    #[arg(long, value_name = "TEXT")]
    pub(crate) sort: Option<KeyBytes>,
}

/// Options that make several commands one write.
#[derive(Debug, Args)]
pub(crate) struct Repeat {
    /// Name of the write, 1 to 64 bytes: attempts with the same one are applied once [default: a
    /// new one]
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) idempotency_key: Option<String>,
    /// Time since the first attempt with this idempotency key was sent, such as `20s`
    #[arg(long, value_name = "TIME", value_parser = age, requires = "idempotency_key")]
    pub(crate) age: Option<Duration>,
    /// When that attempt was sent, in milliseconds since the Unix epoch; instead of --age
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
    /// Write only the bytes of the value; fails if there are several
    #[arg(long)]
    pub(crate) raw: bool,
    /// Write only the bytes of this one of several concurrent values, counted from 1
    #[arg(long, value_name = "NUMBER")]
    pub(crate) sibling: Option<usize>,
    /// Return only values that this context of an earlier response does not cover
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
    /// Do not read the key first: existing values stay as siblings
    #[arg(long, conflicts_with = "context")]
    pub(crate) blind: bool,
    /// Replace the values that this context of an earlier response covers, instead of reading first
    #[arg(long, value_name = "BASE64")]
    pub(crate) context: Option<String>,
    /// Write only if the key does not exist; needs a linearizable keyspace
    #[arg(long, conflicts_with_all = ["if_version", "context", "blind"])]
    pub(crate) if_absent: bool,
    /// Write only if the key has this version; needs a linearizable keyspace
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["context", "blind"])]
    pub(crate) if_version: Option<u64>,
    /// Media type, stored with the value
    #[arg(long, value_name = "TYPE")]
    pub(crate) content_type: Option<String>,
    /// Let the value expire after this time, such as `30m`, or `never` [default: that of the
    /// keyspace]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Keep the ttl: the value expires when the present one does; a key that does not exist is
    /// created only with --ttl
    #[arg(long, conflicts_with = "blind")]
    pub(crate) keep_ttl: bool,
    #[command(flatten)]
    pub(crate) repeat: Repeat,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

#[derive(Debug, Args)]
pub(crate) struct TouchArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) key: Key,
    /// Let the values expire after this time, such as `30m`, or `never` [default: that of the
    /// keyspace]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Renew only if the key has this version; needs a linearizable keyspace
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_version: Option<u64>,
    #[command(flatten)]
    pub(crate) repeat: Repeat,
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
    /// Delete the values that this context of an earlier response covers, instead of reading first
    #[arg(long, value_name = "BASE64")]
    pub(crate) context: Option<String>,
    /// Delete the items of the key instead of its value: all of them, or those of --from and --to
    #[arg(long, conflicts_with_all = ONE_VALUE)]
    pub(crate) items: bool,
    /// Only items with this sort key or a greater one
    #[arg(long, value_name = "TEXT", requires = "items", conflicts_with_all = ONE_VALUE)]
    pub(crate) from: Option<String>,
    /// Only items with a lesser sort key
    #[arg(long, value_name = "TEXT", requires = "items", conflicts_with_all = ONE_VALUE)]
    pub(crate) to: Option<String>,
    #[command(flatten)]
    pub(crate) repeat: Repeat,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
}

/// The options of `delete` that a range cannot have.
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
    /// Only items with this sort key or a greater one
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) from: KeyBytes,
    /// Only items with a lesser sort key
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) to: KeyBytes,
    /// Stop after this number of items
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
    /// Show the greatest sort key first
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
    /// List the keys that have items, a counter, a set or a map, instead of those that have a value
    #[arg(long)]
    pub(crate) items: bool,
    /// List only keys that start with this text
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: Option<KeyBytes>,
    /// Stop after this number of keys
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
}

pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    match text {
        "never" => Ok(Duration::ZERO),
        text => match span(text)? {
            Duration::ZERO => Err("must be more than 0, or `never`".to_owned()),
            ttl => Ok(ttl),
        },
    }
}

fn age(text: &str) -> Result<Duration, String> {
    match text {
        "0s" => Ok(Duration::ZERO),
        text => span(text),
    }
}

fn span(text: &str) -> Result<Duration, String> {
    match text.strip_suffix("ms").map(str::parse) {
        Some(Ok(ms)) => Ok(Duration::from_millis(ms)),
        _ if text.ends_with(['s', 'm', 'h', 'd']) => time(text),
        _ => Err("write a number and a unit: `90d`, `12h`, `30m`, `45s` or `300ms`".to_owned()),
    }
}
