//! Writes the records of an import or a restore in batches, each through a replica of its keys.
//!
//! A *lane* is one of four sequences of batches to a node. A key always takes the same lane, and a
//! lane has one batch in progress at a time. So two records of one key are written in their order,
//! and never become siblings. A *tag* is what the caller attaches to a record, and gets back if the
//! record is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dynamokv::ring::Token;
use dynamokv_rpc::pb::{
    ErrorKind, Record, RestoreBatchRequest, RestoreBatchResponse, RestoreMode, WriteRecordsRequest,
    WriteRecordsResponse,
};
use tokio::task::{JoinError, JoinSet};

use super::nodes::{Retries, Services};
use super::{Nodes, Pace};
use crate::error::{Error, Result};

/// The id of the checkpoint, a text that the cluster stores for each keyspace during a restore. All
/// restores use this id, so that a keyspace has only one.
///
/// The text begins with the *fence*, a random number of the command, and a space. Nodes refuse a
/// batch with another fence, which stops a restore that another one has replaced.
pub(crate) const CHECKPOINT: u64 = u64::from_be_bytes(*b"restores");

const BATCH_RECORDS: usize = 256;
const BATCH_BYTES: usize = 1 << 20;
const LANES_OF_A_NODE: u64 = 4;
const IN_FLIGHT_MAX: usize = 6;
/// Limit of the batches that are not full yet, however many nodes there are.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// How records are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Method {
    /// With a TTL in milliseconds for the values that name no expiry.
    Import(Option<u64>),
    /// With the options of [`RestoreBatchRequest`].
    Restore {
        mode: RestoreMode,
        keeps_leases: bool,
        is_continued: bool,
        fence: u32,
    },
}

/// What has become of the records whose batches have ended. Each had a tag of the type `T`.
pub(crate) struct Loaded<T> {
    /// The records that were written, including the `replaced` ones, which have replaced other
    /// values.
    pub(crate) written: u64,
    pub(crate) replaced: u64,
    pub(crate) unchanged: u64,
    /// Those of the unchanged ones whose key keeps a later write or delete.
    pub(crate) kept: u64,
    /// Those of the kept ones whose key has the value of an earlier backup, and a TTL.
    pub(crate) outdated: u64,
    pub(crate) expired: u64,
    /// Those that the cluster will never take, with the reason. The caller takes them out.
    pub(crate) refused: Vec<(Record, T, String)>,
}

impl<T> Default for Loaded<T> {
    fn default() -> Self {
        Self {
            written: 0,
            replaced: 0,
            unchanged: 0,
            kept: 0,
            outdated: 0,
            expired: 0,
            refused: Vec::new(),
        }
    }
}

/// The method, the address of the key's first replica, and a number below `LANES_OF_A_NODE`.
type Lane = (Method, Option<String>, u64);

/// A batch that has ended, by its lane.
type Ended<T> = (Lane, Result<Loaded<T>>);

struct Batch<T> {
    token: Token,
    records: Vec<(Record, T)>,
    bytes: usize,
}

/// Collects records into one batch for each lane, and sends the batches that are full.
pub(crate) struct Loader<T> {
    nodes: Arc<Nodes>,
    pace: Pace,
    waiting: BTreeMap<Lane, Batch<T>>,
    waiting_bytes: usize,
    busy: BTreeSet<Lane>,
    in_flight: JoinSet<Ended<T>>,
    pub(crate) loaded: Loaded<T>,
}

impl<T: Send + 'static> Loader<T> {
    pub(crate) fn new(nodes: Arc<Nodes>, pace: Pace) -> Self {
        Self {
            nodes,
            pace,
            waiting: BTreeMap::new(),
            waiting_bytes: 0,
            busy: BTreeSet::new(),
            in_flight: JoinSet::new(),
            loaded: Loaded::default(),
        }
    }

    /// Adds a record. Waits while too many are in progress.
    ///
    /// # Errors
    /// The cluster has not taken a batch in time, or refuses the caller.
    pub(crate) async fn add(&mut self, method: Method, record: Record, tag: T) -> Result<()> {
        let token = Token::of(record.keyspace.as_bytes(), &record.key);
        let owner = self.nodes.owners(token).next().map(str::to_owned);
        // The items of one partition key take several lanes.
        let number = token.0 ^ record.sort.last().map_or(0, |byte| u64::from(*byte));
        let lane = (method, owner, number % LANES_OF_A_NODE);
        let values = record.values.iter().map(|value| value.value.len());
        let bytes =
            record.key.len() + record.sort.len() + record.state.len() + values.sum::<usize>();
        let batch = self.waiting.entry(lane.clone()).or_insert(Batch {
            token,
            records: Vec::new(),
            bytes: 0,
        });
        batch.records.push((record, tag));
        batch.bytes += bytes;
        self.waiting_bytes += bytes;
        if batch.records.len() >= BATCH_RECORDS || batch.bytes >= BATCH_BYTES {
            self.send(lane).await?;
        } else if self.waiting_bytes > WAITING_BYTES_MAX {
            self.send_all().await?;
        }
        Ok(())
    }

    /// Waits until each record so far is written or refused.
    ///
    /// # Errors
    /// As for [`add`](Self::add).
    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.send_all().await?;
        while !self.busy.is_empty() {
            self.await_one().await?;
        }
        Ok(())
    }

    async fn send_all(&mut self) -> Result<()> {
        while let Some(lane) = self.waiting.keys().next().cloned() {
            self.send(lane).await?;
        }
        Ok(())
    }

    async fn send(&mut self, lane: Lane) -> Result<()> {
        while self.busy.contains(&lane) || self.busy.len() >= IN_FLIGHT_MAX {
            self.await_one().await?;
        }
        // At a low rate no lane is waited for, so a refusal must be looked for.
        while let Some(ended) = self.in_flight.try_join_next() {
            self.count(ended)?;
        }

        if let Some(batch) = self.waiting.remove(&lane) {
            self.waiting_bytes -= batch.bytes;
            self.pace.pay(batch.bytes as u64).await;
            self.busy.insert(lane.clone());
            let nodes = Arc::clone(&self.nodes);
            self.in_flight.spawn(async move {
                let loaded = write(&nodes, lane.0, batch).await;
                (lane, loaded)
            });
        }
        Ok(())
    }

    async fn await_one(&mut self) -> Result<()> {
        let ended = self.in_flight.join_next().await;
        ended.map_or(Ok(()), |ended| self.count(ended))
    }

    fn count(&mut self, ended: std::result::Result<Ended<T>, JoinError>) -> Result<()> {
        let (lane, loaded) = ended.map_err(|error| Error::Failed(error.to_string()))?;
        self.busy.remove(&lane);

        let sum = &mut self.loaded;
        let loaded = loaded?;
        sum.written += loaded.written;
        sum.replaced += loaded.replaced;
        sum.unchanged += loaded.unchanged;
        sum.kept += loaded.kept;
        sum.outdated += loaded.outdated;
        sum.expired += loaded.expired;
        sum.refused.extend(loaded.refused);
        Ok(())
    }
}

/// Writes a batch, and retries the records that have failed for as long as some succeed.
async fn write<T>(nodes: &Nodes, method: Method, batch: Batch<T>) -> Result<Loaded<T>> {
    let mut loaded = Loaded::default();
    let mut left = batch.records;
    let mut retries = Retries::default();

    loop {
        let records = left.iter().map(|(record, _)| record.clone()).collect();
        let answer = send(nodes, method, batch.token, records).await?;
        let others = answer.failures.len() as u64 + u64::from(answer.unchanged + answer.expired);
        loaded.written += (left.len() as u64).saturating_sub(others);
        loaded.replaced += u64::from(answer.replaced);
        loaded.unchanged += u64::from(answer.unchanged);
        loaded.kept += u64::from(answer.kept);
        loaded.outdated += u64::from(answer.outdated);
        loaded.expired += u64::from(answer.expired);

        let failures = answer.failures.into_iter();
        let failures =
            failures.map(|failed| (failed.index as usize, failed.failure.unwrap_or_default()));
        let mut failures: BTreeMap<_, _> = failures.collect();

        let count = left.len();
        // An invalid record, or one that fails a precondition, is refused for good. Any other
        // failure is retried.
        let mut cause = None;
        for (index, (record, tag)) in std::mem::take(&mut left).into_iter().enumerate() {
            match failures.remove(&index) {
                None => {}
                Some(failure)
                    if matches!(failure.kind(), ErrorKind::Invalid | ErrorKind::Precondition) =>
                {
                    if KEYSPACE_REASONS.contains(&failure.reason.as_str()) {
                        return Err(Error::Refused(format!(
                            "{}: {}",
                            record.keyspace, failure.message
                        )));
                    }
                    loaded.refused.push((record, tag, failure.message));
                }
                Some(failure) => {
                    cause = Some(failure.message);
                    left.push((record, tag));
                }
            }
        }

        // Any progress restarts the timeout.
        if left.len() < count {
            retries = Retries::default();
        }
        match cause {
            None => return Ok(loaded),
            Some(cause) if !retries.pause(nodes, &cause).await => {
                return Err(Error::NotDone(cause));
            }
            Some(_) => {}
        }
    }
}

/// Reasons for which every record of a keyspace would be refused.
const KEYSPACE_REASONS: [&str; 4] = [
    "keyspace_unknown",
    "keyspace_dropped",
    "feature_off",
    "quorum",
];

async fn send(
    nodes: &Nodes,
    method: Method,
    token: Token,
    records: Vec<Record>,
) -> Result<RestoreBatchResponse> {
    match method {
        Method::Import(ttl_ms) => {
            let write =
                |node: Services, request| async { node.records().write_records(request).await };
            nodes
                .call(Some(token), &WriteRecordsRequest { records, ttl_ms }, write)
                .await
                .map(with_none_kept)
        }
        Method::Restore {
            mode,
            keeps_leases,
            is_continued,
            fence,
        } => {
            let mut batch = RestoreBatchRequest::default();
            batch.records = records;
            batch.mode = mode.into();
            batch.keeps_leases = keeps_leases;
            batch.is_continued = is_continued;
            batch.restore = CHECKPOINT;
            batch.fence = format!("{fence} ");

            let restore =
                |node: Services, request| async { node.recovery().restore_batch(request).await };
            nodes.call(Some(token), &batch, restore).await
        }
    }
}

/// Converts the response to an import into that to a restore, so that both are counted alike.
fn with_none_kept(written: WriteRecordsResponse) -> RestoreBatchResponse {
    let mut response = RestoreBatchResponse::default();
    response.replaced = written.replaced;
    response.unchanged = written.unchanged;
    response.expired = written.expired;
    response.failures = written.failures;
    response
}
