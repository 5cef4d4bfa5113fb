//! Options of backups.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use dynamokv::storage::Keyspace;

use super::time::ttl;
use crate::error::Error;
use crate::node::Connect;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Backs up a running cluster, or resumes an interrupted backup
    Create(CreateBackupArgs),
    /// Restores a backup into a running cluster of any size
    ///
    /// If a restore is interrupted, run the same command again to resume it. To restore the
    /// snapshot of one node instead, use `dynamokv restore`.
    Restore(RestoreBackupArgs),
    /// Lists the backups in a directory or in S3
    List(BackupLocation),
    /// Reads and checks every file of a backup
    Verify(ChosenBackup),
    /// Deletes old backups, provided that the latest complete backup is intact
    Prune(PruneArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateBackupArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Where to store backups: a local directory, or s3://BUCKET/PATH. Each backup gets a
    /// subdirectory
    #[arg(long, value_name = "LOCATION")]
    pub(crate) to: String,
    /// Back up only these keyspaces, separated by commas [default: all]
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = keyspace)]
    pub(crate) keyspaces: Vec<String>,
    /// Make a full backup, instead of storing only the changes since the last full backup
    #[arg(long)]
    pub(crate) full: bool,
    /// Make a full backup if the last full backup is older than this
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = ttl)]
    pub(crate) full_after: Duration,
    /// Begin a new backup, even if one was interrupted within the last hour
    #[arg(long)]
    pub(crate) anew: bool,
    /// Continue the last unfinished backup, however old it is
    #[arg(long, conflicts_with = "anew")]
    pub(crate) resume: bool,
    /// Read back and check the files that were written
    #[arg(long)]
    pub(crate) verify: bool,
    /// Include the access tokens, as hashes; needs the role `operate`
    #[arg(long)]
    pub(crate) tokens: bool,
    /// Maximum rate at which the nodes scan the data, not counting replication; 0 means no limit
    #[arg(long, value_name = "MIB_PER_S", default_value = "10", value_parser = rate)]
    pub(crate) rate: f64,
    #[command(flatten)]
    pub(crate) owners: Owners,
}

/// How many replicas a read of records needs.
#[derive(Debug, Args)]
pub(crate) struct Owners {
    /// Number of replicas of each key that must answer; all live replicas are read. 1 saves all
    /// that can be read, even if that is incomplete [default: the nodes' read quorum, or more for
    /// keyspaces with `local` writes]
    #[arg(short, long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..))]
    pub(crate) quorum: Option<u32>,
}

impl Owners {
    /// Adds advice to the error if too few replicas have answered.
    pub(crate) fn advise(&self, error: Error, again: &str) -> Error {
        let other = match self.quorum {
            Some(1) => "",
            _ => ", or add --quorum 1 to save all that the others have",
        };
        match error.is_not_done() {
            true => error.with_hint(format!("start the nodes that are down{other}; {again}")),
            false => error,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct BackupLocation {
    /// The directory or s3://BUCKET/PATH that contains the backups
    #[arg(long, value_name = "LOCATION")]
    pub(crate) from: String,
}

#[derive(Debug, Args)]
pub(crate) struct ChosenBackup {
    #[command(flatten)]
    pub(crate) location: BackupLocation,
    /// Name of the backup, as shown by `dynamokv backup list` [default: the latest]
    #[arg(long, value_name = "NAME")]
    pub(crate) backup: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreBackupArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) chosen: ChosenBackup,
    /// Restore only these keyspaces, separated by commas; OLD=NEW renames a keyspace [default: all,
    /// with cluster settings and any access tokens]
    #[arg(long, value_name = "NAME[=NEW]", value_delimiter = ',', value_parser = renaming)]
    pub(crate) keyspaces: Vec<(String, String)>,
    /// Merge into keyspaces that have data, keeping writes and deletes made since the backup
    #[arg(long)]
    pub(crate) merge: bool,
    /// With --merge, accept that deleted keys come back. Needed for linearizable keyspaces, and for a
    /// backup that is older than `tombstone-grace-s`
    #[arg(long, requires = "merge")]
    pub(crate) revive_deleted: bool,
    /// Give every key in the backup its backed-up value, undoing later writes and deletes
    #[arg(long, conflicts_with = "merge")]
    pub(crate) overwrite: bool,
    /// With --overwrite, skip linearizable keys that have a TTL, because they may be held locks.
    /// Without this flag or --reset-leases they are skipped too, but the restore is incomplete
    #[arg(long, requires = "overwrite")]
    pub(crate) keep_leases: bool,
    /// With --overwrite, also reset linearizable keys that have a TTL. A held lock returns to its
    /// earlier holder
    #[arg(long, requires = "overwrite", conflicts_with_all = ["keep_leases", "merge"])]
    pub(crate) reset_leases: bool,
    /// Restore what is readable in a damaged or incomplete backup, and list the lost keys
    #[arg(long)]
    pub(crate) salvage: bool,
    /// Start from the beginning instead of resuming an interrupted restore
    #[arg(long)]
    pub(crate) anew: bool,
    /// Cancel an unfinished restore, keeping the data that has been restored so far
    #[arg(long, conflicts_with_all = ["anew", "dry_run"])]
    pub(crate) abandon: bool,
    /// Maximum rate at which records are written; 0 means no limit
    #[arg(long, value_name = "MIB_PER_S", default_value = "0", value_parser = rate)]
    pub(crate) rate: f64,
    /// Restore without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Only show what would be done
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    pub(crate) location: BackupLocation,
    /// Number of recent backups to keep per cluster; the full backups they depend on are kept too
    #[arg(long, value_name = "NUMBER", value_parser = at_least_one)]
    pub(crate) keep: NonZeroUsize,
    /// Only show what would be deleted
    #[arg(long)]
    pub(crate) dry_run: bool,
}

fn at_least_one(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "must be a number, at least 1")
}

fn keyspace(text: &str) -> Result<String, String> {
    let checked = Keyspace::new(text.trim()).map_err(|error| error.to_string());
    checked.map(|keyspace| keyspace.as_str().to_owned())
}

fn renaming(text: &str) -> Result<(String, String), String> {
    let (old, new) = text.split_once('=').unwrap_or((text, text));
    Ok((keyspace(old)?, keyspace(new)?))
}

pub(super) fn rate(text: &str) -> Result<f64, String> {
    let rate = text
        .parse()
        .ok()
        .filter(|rate| *rate == 0.0 || (0.001..1e9).contains(rate));
    rate.ok_or_else(|| {
        "must be a number of MiB per second, at least 0.001, or 0 for no limit".to_owned()
    })
}
