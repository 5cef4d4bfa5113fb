//! Decides when a failed storage engine must be opened again, and retries that restart.
//! `Node::recover` and `serve` do the restart itself.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_handoff::Backoff;
use dynamokv_storage::{Engine, Error as StorageError};
use futures_util::future::BoxFuture;

use super::{lost_records, unknown_loss};
use crate::Error;
use crate::base::{Base, lost};
use crate::local::problems::{Kind, LOST_WRITES};
use crate::local::ticks;

/// Interval between checks of the engine.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Shortest and longest pause before an attempt to start again.
const PAUSES: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(30),
};

/// Reports that synced writes are missing, until this node is refilled.
pub(crate) fn report_loss(base: &Base) {
    if unknown_loss::needs_refill(base.store.engine().as_ref()) {
        let what = "the disk has lost some: this node does not count in reads of a partition \
            until it has compared that partition with the other replicas";
        base.problems.set(Kind::Disk, LOST_WRITES, what);
    }
}

/// Completes when the engine must be opened again, unless `go_on` accepts its failure. Returns the
/// reason.
pub(crate) async fn failure_to_restart_for(
    engine: &dyn Engine,
    mut go_on: impl FnMut(&StorageError) -> bool,
) -> Arc<Error> {
    loop {
        if let Some(failure) = engine.failure().filter(|failure| !go_on(failure)) {
            return Arc::new(Error::Storage(failure));
        }
        ticks::sleep(LOOK_EVERY).await;
    }
}

/// Returns whether a member continues although its engine reports a failure: if the damaged entries
/// are replaced one by one, if no other node has a copy of them, or if the disk has no free space
/// for a new one.
pub(crate) fn keeps_running_despite(base: &Base, failure: &StorageError) -> bool {
    let keeps_running = match failure {
        StorageError::DiskFull { .. } => true,
        StorageError::Corrupted { .. } => {
            let engine = base.store.engine();
            let is_alone = lost::has_only_copies(&base.cluster.view());
            let mut losses = engine.losses();
            losses.retain(|loss| loss.entry.is_some());

            // The engine names the damaged entries. The health checks report them, so no problem is
            // set here.
            if !losses.is_empty() {
                return is_alone || losses.iter().all(lost_records::is_mended_in_place);
            }

            // The engine may have changed between the calls: the last damaged entry was replaced,
            // and perhaps another one found. Neither needs a restart.
            if engine.failure().is_none() || engine.losses().iter().any(|loss| loss.entry.is_some())
            {
                return true;
            }
            is_alone
        }
        _ => false,
    };

    if keeps_running {
        base.problems.set(Kind::Disk, "damaged data", failure);
    }
    keeps_running
}

/// Retries an attempt with growing pauses until it succeeds or needs an operator.
pub(crate) async fn retry<R>(
    mut attempt: impl FnMut() -> BoxFuture<'static, Result<R, Error>>,
) -> Result<R, Error> {
    let mut failures = 1;
    loop {
        tokio::time::sleep(PAUSES.after(failures)).await;
        match attempt().await {
            Err(error) if !needs_an_operator(&error) => {
                failures += 1;
                tracing::warn!(%error, next_in = ?PAUSES.after(failures), "restart failed");
            }
            done => return done,
        }
    }
}

fn needs_an_operator(error: &Error) -> bool {
    let (Error::Storage(reason) | Error::DataDir { reason, .. }) = error else {
        return matches!(
            error,
            Error::WritesLost { .. } | Error::Removed | Error::Rejoin { .. }
        );
    };
    matches!(
        reason,
        StorageError::Corrupted { .. }
            | StorageError::DamagedMeta { .. }
            | StorageError::MissingFamily { .. }
    )
}
