//! The state and the helpers that all background tasks of [`Repair`] share.
//!
//! The *host* is the program that runs repair. The *pace* is the rate that all tasks share, which
//! falls when they delay the requests of clients. A *fence* tells which membership changes the
//! sender of a request knows. `planted::is` switches on a deliberate bug, in tests only.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_antientropy::HashTrees;
use dynamokv_coordinator::idle_timeout::call_until_stalled;
use dynamokv_coordinator::{Coordinator, Fence, Membership, Pace, ReplicaError, ReplicaTransport};
use dynamokv_ring::NodeId;
use dynamokv_storage::{ObjectStore, WriteSeq, planted};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::anti_entropy::{self, ComparisonStats};
use super::erased::Cluster;
use super::links::Links;
use super::own_partitions::OwnPartitionsCache;
use super::status::Status;
use super::{
    Config, Error, Hints, Host, Request, Response, Task, Transport, Trees, cleanup, hint_delivery,
    trees,
};
use crate::Entry;

/// Entries merged before the task yields; about 0.5 ms of work.
const JOINED_AT_ONCE: usize = 32;

/// The repair of one node. It runs the [tasks](super), and answers those of other nodes.
pub struct Repair {
    pub(super) me: NodeId,
    pub(super) config: Config,
    pub(super) store: Arc<ObjectStore>,
    pub(super) hints: Arc<Hints>,
    pub(super) trees: Arc<HashTrees>,
    pub(super) cluster: Box<dyn Cluster>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) links: Links,
    pub(super) pace: Arc<Pace>,
    pub(super) host: Arc<dyn Host>,
    pub(super) own_partitions: OwnPartitionsCache,
    pub(super) comparisons: ComparisonStats,
}

impl Repair {
    /// Creates the repair of a coordinator's node, whose store was opened with `trees`. Starts
    /// nothing.
    ///
    /// # Errors
    /// [`Error::NotObserved`] or [`Error::ZeroInterval`].
    pub fn new<M: Membership, T: ReplicaTransport + Transport>(
        config: Config,
        coordinator: Coordinator<M, T, Hints>,
        trees: Trees,
        host: Arc<dyn Host>,
    ) -> Result<Arc<Self>, Error> {
        let replica = coordinator.replica();
        if !replica.store().is_observed() {
            return Err(Error::NotObserved);
        }

        let intervals = [
            ("exchange_interval", config.exchange_interval),
            ("hint_age_max", config.hint_age_max),
        ];
        if let Some((field, _)) = intervals.iter().find(|(_, interval)| interval.is_zero()) {
            return Err(Error::ZeroInterval { field });
        }

        Ok(Arc::new(Self {
            me: replica.view().me,
            config,
            store: Arc::clone(replica.store()),
            hints: Arc::clone(replica.hints()),
            trees: trees.0,
            transport: Arc::clone(coordinator.transport()) as _,
            pace: Arc::clone(coordinator.pace()),
            cluster: Box::new(coordinator),
            links: Links::default(),
            host,
            own_partitions: OwnPartitionsCache::default(),
            comparisons: ComparisonStats::default(),
        }))
    }

    /// Runs anti-entropy, hint delivery, cleanup and the upkeep of the trees, until the future is
    /// dropped. Failed steps are [reported](Host::report) and retried.
    pub async fn run(self: Arc<Self>) {
        // A store without registers has none that could be damaged.
        let upkeep = trees::maintain(&self, &|_, _| {});

        tokio::select! {
            biased;
            never = hint_delivery::run(&self) => never,
            never = self.blocking(upkeep) => never,
            never = self.blocking(cleanup::run(&self)) => never,
            _stopped = anti_entropy::run(&self, None) => {}
        }
    }

    /// The Merkle trees over all keys of the store.
    #[doc(hidden)]
    pub fn trees(&self) -> &HashTrees {
        &self.trees
    }

    pub(super) fn status(&self, task: Task) -> Status {
        let host = Arc::clone(&self.host);
        Status { host, task }
    }

    /// Returns the size of the next page for a node, where `usual` is that on an idle node with a
    /// good link.
    pub(super) fn page_bytes(&self, with: NodeId, usual: usize) -> usize {
        self.pace.step_bytes(self.links.page_bytes(with, usual))
    }

    /// Counts a page of objects, and waits until the pace allows the next one.
    pub(super) async fn pace_page(&self, entries: &[Entry]) {
        let bytes = entries.iter().map(Entry::bytes).sum();
        self.pace.step(entries.len(), bytes).await;
    }

    /// Sends a request, and returns the content of its response.
    pub(super) async fn send<R: TryFrom<Response, Error = ReplicaError>>(
        &self,
        to: NodeId,
        fence: Fence,
        request: Request,
        timeout: Duration,
    ) -> Result<R, ReplicaError> {
        let response = self.transport.call(to, fence, request, timeout);
        response.await?.try_into()
    }

    /// Completes work that may block on the disk, where the host wants that done.
    pub(super) async fn blocking<R: Send>(&self, work: impl Future<Output = R> + Send) -> R {
        let (sender, mut result) = oneshot::channel();
        let job = async move { drop(sender.send(work.await)) };
        self.host.run_blocking(Box::pin(job)).await;

        match result.try_recv() {
            Ok(result) => result,
            Err(_) => panic!("`Host::run_blocking` has returned before the end of its job"),
        }
    }

    /// Makes a call, which gets its timeout as an argument. Gives up when no bytes have moved for
    /// `timeout`.
    pub(super) async fn call<R, F: Future<Output = Result<R, ReplicaError>>>(
        &self,
        to: NodeId,
        timeout: Duration,
        call: impl FnOnce(Duration) -> F,
    ) -> Result<R, ReplicaError> {
        let asked = Instant::now();
        let answer = call_until_stalled(timeout, || self.cluster.last_progress(to), call).await;

        self.links.note_call(to, asked.elapsed(), timeout);
        answer
    }

    /// As [`call`](Self::call), and tells the failure detector how it has ended.
    pub(super) async fn call_reported<R, F: Future<Output = Result<R, ReplicaError>>>(
        &self,
        to: NodeId,
        timeout: Duration,
        call: impl FnOnce(Duration) -> F,
    ) -> Result<R, ReplicaError> {
        let asked = Instant::now();
        let answer = self.call(to, timeout, call).await;

        let outcome = answer.as_ref().map(drop).map_err(Clone::clone);
        self.cluster.report(to, outcome, asked, asked + timeout);
        answer
    }

    /// Merges all entries into the store and yields between chunks. Returns the sequence number of
    /// the last write, which covers the others; `None` if there were no entries. Those of dropped
    /// keyspaces are discarded.
    pub(super) async fn join_all<'a>(
        &self,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Result<Option<WriteSeq>, dynamokv_storage::Error> {
        let entries: Vec<&Entry> = entries.collect();
        let is_taken = |entry: &&&Entry| {
            !self.host.has_ended(&entry.key) || planted::is("old-incarnation-taken")
        };

        let mut newest = None;
        let mut outcome = Ok(());
        for some in entries.chunks(JOINED_AT_ONCE) {
            let taken = some.iter().filter(is_taken);
            let states = taken.map(|entry| (&entry.key, &entry.state));
            match self.store.join_all(states) {
                // Go on despite a full disk: deletes among the later entries may free some space.
                Err(full @ dynamokv_storage::Error::DiskFull { .. }) => outcome = Err(full),
                joined => newest = newest.max(joined?),
            }
            tokio::task::yield_now().await;
        }
        outcome.map(|()| newest)
    }
}

/// Waits until a scheduler has work; for ever if it names no time.
pub(super) async fn sleep_until(at: Option<std::time::Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
