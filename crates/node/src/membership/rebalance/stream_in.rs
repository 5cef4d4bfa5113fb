//! Streams in the partitions that this node gains by a membership change, before it counts as their
//! owner.
//!
//! [`Transfer`] decides which page to fetch from which previous owner. This driver fetches it,
//! merges it into the store, syncs, and saves the position, from which a restart continues. Writes
//! that arrive meanwhile need no second pass: all nodes write to both rings by now.
//!
//! Invariant: a position is saved, and a partition complete, only after its data is synced.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_gossip::ChangeId;
use dynamokv_handoff::{
    Backoff, GainedPartition, PageFetch, Progress, StoredPage, Stream, Transfer, TransferConfig,
};
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::planted::{self, Bug};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::base::{Base, saved_state};
use crate::local::blocking::Duty;
use crate::local::clock::sleep_until;
use crate::local::problems::Kind;
use crate::local::problems::retries::{PartitionName, Retries};

const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between progress messages in the log.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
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

/// The outcome of fetching and storing one page.
struct Fetched {
    partition: PartitionId,
    source: NodeId,
    page: Result<StoredPage, crate::Error>,
}

/// Fetches all `gains`. Completes when all data is stored and synced. Continues where an earlier
/// run for the same change has stopped. Dropping the future cancels the rest.
pub(crate) async fn run(
    base: &Arc<Base>,
    config: &TransferConfig,
    change: ChangeId,
    gains: Vec<GainedPartition>,
    shown: &watch::Sender<Option<StreamInStatus>>,
) -> Result<(), crate::Error> {
    let partitions: Vec<PartitionId> = gains.iter().map(GainedPartition::partition).collect();
    let mut transfer = Transfer::new(config.clone(), gains);
    for partition in partitions {
        let positions = saved_state::load_transfer_progress(&base.store, change, partition);
        transfer.resume(partition, &positions);
    }

    let began = Instant::now();
    let resumed = transfer.progress().complete;
    tracing::info!(
        %change, partitions = transfer.progress().partitions, complete = resumed, "streaming begins"
    );
    let mut log = ProgressLog {
        shown,
        change,
        began,
        logged: began,
    };

    let pauses = Backoff {
        min: config.backoff_min,
        max: config.backoff_max,
    };
    let mut retries = Retries::new(Kind::Transfers, "transfer from", pauses, &base.problems);

    // Each fetch is a task of its own, so that pages are merged on all threads of the runtime.
    let mut fetches: JoinSet<Fetched> = JoinSet::new();
    while !transfer.is_complete() {
        // Start the fetches that are due.
        let now = Instant::now();
        while let Some(pull) = transfer.poll(now.into_std()) {
            let partition = pull.partition;
            let source = pull.source;
            let base = Arc::clone(base);
            let page_bytes = config.page_bytes.get();
            let blocking = base.blocking.clone();
            let fetch = async move {
                let page = fetch_page(&base, pull, page_bytes).await;
                Fetched {
                    partition,
                    source,
                    page,
                }
            };
            fetches.spawn(async move { blocking.run_as(Duty::Background, fetch).await });
            if planted::is(Bug::TransferConfirmedEarly) {
                transfer.on_page(partition, source, None, 0, 0, now.into_std());
            }
        }
        log.update(&transfer, now);

        // Wait for a page, or until the rate limit or a back-off allows the next fetch.
        let wakeup = transfer.next_wakeup(now.into_std());
        tokio::select! {
            biased;
            Some(fetched) = fetches.join_next() => match fetched {
                Ok(fetched) => on_fetched(base, change, &mut transfer, &mut retries, fetched),
                // Tasks are aborted only together with this future.
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(_) => return Err(crate::Error::Stopped),
                },
            },
            () = sleep_until(wakeup) => {}
        }
    }

    let Progress {
        items,
        bytes,
        failures,
        ..
    } = transfer.progress();
    let took = began.elapsed();
    tracing::info!(%change, items, bytes, failures, ?took, "streaming finished");
    log.show(&transfer, Some(Instant::now()));
    Ok(())
}

fn on_fetched(
    base: &Base,
    change: ChangeId,
    transfer: &mut Transfer,
    retries: &mut Retries,
    fetched: Fetched,
) {
    let Fetched {
        partition,
        source,
        page,
    } = fetched;
    let now = Instant::now().into_std();

    match page {
        Ok(page) => {
            let had = transfer.on_pages(partition, source, page, now);
            tracing::debug!(%partition, partitions = had.len(), %source, "page stored");
            let reached = had.iter().map(|id| (*id, transfer.positions(*id)));
            if let Err(error) = saved_state::save_transfer_progress(&base.store, change, reached) {
                tracing::debug!(%partition, %error, "progress of the transfer not saved");
            }
            had.iter().for_each(|id| retries.done(PartitionName(*id)));
        }
        Err(error) => {
            tracing::debug!(%partition, %source, %error, "fetching a page failed");
            transfer.on_failed(partition, source, now);
            retries.failed(source, PartitionName(partition), error);
        }
    }
}

async fn fetch_page(
    base: &Base,
    pull: PageFetch,
    bytes_max: usize,
) -> Result<StoredPage, crate::Error> {
    let fence = base.cluster.fence();
    let request = pull.request(base.me, bytes_max);

    let mut page = base
        .transport
        .fetch_range(pull.source, fence, &request, PAGE_TIMEOUT)
        .await?;
    if planted::is(Bug::MoveSkipsKey) {
        page.entries.pop();
    }

    if let Some(newest) = base.join_all(page.entries.iter()).await? {
        base.store.wait_fsync(newest).await?;
    }
    Ok(page.into())
}

/// Reports the progress to operators and to the log.
struct ProgressLog<'a> {
    shown: &'a watch::Sender<Option<StreamInStatus>>,
    change: ChangeId,
    began: Instant,
    logged: Instant,
}

impl ProgressLog<'_> {
    fn update(&mut self, transfer: &Transfer, now: Instant) {
        self.show(transfer, None);
        if now.saturating_duration_since(self.logged) >= LOG_INTERVAL {
            self.logged = now;
            let Progress {
                partitions,
                complete,
                bytes,
                bytes_per_second,
                failures,
                ..
            } = transfer.progress();
            let change = self.change;
            tracing::info!(%change, partitions, complete, bytes, bytes_per_second, failures, "streaming");
        }
    }

    fn show(&self, transfer: &Transfer, ended: Option<Instant>) {
        self.shown.send_replace(Some(StreamInStatus {
            change: self.change,
            began: self.began,
            ended,
            progress: transfer.progress(),
            streams: transfer.streams(STREAMS_SHOWN_MAX),
        }));
    }
}

impl Drop for ProgressLog<'_> {
    /// Ends a cancelled transfer too, since `--wait` waits for all that are running.
    fn drop(&mut self) {
        self.shown.send_modify(|shown| {
            if let Some(status) = shown {
                status.ended.get_or_insert_with(Instant::now);
            }
        });
    }
}
