//! Commands on data directories and snapshots that no node uses.

use dynamokv::storage::{
    self, Family, ObjectStore, VerifyReport, open_folder, open_folder_read_only,
};
use dynamokv::{Rejoin, Restore};

use super::{now_ms, printed};
use crate::args::{RejoinArgs, RestoreArgs, VerifyArgs};
use crate::error::{Error, Result};
use crate::output::{Format, Screen};
use crate::view::{Rejoins, Restored, Verified};

pub(super) fn restore(args: &RestoreArgs, screen: &Screen) -> Result<()> {
    let mut order = Restore::new(&args.from, &args.to, now_ms()?);
    order.new_cluster = args.new_cluster_id;
    order.engine = args.engine.unwrap_or_default();
    if let Some(grace_s) = args.tombstone_grace_s {
        order.grace_ms = grace_s * 1_000;
    }
    dynamokv::restore(&order).map_err(|error| match error {
        dynamokv::Error::Restore { .. } | dynamokv::Error::Config(_) => {
            Error::Usage(error.to_string())
        }
        other => Error::Failed(other.to_string()),
    })?;

    printed(screen.show(&Restored::new(&args.to)))?;
    if screen.format == Format::Table {
        let folder = args.to.display();
        screen.remark(&format!(
            "check it for damage with `dynamokv verify {folder}` before you start the node"
        ));
    }
    Ok(())
}

pub(super) fn rejoin(args: &RejoinArgs, screen: &Screen) -> Result<()> {
    // Opening a folder without a store for writing would create one.
    open_folder_read_only(&args.folder).map_err(storage_error)?;
    let mut order = Rejoin::new(now_ms()?);
    order.force = args.force;
    if let Some(grace_s) = args.tombstone_grace_s {
        order.grace_ms = grace_s * 1_000;
    }
    let engine = open_folder(&args.folder, Family::CLUSTER);
    let node = dynamokv::rejoin(engine.map_err(storage_error)?.into(), &order).map_err(
        |error| match error {
            dynamokv::Error::Rejoin { .. } => Error::Refused(error.to_string()),
            other => Error::Failed(other.to_string()),
        },
    )?;
    printed(screen.show(&Rejoins::new(&args.folder, &node.to_string())))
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
    let engine = open_folder_read_only(&args.folder).map_err(storage_error)?;
    let report = ObjectStore::verify(engine.as_ref()).map_err(storage_error)?;
    let mut families = engine.families();
    drop(engine);
    let mut verified = Verified::new(&args.folder, &report);
    if args.accept_loss && report.keys_unknown {
        if report.owner.is_some() || families.is_empty() {
            families.extend(Family::CLUSTER);
            families.sort();
            families.dedup();
        }
        let engine = open_folder(&args.folder, families).map_err(storage_error)?;
        let accepted = dynamokv::accept_loss(engine.into());
        verified.loss_accepted = accepted.map_err(|error| Error::Failed(error.to_string()))?;
    }
    let shown = printed(screen.show(&verified));
    if report.is_intact() || verified.loss_accepted {
        return shown;
    }
    let error = Error::Damaged(args.folder.clone());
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
