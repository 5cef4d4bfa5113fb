//! Options of commands for keyspaces.

use std::num::NonZeroU64;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use dynamokv::api::{KeyspaceQuorum, KeyspaceSettings};

use super::ConfirmArgs;
use super::time::time;
use crate::error::Error;
use crate::node::Connect;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyspaceCommand {
    /// Creates a keyspace; succeeds if it exists with these settings
    Create(KeyspaceArgs),
    /// Changes the given settings, and keeps the others
    Update(UpdateKeyspaceArgs),
    /// Deletes all keys of a keyspace, and keeps its settings
    Clear(DropKeyspaceArgs),
    /// Deletes all keys of a keyspace, and its settings
    Drop(DropKeyspaceArgs),
    /// Deletes only the late keys of a keyspace
    ///
    /// Late keys come from nodes that were unreachable when the keyspace was created, and are
    /// hidden from clients. To save them first, use `dynamokv export --late-keys`.
    Discard(DropKeyspaceArgs),
    /// Shows the settings and the size of one keyspace
    Show(ShowKeyspaceArgs),
    /// Lists the keyspaces
    ///
    /// `not created` marks a keyspace that has data but no settings of its own, such as `default`.
    List(ListKeyspacesArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ListKeyspacesArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// List every keyspace that has data, with its size. This scans all data and can be slow
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateKeyspaceArgs {
    #[command(flatten)]
    pub(crate) keyspace: KeyspaceArgs,
    /// Reset these settings to their defaults, separated by commas
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    unset: Vec<Setting>,
}

/// A setting that can be taken away.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Setting {
    Ttl,
    CrdtTtl,
    ReadQuorum,
    WriteQuorum,
    Strict,
    NonAtomic,
    NonExclusiveNx,
    RedisSiblings,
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

        if self.keyspace.kind == Some(KeyspaceKind::Siblings) {
            changes.push("-last-writer -linearizable".to_owned());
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
    /// What happens to concurrent writes; fixed at the creation [default: siblings]
    #[arg(long)]
    pub(crate) kind: Option<KeyspaceKind>,
    /// Default TTL of values, such as `30m`; a write can override it. Counters need --crdt-ttl
    /// instead
    #[arg(long, value_name = "TIME", value_parser = time)]
    ttl: Option<Duration>,
    /// Let each counter, set and map expire as a whole, this long after its last write
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(crate) crdt_ttl: Option<Duration>,
    /// Maximum TTL, which lets tombstones be removed sooner; can be chosen only for a new, empty
    /// keyspace
    #[arg(long, value_name = "TIME", value_parser = time)]
    ttl_max: Option<Duration>,
    /// Default number of replicas that must answer a read (R), or `local` for a majority of those
    /// in the zone that takes the request
    #[arg(long, value_name = "QUORUM", value_parser = KeyspaceQuorum::of_reads)]
    read_quorum: Option<KeyspaceQuorum>,
    /// Default number of replicas that must store a write (W), `local`, or `each-zone` for a
    /// majority in every zone
    #[arg(long, value_name = "QUORUM", value_parser = KeyspaceQuorum::of_writes)]
    write_quorum: Option<KeyspaceQuorum>,
    /// Use strict quorums: count only the replicas of a key, never fallbacks
    #[arg(long)]
    strict: bool,
    /// The same as --kind last-writer
    #[arg(long)]
    last_writer: bool,
    /// Let Redis clients use MULTI, MSET and RENAME on several keys, which is not atomic
    #[arg(long)]
    non_atomic: bool,
    /// Let Redis clients use SETNX, and SET with NX or XX, in a keyspace with siblings. Two clients
    /// can both succeed, so these are no locks
    #[arg(long)]
    non_exclusive_nx: bool,
    /// Let Redis clients write to a keyspace with siblings, where two INCRs can return one number.
    /// --non-exclusive-nx and a quorum by name imply it
    #[arg(long)]
    redis_siblings: bool,
    /// Maximum size of a value in bytes
    #[arg(long, value_name = "BYTES")]
    value_bytes_max: Option<u64>,
    /// Quota for the number of keys and items
    #[arg(long, value_name = "NUMBER", value_parser = quota)]
    keys_max: Option<NonZeroU64>,
    /// Quota for the total size of keys and values, not counting replication
    #[arg(long, value_name = "BYTES", value_parser = quota)]
    bytes_max: Option<NonZeroU64>,
    /// Quota for requests per second across all nodes
    #[arg(long, value_name = "NUMBER", value_parser = quota)]
    requests_per_second: Option<NonZeroU64>,
    /// Make the change without asking, even if it makes stored data unusable
    #[arg(short, long)]
    pub(crate) yes: bool,
}

fn quota(text: &str) -> Result<NonZeroU64, &'static str> {
    let wrong = |_| "write a whole number, at least 1; leave the option out for no quota";
    text.parse().map_err(wrong)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyspaceKind {
    /// Eventually consistent: any W nodes can accept a write, and concurrent values are kept
    Siblings,
    /// Eventually consistent, and only the latest of concurrent values is kept
    LastWriter,
    /// Supports compare-and-set and locks; needs a majority of each key's replicas
    Linearizable,
}

impl KeyspaceArgs {
    pub(crate) fn settings(&self) -> KeyspaceSettings {
        let mut settings = KeyspaceSettings::default();
        settings.linearizable = self.kind == Some(KeyspaceKind::Linearizable);
        settings.ttl_s = self.ttl.map(|ttl| ttl.as_secs());
        settings.read_quorum = self.read_quorum;
        settings.write_quorum = self.write_quorum;
        settings.crdt_ttl_s = self.crdt_ttl.map(|ttl| ttl.as_secs());
        settings.non_exclusive_nx = self.non_exclusive_nx;
        settings.redis_siblings = self.redis_siblings;
        settings.strict = self.strict;
        settings.last_writer = self.last_writer || self.kind == Some(KeyspaceKind::LastWriter);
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
