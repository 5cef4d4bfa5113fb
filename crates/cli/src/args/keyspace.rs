//! Options of commands for keyspaces.

use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use dynamokv::gossip::KeyspaceSettings;

use super::ConfirmArgs;
use super::certs::time;
use crate::error::Error;
use crate::node::Connect;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyspaceCommand {
    /// Creates a keyspace with these settings; fails if it exists
    Create(KeyspaceArgs),
    /// Changes the settings that are named, and keeps the others
    Update(UpdateKeyspaceArgs),
    /// Replaces all settings of a keyspace; those that are left out get their defaults
    Set(KeyspaceArgs),
    /// Deletes all keys of a keyspace, and keeps its settings
    Clear(DropKeyspaceArgs),
    /// Deletes all keys of a keyspace, and its settings
    Drop(DropKeyspaceArgs),
    /// Deletes the late keys of a keyspace: those of members that were away at its creation
    Discard(DropKeyspaceArgs),
    /// Shows the settings and the size of one keyspace
    Show(ShowKeyspaceArgs),
    /// Lists the keyspaces that were created, and others with data if they are found quickly
    List(ListKeyspacesArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ListKeyspacesArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// List all that have data, with their keys and bytes, however long it takes to read all data
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateKeyspaceArgs {
    #[command(flatten)]
    pub(crate) keyspace: KeyspaceArgs,
    /// Give these settings their defaults again, separated by commas
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    unset: Vec<Setting>,
}

/// A setting that can be taken away.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Setting {
    Ttl,
    ReadQuorum,
    WriteQuorum,
    Strict,
    LastWriter,
    NonAtomic,
    ValueBytesMax,
    KeysMax,
    BytesMax,
    RequestsPerSecond,
}

impl UpdateKeyspaceArgs {
    /// Returns the changes as a node takes them, such as `-strict` and `keys-max=5`.
    pub(crate) fn changes(&self) -> Result<Vec<String>, Error> {
        let set = self.keyspace.settings().to_string();
        let mut changes: Vec<String> = set.split_whitespace().map(str::to_owned).collect();
        for flag in self.unset.iter().filter_map(Setting::to_possible_value) {
            let name = flag.get_name().replace("ttl", "ttl-s");
            let flag = flag.get_name();
            if set.split([' ', '=']).any(|word| word == name) {
                return Err(Error::Usage(format!(
                    "give --{flag} or --unset {flag}, not both"
                )));
            }
            changes.push(format!("-{name}"));
        }
        Ok(changes)
    }
}

#[derive(Debug, Args)]
pub(crate) struct KeyspaceArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name of the keyspace: a-z, 0-9, `_` and `-`
    pub(crate) name: String,
    /// How writes are ordered; only a new, empty keyspace can choose [default: ordinary]
    #[arg(long)]
    pub(crate) kind: Option<KeyspaceKind>,
    /// Let values expire after this time, such as `30m`, unless a write says otherwise
    #[arg(long, value_name = "TIME", value_parser = time)]
    ttl: Option<Duration>,
    /// Refuse values that would exist for longer, and so delete tombstones sooner; only a new, empty keyspace can choose
    #[arg(long, value_name = "TIME", value_parser = time)]
    ttl_max: Option<Duration>,
    /// Number of replicas that must answer a read, unless it says otherwise
    #[arg(long, value_name = "NUMBER")]
    read_quorum: Option<NonZeroU32>,
    /// Number of replicas that must store a write, unless it says otherwise
    #[arg(long, value_name = "NUMBER")]
    write_quorum: Option<NonZeroU32>,
    /// Count only the owners of a key, never stand-ins
    #[arg(long)]
    strict: bool,
    /// Let each write or delete replace all earlier ones, by the clocks of the nodes
    #[arg(long)]
    last_writer: bool,
    /// Let Redis clients use MULTI and RENAME on several keys, which is not atomic
    #[arg(long)]
    non_atomic: bool,
    /// Greatest value in bytes
    #[arg(long, value_name = "BYTES")]
    value_bytes_max: Option<u64>,
    /// Quota of keys and items
    #[arg(long, value_name = "NUMBER", value_parser = quota)]
    keys_max: Option<NonZeroU64>,
    /// Quota of the bytes of all keys and values, in one copy
    #[arg(long, value_name = "BYTES", value_parser = quota)]
    bytes_max: Option<NonZeroU64>,
    /// Quota of requests a second, for all nodes together
    #[arg(long, value_name = "NUMBER", value_parser = quota)]
    requests_per_second: Option<NonZeroU64>,
}

fn quota(text: &str) -> Result<NonZeroU64, &'static str> {
    let wrong = |_| "write a whole number, at least 1; leave the option out for no quota";
    text.parse().map_err(wrong)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyspaceKind {
    /// Always writable; concurrent values are kept
    Ordinary,
    /// A majority decides each key; writes can have conditions
    Linearizable,
}

impl KeyspaceArgs {
    pub(crate) fn settings(&self) -> KeyspaceSettings {
        let mut settings = KeyspaceSettings::default();
        settings.linearizable = self.kind == Some(KeyspaceKind::Linearizable);
        settings.ttl_s = self.ttl.map(|ttl| ttl.as_secs());
        settings.read_quorum = self.read_quorum;
        settings.write_quorum = self.write_quorum;
        settings.strict = self.strict;
        settings.last_writer = self.last_writer;
        settings.non_atomic = self.non_atomic;
        settings.value_bytes_max = self.value_bytes_max;
        settings.ttl_max_s = self.ttl_max.and_then(|ttl| NonZeroU64::new(ttl.as_secs()));
        settings.keys_max = self.keys_max;
        settings.bytes_max = self.bytes_max;
        settings.requests_per_second = self.requests_per_second;
        settings
    }
}

#[derive(Debug, Args)]
pub(crate) struct DropKeyspaceArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name of the keyspace
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ShowKeyspaceArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name of the keyspace
    pub(crate) name: String,
}
