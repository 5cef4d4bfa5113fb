//! Restarts a node whose storage engine has failed and must be opened again.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_storage::{Engine, Error as StorageError};
use futures_util::future::BoxFuture;

use crate::Error;
use crate::base::Base;
use crate::problems::{Kind, LOST_WRITES};
use crate::transport::Transport;

/// Interval between checks of the engine.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Shortest and longest pause before an attempt to start again.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Reports that synced writes are missing, until this node is refilled.
pub(crate) fn report_loss<T: Transport>(base: &Base<T>) {
    if base.store.engine().lost_synced_writes() {
        let what = "the disk has lost some: this node counts in no read of a partition until it has \
         compared it with the other owners";
        base.problems.set(Kind::Disk, LOST_WRITES, what);
    }
}

/// Completes when the engine must be opened again, unless `go_on` accepts its failure. Returns the
/// reason.
pub(crate) async fn failure_to_restart_for(
    engine: &dyn Engine,
    go_on: impl Fn(&StorageError) -> bool,
) -> Arc<Error> {
    loop {
        if let Some(failure) = engine.failure().filter(|failure| !go_on(failure)) {
            return Arc::new(Error::Storage(failure));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Returns whether a member continues although its engine should be opened again: if no other node
/// has a copy of the damaged data, or if the disk has no room for a new one.
pub(crate) fn keeps_running_despite<T: Transport>(base: &Base<T>, failure: &StorageError) -> bool {
    let keeps_running = match failure {
        StorageError::DiskFull { .. } => true,
        StorageError::Corrupted { .. } => base.cluster.view().current.replicas_wanted() < 2,
        _ => false,
    };
    if keeps_running {
        base.problems.set(Kind::Disk, "damaged data", failure);
    }
    keeps_running
}

/// Repeats an attempt with growing pauses until it succeeds or needs an operator.
pub(crate) async fn retry<R>(
    mut attempt: impl FnMut() -> BoxFuture<'static, Result<R, Error>>,
) -> Result<R, Error> {
    let mut pause = PAUSE_MIN;
    loop {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
        match attempt().await {
            Err(error) if !needs_an_operator(&error) => {
                tracing::warn!(%error, next_in = ?pause, "restart failed");
            }
            done => return done,
        }
    }
}

fn needs_an_operator(error: &Error) -> bool {
    let (Error::Storage(reason) | Error::DataDir { reason, .. }) = error else {
        return false;
    };
    matches!(
        reason,
        StorageError::Corrupted { .. }
            | StorageError::DamagedMeta { .. }
            | StorageError::MissingFamily { .. }
    )
}
