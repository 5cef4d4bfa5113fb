//! The command line.

mod backup;
mod bench;
mod certs;
mod change;
mod console;
pub(crate) mod crdt;
mod data;
mod directory;
mod examples;
pub(crate) mod groups;
mod key;
mod keyspace;
pub(crate) mod linearizable;
mod lookup;
mod parse;
mod profile;
mod rows;
mod secret;
mod status;
mod suggest;
mod time;
mod token;
mod variables;
mod watch;

pub(crate) use backup::{
    BackupCommand, BackupLocation, ChosenBackup, CreateBackupArgs, PruneArgs, RestoreBackupArgs,
};
pub(crate) use bench::{BENCH_KEYSPACE, BenchArgs, Mode};
pub(crate) use certs::{
    CertsCommand, ClientCertArgs, CreateArgs, NodeCertsArgs, RenewArgs, SerialArgs,
};
pub(crate) use change::{
    CancelArgs, ConfirmArgs, Flags, JoinArgs, LeaveArgs, RemoveArgs, ReplaceArgs, SetPlaceArgs,
    SetReplicasArgs, SettingsArgs, SpaceArgs,
};
pub(crate) use console::{ConsoleArgs, EventsArgs, PageArgs, TopArgs};
pub(crate) use data::{
    DeleteArgs, GetArgs, Key, KeysArgs, Keyspace, PutArgs, Quorum, RangeArgs, Retry, TouchArgs,
};
pub(crate) use directory::{RejoinArgs, RestoreArgs, VerifyArgs};
pub(crate) use key::KeyBytes;
pub(crate) use keyspace::{
    DropKeyspaceArgs, KeyspaceArgs, KeyspaceCommand, KeyspaceKind, ListKeyspacesArgs,
    ShowKeyspaceArgs, UpdateKeyspaceArgs,
};
pub(crate) use parse::{NoCommand, command_line, parse};
pub(crate) use rows::{ExportArgs, ImportArgs, ImportSource};
pub(crate) use secret::SecretCommand;
pub(crate) use status::{Check, StatusArgs};
pub(crate) use token::{CreateTokenArgs, RevokeTokenArgs, TokenCommand};
pub(crate) use watch::{WatchArgs, WatchType};

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use dynamokv::NodeConfig;
use dynamokv_gateway::GatewayConfig;

use crate::node::Connect;
use crate::output::{Colours, Format};

const FOOTER: &str = "\
Run `dynamokv help COMMAND` for the options and examples of a command.
Commands connect to 127.0.0.1:7070 unless you pass --node HOST:PORT.
Use --output json in scripts, and --version to print the version.

Exit codes: 0 success, 1 failure, 2 wrong usage, 3 not found, 4 not applied,
5 outcome unknown, 6 refused, 7 not confirmed.";

/// Reads and writes keys, shows and changes the cluster, and runs nodes.
#[derive(Debug, Parser)]
#[command(
    name = "dynamokv",
    version,
    about = "DynamoKV, a replicated key-value store",
    after_help = FOOTER,
    propagate_version = true
)]
pub(crate) struct Cli {
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t,
        env = "DYNAMOKV_OUTPUT"
    )]
    pub(crate) output: Format,
    /// When to use colours
    #[arg(long, global = true, value_enum, default_value_t, value_name = "WHEN")]
    pub(crate) color: Colours,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Reads the value of a key
    ///
    /// If concurrent writes have left several values (siblings), all of them are listed.
    Get(GetArgs),
    /// Writes a value to a key
    ///
    /// By default, the new value replaces all current values of the key, which the command reads
    /// first. If that read fails, the write still goes ahead.
    Put(PutArgs),
    /// Changes the TTL of a key without changing its value
    ///
    /// For a counter, set or map, use its `expire` command instead.
    Touch(TouchArgs),
    /// Deletes the value of a key, its items, or all of its data
    Delete(DeleteArgs),
    #[command(flatten)]
    Crdt(crdt::Command),
    #[command(flatten)]
    Linearizable(linearizable::Command),
    /// Lists the keys of a keyspace
    ///
    /// By default, lists each key once, whatever it holds, in no particular order.
    Keys(KeysArgs),
    /// Lists the items of a key, ordered by sort key
    ///
    /// An item is one of many values stored under the same key. Write one with `dynamokv put KEY
    /// VALUE --sort SORT_KEY`.
    Range(RangeArgs),
    /// Prints a key, and prints it again whenever it changes
    ///
    /// If its node fails, the command switches to another. During an outage, it warns and keeps
    /// retrying.
    Watch(WatchArgs),
    /// Shows the health of one node or of all nodes
    Status(StatusArgs),
    /// Lists the nodes of the cluster, and which of them are down
    ///
    /// STATUS shows whether a node is joining, leaving or being removed, and LIVE whether it
    /// answers. RING shows `member` for a node that stores data, and `next` for a node that is
    /// joining.
    Members(MembersArgs),
    /// Shows how partitions are spread over nodes and zones
    ///
    /// Also shows the membership change in progress, and what that change is waiting for. Nodes
    /// that show the same fingerprint have the same ring.
    ///
    /// COPIES counts the partitions that a node stores, and FIRST those for which it is the first
    /// replica. SHARE is the node's share of all copies, and FAIR the ideal share for its weight.
    Ring(Connect),
    /// Shows the replicas of a key, and the copy on each
    ///
    /// STATE is a hash of the copy, so nodes with the same STATE agree. The copy is the key's
    /// value, or else its counter. A set or map has a copy of each element: name one with --member
    /// or --field.
    Locate(LocateArgs),
    /// Shows writes kept for unreachable replicas (hinted handoff)
    ///
    /// OBJECTS counts the waiting hints. Beyond `hints-max`, the node tracks whole RANGES of the
    /// ring instead. LAST is the time since the last delivery.
    Hints(NodeOrAll),
    /// Shows the data transfers of a membership change
    Transfers(TransfersArgs),
    /// Shows which replicas differ (anti-entropy)
    ///
    /// COUNTED shows how many Merkle tree buckets are up to date. The second table compares the
    /// node with each other replica.
    Exchanges(NodeOrAll),
    /// Shows the progress and errors of background workers
    ///
    /// A worker is in `backoff` after a failed round. A worker that changes data is `suspended`
    /// until the other members have accepted the node after its start.
    Workers(NodeOrAll),
    /// Shows the load per keyspace, and the hottest and largest keys
    ///
    /// Rates are averaged over about 30 s, and the hottest keys are sampled. The row `*` counts
    /// invalid keyspace names, names with only denied requests, and keyspaces beyond the first 100.
    Top(TopArgs),
    /// Lists recent starts, failures, problems and admin commands
    ///
    /// Each node keeps its last 1,000 events. In JSON, admin commands have the kind `order`.
    Events(EventsArgs),
    /// Opens the web console of a cluster in your browser
    Console(ConsoleArgs),
    /// Runs a temporary five-node cluster to experiment with
    ///
    /// A web console lets you kill nodes and partition the network. Ctrl-C stops the cluster and
    /// deletes its data.
    Playground(PageArgs),
    /// Creates and restores backups of the whole cluster
    ///
    /// A backup holds one copy of all data, in a directory or in S3, and can be restored into any
    /// cluster. To copy the disk of one node instead, use `dynamokv snapshot`.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Exports a keyspace as JSON Lines or CSV
    Export(ExportArgs),
    /// Imports JSON Lines, CSV, or the keys of a Redis server
    Import(ImportArgs),
    /// Takes a snapshot of a node's data directory
    ///
    /// Each node writes the snapshot into its own `snapshot-dir`, and `dynamokv restore` turns it
    /// back into a data directory. To back up the whole cluster, use `dynamokv backup create`.
    Snapshot(SnapshotArgs),
    /// Restores one node's snapshot (for backups: `backup restore`)
    ///
    /// This command works offline: it creates a data directory from a snapshot that `dynamokv
    /// snapshot` took, and checks it for damage. Start the node on the
    /// new directory afterwards. To load a backup into a running cluster, use
    /// `dynamokv backup restore` instead.
    Restore(RestoreArgs),
    /// Prepares a removed node to join again with its data
    ///
    /// Run this command while the node is stopped. The node gets a new id.
    Rejoin(RejoinArgs),
    /// Checks a snapshot or a stopped node's data for damage
    ///
    /// Checks the current version of every record. Damage to overwritten or removed data may go
    /// unreported. Nothing is changed unless you pass --accept-loss. To check a backup, use
    /// `dynamokv backup verify`.
    Verify(VerifyArgs),
    /// Removes a running node after moving its data to other nodes
    Leave(LeaveArgs),
    /// Removes a dead node or zone, and rebuilds its data elsewhere
    Remove(RemoveArgs),
    /// Changes the weight or the zone of a node
    SetPlace(SetPlaceArgs),
    /// Changes the number of replicas of each key
    SetReplicas(SetReplicasArgs),
    /// Takes back a membership change that is not committed yet
    ///
    /// Works for a join, a leave, or a change of weight, zone or replicas, while it is queued or
    /// still copies data. Without NODE or --replicas, all requests are cancelled. The removal of a
    /// dead node cannot be cancelled.
    Cancel(CancelArgs),
    /// Shows or changes cluster-wide settings
    Settings(SettingsArgs),
    /// Creates, configures, lists and drops keyspaces
    ///
    /// A keyspace is a named set of keys with its own consistency, TTL, quorums and quotas.
    #[command(subcommand)]
    Keyspace(KeyspaceCommand),
    /// Runs a node
    ///
    /// At the first start, pass --single to create a one-node cluster, --bootstrap to create a
    /// replicated cluster, or --seed to join an existing cluster.
    Serve(Flags<NodeConfig>),
    /// Runs a new node that joins the cluster
    ///
    /// Shows how much data would move, asks for confirmation, and then runs the node. Use `dynamokv
    /// serve` for later starts.
    Join(JoinArgs),
    /// Runs a new node in place of a dead one
    ///
    /// Shows how much data would move, asks for confirmation, and then runs the node. Use `dynamokv
    /// serve` for later starts.
    Replace(ReplaceArgs),
    /// Runs a gateway for HTTP, gRPC and Redis clients
    ///
    /// A gateway stores no data. It forwards each request to a replica of the key.
    Gateway(Flags<GatewayConfig>),
    /// Creates the secret that secures a cluster
    ///
    /// Nodes and gateways that share a secret use TLS, without any certificate files.
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Issues, renews and denies TLS certificates
    #[command(subcommand)]
    Certs(CertsCommand),
    /// Creates, lists and revokes access tokens
    ///
    /// An access token identifies a client that has no certificate.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Generates load, and measures throughput and latency
    ///
    /// Overwrites the keys `user0000000000000000` and up, by default in the keyspace `bench`.
    /// Failed requests are counted by kind, and excluded from the latencies.
    Bench(BenchArgs),
    /// Prints a completion script for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Writes the man pages into a directory
    Man {
        /// The directory; created if missing
        directory: PathBuf,
    },
}

/// One node, or all of them.
#[derive(Debug, Args)]
pub(crate) struct NodeOrAll {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name, id or id prefix of the node [default: the node that you connect to]
    #[arg(value_name = "NODE", conflicts_with = "all")]
    pub(crate) target: Option<String>,
    /// Query each node of the cluster
    #[arg(short, long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct MembersArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Include nodes that have left
    #[arg(long)]
    pub(crate) left: bool,
}

#[derive(Debug, Args)]
pub(crate) struct LocateArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// The key
    pub(crate) key: KeyBytes,
    #[command(flatten)]
    pub(crate) keyspace: Keyspace,
    /// Show the copies of this member of a set
    #[arg(long, conflicts_with = "field", allow_negative_numbers = true)]
    pub(crate) member: Option<KeyBytes>,
    /// Show the copies of this field of a map
    #[arg(long, allow_negative_numbers = true)]
    pub(crate) field: Option<KeyBytes>,
    /// Query every node, not only those that should have a copy
    #[arg(short, long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TransfersArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Show progress until the membership change has finished
    #[arg(short, long)]
    pub(crate) watch: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name of the directory to create: 1 to 64 characters of a-z, 0-9, `_` and `-`
    pub(crate) name: String,
    /// Names, ids or id prefixes of the nodes [default: all nodes given by --node]
    #[arg(value_name = "NODE", value_delimiter = ',', conflicts_with = "all")]
    pub(crate) targets: Vec<String>,
    /// Take a snapshot on every node of the cluster
    #[arg(short, long)]
    pub(crate) all: bool,
}
