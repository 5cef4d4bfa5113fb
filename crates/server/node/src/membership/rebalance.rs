//! Moves data during and after a membership change. `dynamokv_handoff::repair` does the copying;
//! this module runs it, and shows its progress to operators.
//!
//! A new owner [streams its partitions in](Streaming) from the previous owners, before it enters
//! the stage *streamed*. When the change has finished, each node sends data that it no longer owns
//! to the owners, and [deletes its own copy](clean_up). A node that leaves the cluster stops only
//! after that.

use std::sync::Arc;

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::ChangeId;
use dynamokv_handoff::repair::node::{CLEANUP_PAUSES, Cleanup};
use dynamokv_handoff::repair::{Hints, Repair};
use dynamokv_handoff::{GainedPartition, Progress, Stream, Transfer};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Error;
use crate::base::workers::{Ended, Worker};
use crate::registers::{Registers, local};

/// Greatest number of streams shown to operators.
const STREAMS_SHOWN_MAX: usize = 64;

/// Status of the last transfer, for operators.
#[derive(Debug, Clone)]
pub(crate) struct StreamInStatus {
    pub(crate) change: ChangeId,
    pub(crate) began: Instant,
    /// When the transfer was complete, or was replaced by another plan.
    pub(crate) ended: Option<Instant>,
    pub(crate) progress: Progress,
    pub(crate) streams: Vec<Stream>,
}

/// Runs the transfers of a node, and shows the last one.
pub(crate) struct Streaming {
    pub(crate) repair: Arc<Repair>,
    pub(crate) shown: watch::Sender<Option<StreamInStatus>>,
}

impl Streaming {
    /// See [`Repair::transfer`].
    pub(crate) async fn run(
        &self,
        change: ChangeId,
        gains: Vec<GainedPartition>,
    ) -> Result<(), Error> {
        let began = Instant::now();
        let show = |transfer: &Transfer| {
            self.shown.send_replace(Some(StreamInStatus {
                change,
                began,
                ended: None,
                progress: transfer.progress(),
                streams: transfer.streams(STREAMS_SHOWN_MAX),
            }));
        };

        let _running = Running(self);
        let name = change.to_string();
        Ok(self.repair.transfer(&name, gains, show).await?)
    }
}

/// Marks the shown transfer as ended when it is dropped. That covers a cancelled one too, since
/// `--wait` waits for all that are running.
struct Running<'a>(&'a Streaming);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.shown.send_modify(|shown| {
            if let Some(status) = shown {
                status.ended.get_or_insert_with(Instant::now);
            }
        });
    }
}

/// Cleans up after each finished membership change, once at the start, and whenever unowned data is
/// reported.
pub(crate) async fn clean_up(
    repair: &Repair,
    hints: &Hints,
    registers: &Registers,
    worker: &Worker,
) -> Ended {
    let cluster = &registers.cluster;
    let cleanup = Cleanup::new(repair);
    let mut changes = cluster.changes();
    // The number of the ring (`view.fence.number`) for which the last pass ran.
    let mut done_for = None;

    loop {
        let view = cluster.view();

        // A pass does not wait for an open change: after an abort, the disk may be full of copies.
        // The ring number grows when that change ends, so a whole pass follows.
        // The id of the cluster is 0 while the node knows none.
        let due = view.fence.cluster != 0 && done_for != Some(view.fence.number);
        if due {
            match pass(&cleanup, registers, &view).await {
                Ok(is_partial) => {
                    done_for = Some(view.fence.number);
                    if !is_partial {
                        cluster.cleanup_done(view.fence.number);
                    }
                }
                // This is no failure: hinted handoff is about to deliver the hints.
                Err(Error::HintsLeft { .. }) => worker.rest(CLEANUP_PAUSES.min).await,
                Err(error) => {
                    worker.note(error);
                    worker.back_off().await;
                }
            }
            continue;
        }

        let _idle = worker.resting();
        tokio::select! {
            biased;
            () = changes.changed() => {}
            () = hints.unowned() => done_for = None,
        }
    }
}

/// Releases the unowned linearizable keys (registers), and hands over the unowned objects. Returns
/// whether anything must stay until a change has ended.
async fn pass(cleanup: &Cleanup<'_>, registers: &Registers, view: &View) -> Result<bool, Error> {
    let is_partial = match view.next {
        Some(_) => Ok(true),
        None => local::release_unowned_slowly(registers, view).await,
    };

    cleanup.pass(view).await?;
    Ok(is_partial?)
}
