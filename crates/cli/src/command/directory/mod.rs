//! The commands `dynamokv restore`, `rejoin` and `verify`. They work offline, on snapshots and on
//! data directories that no node uses.

mod owner;

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use dynamokv::storage::{
    self, DirectoryKind, Engine, Family, ObjectStore, VerifyReport, open_directory,
    open_directory_read_only,
};
use dynamokv::{Rejoin, Restore};
use dynamokv_api::command;

use super::{now_ms, printed};
use crate::args::{RejoinArgs, RestoreArgs, VerifyArgs};
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::view::{Rejoins, Restored, Verified};

pub(super) fn restore(args: &RestoreArgs, screen: &Screen) -> Result<()> {
    check_directory(&args.from, "restore")?;
    if args.tombstone_grace_s.is_some() && args.new_cluster_id.is_some() {
        note("warning: --tombstone-grace-s has no effect with --new-cluster-id");
    }

    let mut request = Restore::new(&args.from, &args.to, now_ms()?);
    request.new_cluster = args.new_cluster_id;
    request.engine = args.engine.unwrap_or_default();
    // The restore itself says why a snapshot cannot be opened.
    let saved_grace_s = || {
        Some(Restore::saved_grace_s(
            &*open_directory_read_only(&args.from).ok()?,
        ))
    };
    if let Some(grace_s) = args.tombstone_grace_s.or_else(saved_grace_s) {
        request.grace_ms = grace_s.saturating_mul(1_000);
    }

    dynamokv::restore(&request).map_err(|error| match error {
        dynamokv::Error::Restore { .. } | dynamokv::Error::Config(_) => {
            Error::Usage(error.to_string())
        }
        other => Error::Failed(other.to_string()),
    })?;
    owner::hand_over(&args.to, &args.from)?;

    // Damage is reported even if the output is closed.
    let shown = printed(screen.show(&Restored::new(&args.to)));
    check_snapshot(args).and(shown)
}

/// Verifies the snapshot, not the copy, whose opening may have dropped a damaged end of its log.
fn check_snapshot(RestoreArgs { from, to, .. }: &RestoreArgs) -> Result<()> {
    let report = open_directory_read_only(from).and_then(|engine| ObjectStore::verify(&*engine));
    let error = match report {
        Ok(report) if report.is_intact() => return Ok(()),
        Ok(_) => Error::Damaged(from.clone()),
        Err(error) => storage_error(error),
    };

    Err(error.with_hint(format!(
        "the copy in {} is kept, with the damage that `{}` lists; empty it and \
         restore another snapshot, or start the node if other replicas can refill it",
        to.display(),
        command!("dynamokv verify {}", from.display())
    )))
}

pub(super) fn rejoin(args: &RejoinArgs, screen: &Screen) -> Result<()> {
    check_directory(&args.directory, "restore")?;
    if args.tombstone_grace_s.is_some() && args.force {
        note("warning: --tombstone-grace-s has no effect with --force");
    }

    // Opening a directory without a store for writing would create one.
    let saved_grace_s =
        Restore::saved_grace_s(&*open_directory_read_only(&args.directory).map_err(storage_error)?);
    let mut request = Rejoin::new(now_ms()?);
    request.force = args.force;
    request.grace_ms = args
        .tombstone_grace_s
        .unwrap_or(saved_grace_s)
        .saturating_mul(1_000);

    let node = change_store(&args.directory, Family::CLUSTER, |engine| {
        dynamokv::rejoin(engine, &request).map_err(|error| match error {
            dynamokv::Error::Rejoin { .. } => Error::Refused(error.to_string()),
            other => Error::Failed(other.to_string()),
        })
    })?;
    printed(screen.show(&Rejoins::new(&args.directory, &node.to_string())))
}

/// Opens a store for writing. That creates files even if the change then fails.
fn change_store<T>(
    directory: &Path,
    families: impl IntoIterator<Item = Family>,
    change: impl FnOnce(Arc<dyn Engine>) -> Result<T>,
) -> Result<T> {
    let engine = open_directory(directory, families).map_err(storage_error);
    let changed = engine.and_then(|engine| change(engine.into()));
    owner::hand_over(directory, directory)?;
    changed
}

/// Fails with specific advice if the caller may not read a directory, or if it holds backups. The
/// usual error, that it has no store, would mislead.
fn check_directory(directory: &Path, backup_command: &str) -> Result<()> {
    let name = directory.display();
    let entries = match directory.read_dir() {
        Ok(entries) if DirectoryKind::of(directory).is_none() => entries,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            let hint = "run the command with sudo, or as the user of the node";
            return Err(Error::Usage(format!("{name}: {error}")).with_hint(hint));
        }
        _ => return Ok(()),
    };

    let is_backup = |directory: &Path| directory.join("manifest.json").exists();
    if is_backup(directory) || entries.flatten().any(|entry| is_backup(&entry.path())) {
        let message = format!("{name} holds a backup, not a snapshot or a data directory");
        let fitting = command!("dynamokv backup {} --from {}", backup_command, name);
        return Err(Error::Usage(message).with_hint(format!("use `{fitting}`")));
    }
    Ok(())
}

fn storage_error(error: storage::Error) -> Error {
    match error {
        storage::Error::NoStore { .. } => Error::Usage(error.to_string()),
        // The node's error has the advice for an operator.
        other => Error::Failed(dynamokv::Error::from(other).to_string()),
    }
}

/// Prints the result even if there is damage, which makes the command fail unless a loss is
/// accepted.
pub(super) fn verify(args: &VerifyArgs, screen: &Screen) -> Result<()> {
    check_directory(&args.directory, "verify")?;
    let engine = open_directory_read_only(&args.directory).map_err(storage_error)?;
    let report = ObjectStore::verify(engine.as_ref()).map_err(storage_error)?;
    let mut families = engine.families();
    drop(engine);

    let mut verified = Verified::new(&args.directory, &report);
    if args.accept_loss && report.keys_unknown {
        if report.owner.is_some() || families.is_empty() {
            families.extend(Family::CLUSTER);
            families.sort();
            families.dedup();
        }
        verified.loss_accepted = change_store(&args.directory, families, |engine| {
            dynamokv::accept_loss(engine).map_err(|error| Error::Failed(error.to_string()))
        })?;
    } else if args.accept_loss {
        note("warning: --accept-loss has no effect, since no writes of unknown keys are lost");
    }

    let shown = printed(screen.show(&verified));
    if report.is_intact() || verified.loss_accepted {
        return shown;
    }
    let error = Error::Damaged(args.directory.clone());
    Err(if report.keys_unknown {
        error.with_hint(UNKNOWN_KEYS)
    } else if has_only_lost_values(&report) {
        error.with_hint(LOST_VALUES)
    } else {
        error
    })
}

/// Returns whether all damage is of values with known keys, with which the node starts.
fn has_only_lost_values(report: &VerifyReport) -> bool {
    let mut entries = report.losses.iter().filter_map(|loss| loss.entry.as_ref());
    report.cut_short.is_empty()
        && report.damaged_entries.is_empty()
        && report.damaged.iter().all(|record| record.key.is_some())
        && entries.all(|(family, _)| *family != Family::META)
}

// A snapshot looks like a data directory, so the advice covers both.
const UNKNOWN_KEYS: &str = "if this is a snapshot, use another one. If it is a data directory and \
    other replicas exist, start the node and they will refill it; otherwise restore a snapshot \
    with `dynamokv restore`, or run this command again with --accept-loss";
const LOST_VALUES: &str = "if this is a snapshot, use another one. If it is a data directory, \
    start the node, and other replicas will repair the values; if there are no other replicas, \
    put or delete each key, or restore a snapshot with `dynamokv restore`";
