//! The command line.

mod backup;
mod bench;
mod certs;
mod change;
mod console;
pub(crate) mod crdt;
mod data;
mod folder;
mod key;
mod keyspace;
pub(crate) mod linearizable;
mod parse;
mod profile;
mod rows;
mod security;
mod suggest;
mod token;
mod watch;

pub(crate) use backup::{
    BackupCommand, BackupPlace, ChosenBackup, CreateBackupArgs, PruneArgs, RestoreBackupArgs,
};
pub(crate) use bench::{BenchArgs, Mode};
pub(crate) use certs::{CertsCommand, ClientCertArgs, CreateArgs, NodeCertsArgs, SerialArgs};
pub(crate) use change::{
    ConfirmArgs, Flags, JoinArgs, LeaveArgs, RemoveArgs, ReplaceArgs, SetPlaceArgs,
    SetReplicasArgs, SettingsArgs,
};
pub(crate) use console::{ConsoleArgs, EventsArgs, PageArgs, TopArgs};
pub(crate) use data::{
    DeleteArgs, GetArgs, Key, KeysArgs, Keyspace, PutArgs, Quorum, RangeArgs, Repeat, TouchArgs,
};
pub(crate) use folder::{RejoinArgs, RestoreArgs, VerifyArgs};
pub(crate) use key::KeyBytes;
pub(crate) use keyspace::{
    DropKeyspaceArgs, KeyspaceArgs, KeyspaceCommand, ListKeyspacesArgs, ShowKeyspaceArgs,
    UpdateKeyspaceArgs,
};
pub(crate) use parse::{NoCommand, command_line, parse};
pub(crate) use rows::{ExportArgs, ImportArgs, ImportSource};
pub(crate) use security::SecurityArgs;
pub(crate) use token::{CreateTokenArgs, RevokeTokenArgs, TokenCommand};
pub(crate) use watch::{WatchArgs, WatchType};

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use dynamokv::NodeConfig;
use dynamokv_gateway::GatewayConfig;

use crate::node::Connect;
use crate::output::{Colours, Format};

/// Reads and writes keys, shows and changes the cluster, and runs nodes.
#[derive(Debug, Parser)]
#[command(
    name = "dynamokv",
    version,
    about = "DynamoKV: reads and writes keys, shows and changes the cluster, and runs nodes",
    after_help = "Exit codes: 0 success, 1 failure, 2 wrong usage, 3 not found, 4 not applied, 5 outcome unknown, 6 refused, 7 not confirmed.",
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
    /// Reads the values of a key
    Get(GetArgs),
    /// Writes a value; replaces the values that the key has now
    Put(PutArgs),
    /// Gives the values of a key a new ttl, and leaves them as they are
    Touch(TouchArgs),
    /// Deletes the values that a key has now, or its items
    Delete(DeleteArgs),
    #[command(flatten)]
    Crdt(crdt::Command),
    #[command(flatten)]
    Linearizable(linearizable::Command),
    /// Lists the keys of a keyspace
    Keys(KeysArgs),
    /// Shows the items of a key in the order of their sort keys
    Range(RangeArgs),
    /// Shows a key, its items, or its counter, set or map, and again after each change
    Watch(WatchArgs),
    /// Shows the state and the problems of a node, or of all nodes
    Status(NodeOrAll),
    /// Lists the nodes, as one node knows them
    Members(MembersArgs),
    /// Shows the share of each node, the balance, and the open membership change
    Ring(Connect),
    /// Shows the owners of a key, and each node's copy of it
    Locate(LocateArgs),
    /// Shows the hints: writes that nodes keep for unreachable replicas
    Hints(NodeOrAll),
    /// Shows the data transfers of the open membership change
    Transfers(TransfersArgs),
    /// Shows how the copies of a node compare with those of the other owners
    Exchanges(NodeOrAll),
    /// Shows the background workers of a node, with their progress and last errors
    Workers(NodeOrAll),
    /// Shows the load and the data of each keyspace, and the hottest and the largest keys
    Top(TopArgs),
    /// Shows what has happened: starts, failures, joins, orders and problems
    Events(EventsArgs),
    /// Serves the console of a cluster to a browser on this machine
    Console(ConsoleArgs),
    /// Starts five nodes in a temporary folder, and a console with buttons that break them
    Playground(PageArgs),
    /// Backs up the cluster to a folder or to S3, and restores that into any cluster
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Writes the keys of a keyspace as JSON Lines or CSV
    Export(ExportArgs),
    /// Writes an export, any file of CSV or JSON Lines, or the keys of a Redis into the cluster
    Import(ImportArgs),
    /// Has nodes write a snapshot of their data into their `snapshot-dir`
    Snapshot(SnapshotArgs),
    /// Creates a data directory from a snapshot; then start the node as usual
    Restore(RestoreArgs),
    /// Turns a removed node into a new one, which joins the cluster again and returns its data
    Rejoin(RejoinArgs),
    /// Checks every record of a data directory or snapshot that no node uses, without changing it
    Verify(VerifyArgs),
    /// Removes a live node from the cluster, after it has transferred its data
    Leave(LeaveArgs),
    /// Removes a dead node; the new owners copy its data from the remaining replicas
    Remove(RemoveArgs),
    /// Changes the weight or the zone of a node
    SetPlace(SetPlaceArgs),
    /// Changes the number of copies of each key
    SetReplicas(SetReplicasArgs),
    /// Shows or changes the settings of the whole cluster
    Settings(SettingsArgs),
    /// Shows or changes the settings of keyspaces, or drops one: expiry, quorums, limits
    #[command(subcommand)]
    Keyspace(KeyspaceCommand),
    /// Runs a node: --single for a cluster of one, --bootstrap to found a cluster, --seed to join
    /// one
    Serve(Flags<NodeConfig>),
    /// Shows how much data would move to a new node, then runs it like `serve`
    Join(JoinArgs),
    /// Shows how much data would move to the replacement of a dead node, then runs it
    Replace(ReplaceArgs),
    /// Runs a gateway: accepts HTTP and gRPC, and sends each request to a replica of its key
    Gateway(Flags<GatewayConfig>),
    /// Creates certificates for nodes and clients
    #[command(subcommand)]
    Certs(CertsCommand),
    /// Creates, lists and revokes tokens, which identify clients without a certificate
    #[command(subcommand)]
    Token(TokenCommand),
    /// Measures the throughput and latency of the cluster under load
    Bench(BenchArgs),
    /// Prints a completion script for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Writes the manual pages into a folder
    Man {
        /// The folder; created if missing
        folder: PathBuf,
    },
}

/// One node, or all of them.
#[derive(Debug, Args)]
pub(crate) struct NodeOrAll {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// The node: its name, its id, or the first digits of the id [default: the one that is asked]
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
    /// Query every node, not only those that should have a copy
    #[arg(short, long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TransfersArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Show progress until the open change is finished
    #[arg(short, long)]
    pub(crate) watch: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name of the folder to create: 1 to 64 characters of a-z, 0-9, `_` and `-`
    pub(crate) name: String,
    /// The nodes: each by its name, its id, or the first digits of the id [default: all of --node]
    #[arg(value_name = "NODE", value_delimiter = ',', conflicts_with = "all")]
    pub(crate) targets: Vec<String>,
    /// Each node of the cluster
    #[arg(short, long)]
    pub(crate) all: bool,
}
