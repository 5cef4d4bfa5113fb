//! Copies the partitions that this node gains by a membership change, before it counts as their
//! owner (replica).
//!
//! The data comes in *pages*, which are batches of objects, from *sources*, which are previous
//! owners of the partition. [`Transfer`] decides which page to fetch from which source. This module
//! fetches the page, merges it into the store, and syncs. Then it saves the *position*, the last
//! key read from that source, from which a restart continues.
//!
//! Writes that arrive meanwhile need no second pass. By now all nodes write to the owners in both
//! the current and the next ring, so this node gets those writes directly.
//!
//! Invariant: a position is saved, and a partition complete, only after its data is synced.

pub mod positions;
pub mod source;

use std::sync::Arc;
use std::time::Duration;

use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::planted;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::retries::{PartitionName, Retries};
use super::worker::sleep_until;
use super::{Error, Repair, Request, Task, error};
use crate::{Backoff, GainedPartition, Page, PageFetch, Progress, StoredPage, Transfer};

/// Longest wait for bytes of a page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between progress messages in the log.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The outcome of fetching and storing one page.
struct Fetched {
    partition: PartitionId,
    source: NodeId,
    page: Result<StoredPage, Error>,
}

impl Repair {
    /// Fetches the partitions that this node [gains](crate::gained_partitions), and
    /// completes when all their data is synced. Call it once all members write to both rings.
    ///
    /// `change` names the membership change. A call with the same name continues where the last
    /// one has stopped, also after a restart, so no other change may ever have that name.
    /// `on_progress` is called after each page.
    ///
    /// A source that fails is retried for ever. If it is removed, drop the future, and call again
    /// with other gains.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the runtime shuts down.
    pub async fn transfer(
        self: &Arc<Self>,
        change: &str,
        gains: Vec<GainedPartition>,
        mut on_progress: impl FnMut(&Transfer) + Send,
    ) -> Result<(), Error> {
        run(self, change, gains, &mut on_progress).await
    }
}

async fn run(
    repair: &Arc<Repair>,
    change: &str,
    gains: Vec<GainedPartition>,
    on_progress: &mut (dyn FnMut(&Transfer) + Send),
) -> Result<(), Error> {
    let config = &repair.config.transfer;
    let partitions: Vec<PartitionId> = gains.iter().map(GainedPartition::partition).collect();
    let mut transfer = Transfer::new(config.clone(), gains);
    for partition in partitions {
        let reached = positions::load(&repair.store, change, partition);
        transfer.resume(partition, &reached);
    }

    let began = Instant::now();
    let resumed = transfer.progress().complete;
    tracing::info!(
        %change, partitions = transfer.progress().partitions, complete = resumed, "streaming begins"
    );
    let mut logged = began;

    let backoff = Backoff {
        min: config.backoff_min,
        max: config.backoff_max,
    };
    // `Transfer` schedules the retries itself. `retries` only reports the failures to the host.
    let mut retries = Retries::new(repair.status(Task::Transfer), backoff);

    // Each fetch is a task of its own, so that pages are merged on all threads of the runtime.
    let mut fetches: JoinSet<Fetched> = JoinSet::new();
    while !transfer.is_complete() {
        // Start the fetches that are due.
        let now = Instant::now();
        while let Some(page_fetch) = transfer.poll(now.into_std()) {
            let partition = page_fetch.partition;
            let source = page_fetch.source;
            let repair = Arc::clone(repair);
            let page_bytes = config.page_bytes.get();
            fetches.spawn(async move {
                let page = repair
                    .blocking(fetch_page(&repair, page_fetch, page_bytes))
                    .await;
                Fetched {
                    partition,
                    source,
                    page,
                }
            });
            // A deliberate bug that tests switch on, to check that they detect it.
            if planted::is("transfer-confirmed-early") {
                transfer.on_page(partition, source, None, 0, 0, now.into_std());
            }
        }

        on_progress(&transfer);
        if now.saturating_duration_since(logged) >= LOG_INTERVAL {
            logged = now;
            log_progress(change, transfer.progress());
        }

        // Wait for a page, or until the rate limit or a back-off allows the next fetch.
        let wakeup = transfer.next_wakeup(now.into_std());
        tokio::select! {
            biased;
            Some(fetched) = fetches.join_next() => {
                let fetched = fetched.map_err(error::of_task)?;
                on_fetched(repair, change, &mut transfer, &mut retries, fetched);
            }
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
    on_progress(&transfer);
    Ok(())
}

/// Reports the outcome of a fetch to `transfer`, and saves the positions that it has reached.
fn on_fetched(
    repair: &Repair,
    change: &str,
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
            // One page may cover several small partitions.
            let advanced = transfer.on_pages(partition, source, page, now);
            tracing::debug!(%partition, partitions = advanced.len(), %source, "page stored");
            let reached = advanced.iter().map(|id| (*id, transfer.positions(*id)));
            // A position that is not saved only causes pages to be fetched again after a restart.
            if let Err(error) = positions::save(&repair.store, change, reached) {
                tracing::debug!(%partition, %error, "progress of the transfer not saved");
            }
            advanced
                .iter()
                .for_each(|id| retries.done(PartitionName(*id)));
        }
        Err(error) => {
            tracing::debug!(%partition, %source, %error, "fetching a page failed");
            transfer.on_failed(partition, source, now);
            retries.failed(source, PartitionName(partition), error);
        }
    }
}

/// Fetches one page from its source, merges it into the store, and waits until it is synced.
async fn fetch_page(
    repair: &Repair,
    page_fetch: PageFetch,
    bytes_max: usize,
) -> Result<StoredPage, Error> {
    // The fence tells the source which membership changes this node knows.
    let fence = repair.cluster.view().fence;
    let source = page_fetch.source;
    let request = page_fetch.request(repair.me, repair.page_bytes(source, bytes_max));

    let asked = Instant::now();
    let fetch = |timeout| repair.send(source, fence, Request::FetchRange(request), timeout);
    let mut page: Page = repair.call(source, PAGE_TIMEOUT, fetch).await?;
    repair
        .links
        .note_page(source, asked.elapsed(), PAGE_TIMEOUT);
    if planted::is("move-skips-key") {
        page.entries.pop();
    }

    // The sync of the last merge covers the earlier ones. It must end before the caller saves the
    // position.
    if let Some(newest) = repair.join_all(page.entries.iter()).await? {
        repair.store.wait_fsync(newest).await?;
    }
    // Background work shares one rate limit, so that it does not delay the requests of clients.
    repair.pace_page(&page.entries).await;
    Ok(page.into())
}

fn log_progress(change: &str, progress: Progress) {
    let Progress {
        partitions,
        complete,
        bytes,
        bytes_per_second,
        failures,
        ..
    } = progress;
    tracing::info!(%change, partitions, complete, bytes, bytes_per_second, failures, "streaming");
}
