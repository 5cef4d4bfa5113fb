//! `dynamokv backup create`: makes a backup, or continues one. `dynamokv_backup` does the work.
//! This file converts the arguments, shows the result, and fails if the backup is incomplete.

use std::time::Duration;

use dynamokv_backup::{Cluster, CreateOptions, Manifest};
use dynamokv_rpc::pb::FinishBackupRequest;

use super::remote::Remote;
use super::{GAPS, open_above, random};
use crate::args::CreateBackupArgs;
use crate::bulk::{Nodes, Pace, Pages, Services, check_empty_keyspace};
use crate::command::printed;
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::view::{Created, ShownBackup};

/// Number of shards (parts of the ring) that are read at the same time if there is no rate limit.
const AT_ONCE: usize = 3;
/// Timeout for reporting the backup to the cluster. That only sets a metric, which is not worth a
/// longer wait.
const REPORT_TIME: Duration = Duration::from_secs(5);
const AGAIN: &str = "run the same command again to resume the backup";

pub(super) async fn create(args: &CreateBackupArgs, screen: &Screen) -> Result<()> {
    let repository = open_above(&args.to).await?;
    let nodes = Nodes::connect(&args.connect, screen).await?;
    let pages = Pages::new(&nodes, Pace::new(args.rate));
    let remote = Remote::new(&nodes, screen, pages, Pace::new(0.0)).await?;

    let made = dynamokv_backup::create(&remote, &repository, &options(args)).await;
    let manifest = made.map_err(|error| match error {
        Error::NotDone(_) => args.owners.advise(error, AGAIN),
        error => error,
    })?;
    remote.end_progress();

    if manifest.selection.is_empty() && manifest.is_complete() {
        report(&nodes, &manifest, remote.now_ms()).await;
    }
    printed(screen.show(&Created(ShownBackup::of(&manifest))))?;
    check_complete(&manifest)?;

    // A mistyped keyspace is reported only now, so that the other keyspaces have their backup.
    let is_created = |name| manifest.catalog.keyspaces.contains_key(name);
    let usage = manifest.usage();
    let mut empty = usage.iter().filter(|(_, usage)| usage.keys == 0);
    empty.try_for_each(|(name, _)| check_empty_keyspace(name, is_created(name)))
}

fn options(args: &CreateBackupArgs) -> CreateOptions {
    let mut options = CreateOptions::default();
    options.keyspaces = args.keyspaces.iter().cloned().collect();
    options.tokens = args.tokens;
    options.full = args.full;
    options.full_after = args.full_after;
    options.resume = (args.resume || args.anew).then_some(args.resume);
    options.verify = args.verify;
    options.quorum = args.owners.quorum;
    options.at_once = if args.rate > 0.0 { 1 } else { AT_ONCE };
    options.random = random();
    options
}

fn check_complete(manifest: &Manifest) -> Result<()> {
    if manifest.is_complete() {
        return Ok(());
    }

    let advice = if !manifest.gaps().is_empty() {
        GAPS
    } else if manifest.emptied.is_empty() {
        "restore, write or delete the keys that the warnings name, and make another backup"
    } else {
        "if the drop or clear was a mistake, restore the keyspace from an earlier backup; then make another one"
    };
    let message = format!("backup {} is kept, and marked as incomplete", manifest.name);
    Err(Error::Failed(message).with_hint(advice))
}

/// Tells the cluster of a complete backup, for the metric of its age.
async fn report(nodes: &Nodes, manifest: &Manifest, now_ms: u64) {
    let request = FinishBackupRequest {
        name: manifest.name.clone(),
        age_ms: now_ms.saturating_sub(manifest.began_ms),
    };
    let finish = |node: Services, request| async { node.backups().finish_backup(request).await };
    let reason = match tokio::time::timeout(REPORT_TIME, nodes.call(None, &request, finish)).await {
        Ok(Ok(_)) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no majority answers".to_owned(),
    };
    note(&format!(
        "warning: dynamokv_backup_age_seconds may not show this backup: {reason}"
    ));
}
