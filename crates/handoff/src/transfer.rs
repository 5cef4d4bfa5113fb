//! Scheduler of streaming: which partition a node fetches next, from which source, and when it has
//! everything.
//!
//! A *source* is a node from which a partition is copied, and a *page* is the batch of objects that
//! one request returns. An *optional* source is a near node that is read first, so that the far
//! ones need to send only what it lacked.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::num::{NonZeroU64, NonZeroUsize};
use std::ops::Bound;
use std::time::{Duration, Instant};

use dynamokv_outbox::{Backoff, RateLimiter};
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::ObjectKey;

use crate::rate::Rate;
use crate::{GainedPartition, Page, Position, Positions, RangeRequest};

/// Limits and waits of streaming.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferConfig {
    /// Greatest number of pages fetched at the same time. Bounds memory and the load on the
    /// sources.
    pub partitions_max: NonZeroUsize,
    /// Approximate size of a page in bytes.
    pub page_bytes: NonZeroUsize,
    /// Greatest number of bytes fetched in a second, over all sources. Leaves the disks and the
    /// network to clients. [`NonZeroU64::MAX`] means no limit.
    pub bytes_per_second: NonZeroU64,
    /// Wait after a first failure of a source. Doubles with each further one in a row.
    pub backoff_min: Duration,
    /// Greatest wait after a failure.
    pub backoff_max: Duration,
}

impl Default for TransferConfig {
    fn default() -> Self {
        Self {
            partitions_max: NonZeroUsize::MIN.saturating_add(3),
            page_bytes: NonZeroUsize::MIN.saturating_add((1 << 20) - 1),
            bytes_per_second: NonZeroU64::MIN.saturating_add((64 << 20) - 1),
            backoff_min: Duration::from_millis(100),
            backoff_max: Duration::from_secs(2),
        }
    }
}

/// A page to fetch: request the objects of `partition` after `after` from `source`, make them
/// durable on this node, and report the outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageFetch {
    /// The partition.
    pub partition: PartitionId,
    /// The node to fetch from.
    pub source: NodeId,
    /// Start after this key; `None` from the beginning.
    pub after: Option<ObjectKey>,
    /// Partitions that may come with the same page, from their beginnings, ascending and greater
    /// than `partition`. So many small partitions share a message.
    pub further: Vec<PartitionId>,
}

impl PageFetch {
    /// Returns the request that the node `asker` sends to the source, for about `bytes_max` bytes.
    pub fn request(&self, asker: NodeId, bytes_max: usize) -> RangeRequest {
        RangeRequest {
            partition: self.partition,
            after: self.after.clone(),
            bytes_max,
            further: self.further.clone(),
            asker: Some(asker),
        }
    }
}

/// A page that arrived and is durable on this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoredPage {
    /// Number of the [further partitions](PageFetch::further) in it. All but the last are complete.
    pub further: usize,
    /// The next page starts after this key; `None` at the end of the last partition in the page.
    pub next: Option<ObjectKey>,
    /// Number of objects.
    pub items: usize,
    /// Their size in bytes.
    pub bytes: usize,
}

impl From<Page> for StoredPage {
    /// Describes a page that the caller has made durable.
    fn from(page: Page) -> Self {
        Self {
            further: page.further,
            items: page.entries.len(),
            bytes: page.bytes(),
            next: page.next,
        }
    }
}

/// Greatest number of partitions in one page.
const PARTITIONS_PER_PAGE_MAX: usize = 1_024;

/// Failures in a row after which a node is no optional source of any partition. Otherwise a node
/// that does not answer would cost a timeout for each one.
const OPTIONAL_FAILURES_MAX: u32 = 4;

/// Progress of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// Partitions to fetch.
    pub partitions: usize,
    /// Partitions that are complete.
    pub complete: usize,
    /// Pages being fetched.
    pub under_way: usize,
    /// Objects received, including those that were known and those that several sources sent.
    pub items: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Failures so far.
    pub failures: u64,
    /// Bytes received in a second, over the last few seconds.
    pub bytes_per_second: u64,
}

/// Progress of one partition from one source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stream {
    /// The partition.
    pub partition: PartitionId,
    /// The source.
    pub source: NodeId,
    /// Whether a page is being fetched.
    pub under_way: bool,
    /// Objects received from this source.
    pub items: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Failures in a row. The source is tried again after a back-off.
    pub failures: u32,
}

/// Scheduler of the partitions that a node gains: events in, [`PageFetch`]es out, no I/O and no
/// clock.
///
/// Every partition is read to its end from as many sources as it needs, one page at a time, with
/// one position for each source. If a source fails, another one takes its place at once; the failed
/// one resumes where it stopped, after a back-off. A transfer never gives up: one that cannot
/// finish keeps its membership change open, where operators see it, and ends with the change.
///
/// The receiver limits a fast source: at most [`partitions_max`](TransferConfig::partitions_max)
/// pages are requested at the same time, and the next page of a partition only when the one before
/// is durable.
///
/// To resume after a restart, save the [`positions`](Self::positions) of the partition after each
/// page, and pass them to [`resume`](Self::resume). They need no sync: if they are lost, some pages
/// are fetched once more.
///
/// Answer every fetch by exactly one [`on_page`](Self::on_page) or [`on_failed`](Self::on_failed).
#[derive(Debug)]
pub struct Transfer {
    config: TransferConfig,
    rate_limiter: RateLimiter,
    ranges: BTreeMap<PartitionId, Range>,
    /// Partitions that are neither complete nor being fetched.
    waiting: BTreeSet<PartitionId>,
    /// The further partitions of each fetch, by its first partition.
    fetched_together: BTreeMap<PartitionId, Vec<PartitionId>>,
    /// Number of partitions in the next fetch: as many as the last page had, or at least twice as
    /// many if they all fitted.
    partitions_per_page: usize,
    /// Failures in a row of each node as an optional source.
    optional_failures: BTreeMap<NodeId, u32>,
    progress: Progress,
    rate: Rate,
}

/// State of one partition.
#[derive(Debug)]
struct Range {
    sources: Vec<Source>,
    /// Sources that must still be read to the end.
    needed: usize,
    under_way: Option<NodeId>,
}

#[derive(Debug)]
struct Source {
    node: NodeId,
    /// Whether the source only saves traffic: it does not count, and is dropped when it fails.
    is_optional: bool,
    after: Option<ObjectKey>,
    complete: bool,
    items: u64,
    bytes: u64,
    failures: u32,
    /// The next fetch waits until then; `None` means now.
    due: Option<Instant>,
}

impl Source {
    /// Returns whether the partition may come with the page of another one.
    fn is_fresh(&self) -> bool {
        self.after.is_none() && self.failures == 0
    }
}

impl Range {
    fn new(gain: &GainedPartition) -> Self {
        let source = |node: &NodeId| Source {
            node: *node,
            is_optional: gain.optional == Some(*node),
            after: None,
            complete: false,
            items: 0,
            bytes: 0,
            failures: 0,
            due: None,
        };
        let nodes = gain.optional.iter().chain(gain.sources());
        Self {
            sources: nodes.map(source).collect(),
            needed: gain.needed(),
            under_way: None,
        }
    }

    /// Drops `node` if it is an optional source with pages left. Returns whether it was.
    fn drop_optional(&mut self, node: NodeId) -> bool {
        let goes =
            |source: &mut Source| source.node == node && source.is_optional && !source.complete;
        self.sources.extract_if(.., goes).count() > 0
    }

    fn incomplete(&self) -> impl Iterator<Item = &Source> {
        self.sources.iter().filter(|source| !source.complete)
    }

    /// The due source with the fewest failures; the first one if several have.
    fn next_source(&self, now: Instant) -> Option<&Source> {
        let due = self
            .incomplete()
            .filter(|source| source.due.is_none_or(|at| at <= now));
        due.min_by_key(|source| source.failures)
    }

    fn due(&self, now: Instant) -> Option<Instant> {
        self.incomplete()
            .map(|source| source.due.unwrap_or(now))
            .min()
    }
}

impl Transfer {
    /// Creates a transfer of `gains`. Of several for one partition, the last one counts. Partitions
    /// that need no source are complete at once.
    pub fn new(config: TransferConfig, gains: impl IntoIterator<Item = GainedPartition>) -> Self {
        let ranges: BTreeMap<_, _> = gains
            .into_iter()
            .map(|gain| (gain.partition(), Range::new(&gain)))
            .collect();
        let waiting: BTreeSet<_> = ranges
            .iter()
            .filter(|(_, range)| range.needed > 0)
            .map(|(id, _)| *id)
            .collect();
        let progress = Progress {
            partitions: ranges.len(),
            complete: ranges.len() - waiting.len(),
            ..Progress::default()
        };
        Self {
            rate_limiter: RateLimiter::new(config.bytes_per_second),
            config,
            ranges,
            waiting,
            fetched_together: BTreeMap::new(),
            partitions_per_page: 1,
            optional_failures: BTreeMap::new(),
            progress,
            rate: Rate::default(),
        }
    }

    /// Continues an earlier transfer of the same membership change on the same disk. Nodes that are
    /// no longer sources are ignored. Call this before the first [`poll`](Self::poll). O(log
    /// partitions).
    pub fn resume(&mut self, partition: PartitionId, positions: &Positions) {
        let Some(range) = self.ranges.get_mut(&partition) else {
            return;
        };
        for (node, position) in &positions.0 {
            let mut sources = range.sources.iter_mut();
            let Some(source) = sources.find(|source| source.node == *node && !source.complete)
            else {
                continue;
            };
            match position {
                Position::After(key) => source.after = Some(key.clone()),
                Position::Complete if source.is_optional => source.complete = true,
                Position::Complete => {
                    source.complete = true;
                    range.needed = range.needed.saturating_sub(1);
                }
            }
        }
        if range.needed == 0 && self.waiting.remove(&partition) {
            self.progress.complete += 1;
        }
    }

    /// How far the sources of a partition were read. O(log partitions + sources).
    pub fn positions(&self, partition: PartitionId) -> Positions {
        let range = self.ranges.get(&partition);
        let sources = range.into_iter().flat_map(|range| &range.sources);
        let position = |source: &Source| {
            let after = source.after.clone().map(Position::After);
            source.complete.then_some(Position::Complete).or(after)
        };
        let reached = sources.filter_map(|source| Some((source.node, position(source)?)));
        Positions(reached.collect())
    }

    /// Streams that are active, have begun or fail, by partition, at most `limit`. O(partitions).
    pub fn streams(&self, limit: usize) -> Vec<Stream> {
        let unfinished = self.ranges.iter().filter(|(_, range)| range.needed > 0);
        let streams = unfinished.flat_map(|(partition, range)| {
            range.incomplete().map(|source| Stream {
                partition: *partition,
                source: source.node,
                under_way: range.under_way == Some(source.node),
                items: source.items,
                bytes: source.bytes,
                failures: source.failures,
            })
        });
        streams
            .filter(|stream| stream.under_way || stream.items > 0 || stream.failures > 0)
            .take(limit)
            .collect()
    }

    /// The limits and waits.
    pub fn config(&self) -> &TransferConfig {
        &self.config
    }

    /// Returns the next page to fetch if one is due. Call it until it returns `None`. O(log
    /// partitions) for each requested partition; more only while all sources of earlier partitions
    /// back off.
    pub fn poll(&mut self, now: Instant) -> Option<PageFetch> {
        if self.is_full() || self.rate_limiter.free_at(now) > now {
            return None;
        }

        // Choose the first partition whose source is ready. Further ones may share its page.
        let (partition, source) = self.waiting.iter().find_map(|partition| {
            let source = self.ranges.get(partition)?.next_source(now)?;
            Some((*partition, source))
        })?;
        let further = if source.failures == 0 {
            self.further(partition, source.node, now)
        } else {
            Vec::new()
        };
        let after = source.after.clone();
        let source = source.node;

        // Mark them as being fetched.
        for asked in iter::once(&partition).chain(&further) {
            self.ranges.get_mut(asked)?.under_way = Some(source);
            self.waiting.remove(asked);
        }
        if !further.is_empty() {
            self.fetched_together.insert(partition, further.clone());
        }
        self.progress.under_way += 1;
        self.rate_limiter.reserve(self.page_units(), now);

        Some(PageFetch {
            partition,
            source,
            after,
            further,
        })
    }

    /// Partitions after `partition` that have not begun, and are due from the same source.
    fn further(&self, partition: PartitionId, source: NodeId, now: Instant) -> Vec<PartitionId> {
        let behind = (Bound::Excluded(partition), Bound::Unbounded);
        let fits = |partition: &&PartitionId| {
            let range = self.ranges.get(partition);
            let next = range.and_then(|range| range.next_source(now));
            next.is_some_and(|next| next.node == source && next.is_fresh())
        };
        let near = self.waiting.range(behind).take(PARTITIONS_PER_PAGE_MAX);
        near.filter(fits)
            .copied()
            .take(self.partitions_per_page - 1)
            .collect()
    }

    /// Reports a page of `items` objects and `bytes` bytes from `source`. The next page starts
    /// after `next`, `None` at the end of the partition. Returns whether the partition is now
    /// complete. O(log partitions). For a page with further partitions, use
    /// [`on_pages`](Self::on_pages).
    ///
    /// Call this only after the page is synced: the source may then delete what was read to the
    /// end.
    pub fn on_page(
        &mut self,
        partition: PartitionId,
        source: NodeId,
        next: Option<ObjectKey>,
        items: usize,
        bytes: usize,
        now: Instant,
    ) -> bool {
        let page = StoredPage {
            further: 0,
            next,
            items,
            bytes,
        };
        let had = self.on_pages(partition, source, page, now);
        let is_complete = |range: &Range| range.needed == 0;
        !had.is_empty() && self.ranges.get(&partition).is_some_and(is_complete)
    }

    /// Reports a page from `source`, with `partition` and possibly further ones. Returns the
    /// partitions that the page had; the others wait again. O(log partitions) for each requested
    /// partition.
    ///
    /// Call this only after the page is synced: the source may then delete what was read to the
    /// end.
    pub fn on_pages(
        &mut self,
        partition: PartitionId,
        source: NodeId,
        page: StoredPage,
        now: Instant,
    ) -> Vec<PartitionId> {
        let Some(mut had) = self.finish_fetch(partition, source) else {
            return Vec::new();
        };
        let StoredPage {
            further,
            next,
            items,
            bytes,
        } = page;

        // Ask for twice as many partitions next time if all have fitted, or else for as many as
        // did. A fetch may be short only because few partitions were due from its source.
        let left = had.split_off(had.len().min(further.saturating_add(1)));
        self.partitions_per_page = if left.is_empty() && next.is_none() {
            (had.len() * 2).clamp(self.partitions_per_page, PARTITIONS_PER_PAGE_MAX)
        } else {
            had.len()
        };
        self.waiting.extend(left);
        self.optional_failures.remove(&source);

        let page_units = self.page_units();
        self.rate_limiter.correct(page_units, bytes as u64);
        self.progress.items += items as u64;
        self.progress.bytes += bytes as u64;
        self.progress.bytes_per_second = self.rate.add(bytes as u64, now);

        let last = had.last().copied();
        for id in &had {
            // The objects of all partitions are counted with the last one.
            if Some(*id) == last {
                self.advance(*id, source, next.clone(), items, bytes);
            } else {
                self.advance(*id, source, None, 0, 0);
            }
        }
        had
    }

    /// Stores that a partition was read up to `next`, or to its end.
    fn advance(
        &mut self,
        partition: PartitionId,
        source: NodeId,
        next: Option<ObjectKey>,
        items: usize,
        bytes: usize,
    ) {
        let Some(range) = self.ranges.get_mut(&partition) else {
            return;
        };
        let Some(from) = range.sources.iter_mut().find(|from| from.node == source) else {
            // The source was optional, and was dropped while this page was under way.
            self.waiting.insert(partition);
            return;
        };
        from.items += items as u64;
        from.bytes += bytes as u64;
        from.failures = 0;
        from.due = None;
        from.complete = next.is_none();
        from.after = next;
        if from.complete && !from.is_optional {
            range.needed = range.needed.saturating_sub(1);
        }
        if range.needed == 0 {
            self.progress.complete += 1;
        } else {
            self.waiting.insert(partition);
        }
    }

    /// Reports a failed fetch. `source` resumes where it stopped after a back-off, and another
    /// source continues meanwhile. The further partitions of the fetch are not to blame: they are
    /// due again at once, one in each fetch. O(log partitions) for each requested partition.
    pub fn on_failed(&mut self, partition: PartitionId, source: NodeId, now: Instant) {
        let backoff = Backoff {
            min: self.config.backoff_min,
            max: self.config.backoff_max,
        };
        let Some(asked) = self.finish_fetch(partition, source) else {
            return;
        };
        if asked.len() > 1 {
            self.partitions_per_page = 1;
        }
        self.waiting.extend(asked);
        let range = self.ranges.get_mut(&partition);
        let failed = range.and_then(|range| {
            let mut sources = range.sources.iter_mut();
            sources.find(|from| from.node == source)
        });
        if let Some(failed) = failed {
            failed.failures = failed.failures.saturating_add(1);
            failed.due = Some(backoff.until(failed.failures, now));
        }
        self.progress.failures += 1;
        self.drop_if_optional(partition, source);
    }

    /// Goes on without an optional source that has failed: in this partition, or in all.
    fn drop_if_optional(&mut self, partition: PartitionId, source: NodeId) {
        let range = self.ranges.get_mut(&partition);
        if !range.is_some_and(|range| range.drop_optional(source)) {
            return;
        }

        let failures = self.optional_failures.entry(source).or_default();
        *failures += 1;
        if *failures >= OPTIONAL_FAILURES_MAX {
            for range in self.ranges.values_mut() {
                range.drop_optional(source);
            }
        }
    }

    /// Ends a fetch and returns the partitions that it requested. Returns `None` if there was none.
    fn finish_fetch(&mut self, partition: PartitionId, source: NodeId) -> Option<Vec<PartitionId>> {
        let range = self.ranges.get_mut(&partition)?;
        range.under_way.take_if(|asked| *asked == source)?;
        let mut asked = vec![partition];
        for further in self.fetched_together.remove(&partition).unwrap_or_default() {
            if let Some(range) = self.ranges.get_mut(&further) {
                range.under_way = None;
            }
            asked.push(further);
        }
        self.progress.under_way -= 1;
        Some(asked)
    }

    /// When [`poll`](Self::poll) will return a fetch if no event comes before. O(waiting
    /// partitions).
    pub fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        if self.is_full() {
            return None;
        }
        let free_at = self.rate_limiter.free_at(now);
        let mut soonest: Option<Instant> = None;
        for range in self
            .waiting
            .iter()
            .filter_map(|partition| self.ranges.get(partition))
        {
            soonest = soonest.into_iter().chain(range.due(now)).min();
            if soonest.is_some_and(|at| at <= free_at) {
                break;
            }
        }
        soonest.map(|at| at.max(free_at))
    }

    /// Returns whether every partition is complete.
    pub fn is_complete(&self) -> bool {
        self.progress.complete == self.progress.partitions
    }

    /// The progress, for operators.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    fn is_full(&self) -> bool {
        self.progress.under_way >= self.config.partitions_max.get()
    }

    fn page_units(&self) -> u64 {
        self.config.page_bytes.get() as u64
    }
}
