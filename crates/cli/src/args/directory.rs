//! Options of commands on data directories that no node uses.

use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::{Args, value_parser};
use dynamokv::EngineKind;

const YEAR_S: u64 = 365 * 24 * 60 * 60;

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The snapshot to restore, as written by `dynamokv snapshot`
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) from: PathBuf,
    /// The data directory to create. If it exists, it may contain only `lost+found` and the
    /// snapshot
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) to: PathBuf,
    /// Convert the data to this storage engine, `log` or `rocksdb` [default: the snapshot's engine]
    #[arg(long, value_name = "ENGINE")]
    pub(crate) engine: Option<EngineKind>,
    /// Restore all members as a new cluster with this id; use the same hexadecimal id for each
    /// member
    #[arg(long, value_name = "HEX", value_parser = cluster_id)]
    pub(crate) new_cluster_id: Option<NonZeroU64>,
    /// Refuse a snapshot older than this [default: the `tombstone-grace-s` of its node]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u64).range(1..=YEAR_S))]
    pub(crate) tombstone_grace_s: Option<u64>,
}

fn cluster_id(text: &str) -> Result<NonZeroU64, String> {
    let invalid = || "must be 1 to 16 hexadecimal digits, and not 0".to_owned();
    let id = u64::from_str_radix(text, 16).map_err(|_| invalid())?;
    NonZeroU64::new(id).ok_or_else(invalid)
}

#[derive(Debug, Args)]
pub(crate) struct RejoinArgs {
    /// Data directory of the removed node; its new id is written there
    pub(crate) directory: PathBuf,
    /// Refuse a node that was removed longer ago [default: its `tombstone-grace-s`]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u64).range(1..=YEAR_S))]
    pub(crate) tombstone_grace_s: Option<u64>,
    /// Rejoin even if deleted values may reappear, or if the node was not told that it was removed
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// A data directory or a snapshot
    pub(crate) directory: PathBuf,
    /// Let a node without other replicas start although it has lost writes. Keys may then have
    /// outdated values, and deleted keys may reappear
    #[arg(long)]
    pub(crate) accept_loss: bool,
}
