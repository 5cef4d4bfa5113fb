//! Commands on data directories and snapshots that no node uses.

use std::time::{SystemTime, UNIX_EPOCH};

use dynamokv::storage::{self, Family, ObjectStore, open_folder, open_folder_read_only};
use dynamokv::{Rejoin, Restore};

use super::printed;
use crate::args::{RejoinArgs, RestoreArgs, VerifyArgs};
use crate::error::{Error, Result};
use crate::output::Screen;
use crate::view::{Rejoins, Restored, Verified};

/// The time is needed to tell whether data is too old.
fn now_ms() -> Result<u64> {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_err(|error| Error::Failed(format!("the clock is before 1970: {error}")))?;
    Ok(since.as_millis() as u64)
}

pub(super) fn restore(args: &RestoreArgs, screen: &Screen) -> Result<()> {
    let mut order = Restore::new(&args.from, &args.to, now_ms()?);
    order.new_cluster = args.new_cluster_id;
    if let Some(grace_s) = args.tombstone_grace_s {
        order.grace_ms = grace_s * 1_000;
    }
    dynamokv::restore(&order).map_err(|error| match error {
        dynamokv::Error::Restore { .. } => Error::Usage(error.to_string()),
        other => Error::Failed(other.to_string()),
    })?;
    printed(screen.show(&Restored::new(&args.to)))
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

/// Prints the result even if there is damage, which makes the command fail.
pub(super) fn verify(args: &VerifyArgs, screen: &Screen) -> Result<()> {
    let engine = open_folder_read_only(&args.folder);
    let report =
        ObjectStore::verify(engine.map_err(storage_error)?.as_ref()).map_err(storage_error)?;
    let shown = printed(screen.show(&Verified::new(&args.folder, &report)));
    if report.is_intact() {
        shown
    } else {
        Err(Error::Damaged(args.folder.clone()))
    }
}
