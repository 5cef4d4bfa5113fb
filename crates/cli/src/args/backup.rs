//! Options of backups.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use dynamokv::storage::Keyspace;

use super::data::ttl;
use crate::error::Error;
use crate::node::Connect;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Backs up a running cluster; continues a backup that was interrupted
    Create(CreateBackupArgs),
    /// Writes a backup into a running cluster of any size; continues a restore that was interrupted
    Restore(RestoreBackupArgs),
    /// Lists the backups in a place
    List(BackupPlace),
    /// Reads and checks every file of a backup
    Verify(ChosenBackup),
    /// Deletes old backups, if the latest complete one is intact
    Prune(PruneArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateBackupArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// A folder on this machine, or s3://BUCKET/PATH; each backup is a folder there
    #[arg(long, value_name = "PLACE")]
    pub(crate) to: String,
    /// Only these keyspaces, separated by commas [default: all]
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = keyspace)]
    pub(crate) keyspaces: Vec<String>,
    /// Write all records, not only those that differ from the last full backup
    #[arg(long)]
    pub(crate) full: bool,
    /// Write all records if the last full backup is older than this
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
    /// Include the tokens, with their hashes; needs the role `operate`
    #[arg(long)]
    pub(crate) tokens: bool,
    /// Greatest rate at which the nodes scan one copy of the data; 0 means no limit
    #[arg(long, value_name = "MIB_PER_S", default_value = "10", value_parser = rate)]
    pub(crate) rate: f64,
    #[command(flatten)]
    pub(crate) owners: Owners,
}

/// How many owners a read of records needs.
#[derive(Debug, Args)]
pub(crate) struct Owners {
    /// Number of owners of each key that must answer; all live ones are asked [default: R of the
    /// nodes]
    #[arg(short, long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..))]
    pub(crate) quorum: Option<u32>,
}

impl Owners {
    /// Says what helps if too few owners have answered.
    pub(crate) fn advise(&self, error: Error, again: &str) -> Error {
        let other = match self.quorum {
            Some(1) => "leave out the linearizable keyspaces, which need a majority",
            _ => "accept a single owner with --quorum 1",
        };
        match error.is_not_done() {
            true => error.with_hint(format!(
                "start the nodes that are down, or {other}; {again}"
            )),
            false => error,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct BackupPlace {
    /// The folder or s3://BUCKET/PATH that has the backups
    #[arg(long, value_name = "PLACE")]
    pub(crate) from: String,
}

#[derive(Debug, Args)]
pub(crate) struct ChosenBackup {
    #[command(flatten)]
    pub(crate) place: BackupPlace,
    /// The backup, as `dynamokv backup list` names it [default: the latest]
    #[arg(long, value_name = "NAME")]
    pub(crate) backup: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreBackupArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) chosen: ChosenBackup,
    /// Only these keyspaces, separated by commas; OLD=NEW restores one under another name [default:
    /// all, with tokens and cluster settings]
    #[arg(long, value_name = "NAME[=NEW]", value_delimiter = ',', value_parser = renaming)]
    pub(crate) keyspaces: Vec<(String, String)>,
    /// Merge into keyspaces that have data: later writes and deletes stay
    #[arg(long)]
    pub(crate) merge: bool,
    /// Write over keyspaces that have data, as new writes: undoes later writes and deletes of the
    /// backup's keys
    #[arg(long, conflicts_with = "merge")]
    pub(crate) overwrite: bool,
    /// With --overwrite: leave linearizable keys that have an expiry, which may be locks, as they are
    #[arg(long, requires = "overwrite")]
    pub(crate) keep_leases: bool,
    /// Restore what a damaged or incomplete backup has, and name the keys that are lost
    #[arg(long)]
    pub(crate) salvage: bool,
    /// Begin a new restore, even if this one was interrupted
    #[arg(long)]
    pub(crate) anew: bool,
    /// Only end an unfinished restore; its keyspaces keep what they have
    #[arg(long, conflicts_with_all = ["anew", "dry_run"])]
    pub(crate) abandon: bool,
    /// Greatest rate at which records are written; 0 means no limit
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
    pub(crate) place: BackupPlace,
    /// Number of the latest backups of each cluster that stay, with the full ones that they need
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
        "must be a number of MiB a second, at least 0.001, or 0 for no limit".to_owned()
    })
}
