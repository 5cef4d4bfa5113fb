//! Lists the keys of a keyspace, as the coordinator. Each partition is listed by R of its owners
//! (replicas), and a key on which they differ is read.
//!
//! A *partition key* is a key that has items. Beside its ordinary keys, an [`owner`] lists one
//! [representative](ObjectKey::representative) item for each partition key, with the hash of its
//! first live item. A client may ask for the partition keys alone. The *width* is the number of
//! partitions that one round of requests asks for.

pub(crate) mod count;
pub(crate) mod index;
mod merge;
pub(crate) mod owner;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{DataType, KeyspaceSettings};
use dynamokv_coordinator::{
    Error, GetRequest, Membership, Options, QuorumMode, ReplicaError, Scan, ScanAsk, View,
};
use dynamokv_ring::{PartitionId, Placement, Token, TokenRange};
use dynamokv_rpc::{KeyScan, KeyState, KeyStates, PeerRequest};
use dynamokv_storage::{Keyspace, ObjectKey};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};

use self::merge::{Merged, Reached, Told};
use super::data_types;
use crate::objects::{KeyPage, KeysRequest};
use crate::registers;
use crate::repair::expiry;
use crate::requests::data_path::DataPath;

/// Returns the entries of a client's page. A key with both a value and items has two in a row. A
/// page may end between them, so the next one leaves that key out.
///
/// # Errors
/// As for a read, if too few owners of a partition answer.
pub(super) async fn entries(
    core: &DataPath,
    settings: &KeyspaceSettings,
    listing: &crate::objects::Listing,
) -> Result<KeyPage, Error> {
    // The key at which the last page has ended, which the client has got already.
    let given = listing.after.as_ref().map(ObjectKey::key);
    let scan = |scan| async move {
        let mut page = list(core, scan, settings, listing).await?;
        page.keys.retain(|key| Some(key.key()) != given);
        Ok(page)
    };
    listing.page(scan).await
}

/// Returns a page of the existing keys, in the order of their tokens. A key whose state is the same
/// on R owners is taken from them; any other key is read. The timeout holds for each of these
/// reads.
///
/// # Errors
/// As for a read, if too few owners of a partition answer.
async fn list(
    core: &DataPath,
    request: KeysRequest,
    settings: &KeyspaceSettings,
    asked: &crate::objects::Listing,
) -> Result<KeyPage, Error> {
    let view = core.cluster.view();
    let ring = view.read_ring();
    let partitions = ring.partitions();
    let limit = request.limit.max(1);
    let first = request.after.as_ref().map_or(Token::MIN, ObjectKey::token);
    let mut partition = ring.partition_of(first).0;
    let first_partition = partition;

    // A prefix often has few keys, so its first page asks for all partitions in one round.
    let is_first_of_prefix = request.after.is_none() && !request.prefix.is_empty();
    let mut width = if is_first_of_prefix { WIDTH_MAX } else { 1 };

    let mut listing = Listing::new(core, &view, settings, asked, request);
    let mut page = KeyPage::default();
    while partition < partitions {
        let end = partitions.min(partition.saturating_add(width));
        listing.request.limit = limit - page.keys.len();
        let part = listing.part(ring, partition..end).await?;
        page.keys.extend(part.keys);

        let fitting = fitting(&page.keys);
        if fitting < page.keys.len() {
            page.keys.truncate(fitting);
            page.next = page.keys.last().cloned();
            return Ok(page);
        }
        if let Some(next) = part.until.after {
            // The rest of a partition comes before the next one.
            page.next = Some(next);
            return Ok(page);
        }

        let until = part.until.partition.0;
        if page.keys.len() >= limit && until < partitions {
            page.next = page.keys.last().cloned();
            return Ok(page);
        }

        // If the owners have stopped short, the next round asks for only as many as they have
        // covered.
        width = match until == end {
            true => width_for(limit, page.keys.len(), until - first_partition),
            false => until - partition,
        };
        partition = until;
    }
    Ok(page)
}

/// Returns how many further partitions are likely to fill a page of `limit` keys, when `read` ones
/// had `found` keys. Asking for more would make owners list keys of later pages in vain.
fn width_for(limit: usize, found: usize, read: u32) -> u32 {
    let missing = limit.saturating_sub(found);
    let likely = missing.saturating_mul(read as usize).checked_div(found);
    likely.map_or(WIDTH_MAX, |likely| {
        likely.min(WIDTH_MAX as usize - 1) as u32 + 1
    })
}

/// Returns whether a listing finds a key or an item in the keyspace; `false` also if it fails, or
/// finds none in 30 s. O(data).
pub(crate) async fn finds_any(core: &DataPath, keyspace: Keyspace) -> bool {
    let settings = core.keyspaces.get(&keyspace);
    let listing = crate::objects::Listing {
        keyspace,
        prefix: Bytes::new(),
        partition_keys: false,
        with_types: false,
        after: None,
        is_from_token: false,
        limit: None,
        options: Options::default(),
    };
    let page = entries(core, &settings, &listing).await;
    page.is_ok_and(|page| !page.keys.is_empty())
}

/// Returns how many of the keys fit into a page; at least one.
fn fitting(keys: &[ObjectKey]) -> usize {
    let sizes = keys.iter().map(|key| key.key().len() + BESIDE_BYTES);
    let sums = sizes.scan(0, |sum, size| {
        *sum += size;
        Some(*sum)
    });
    sums.take_while(|sum| *sum <= PAGE_BYTES_MAX).count().max(1)
}

/// A listing in progress. As a `Scan`, it tells the coordinator how to ask each owner.
struct Listing<'a> {
    core: &'a DataPath,
    request: KeysRequest,
    settings: &'a KeyspaceSettings,
    options: Options,
    partition_keys: bool,
}

/// Keys of consecutive partitions.
struct Part {
    keys: Vec<ObjectKey>,
    until: Reached,
}

impl Scan for Listing<'_> {
    type Answer = KeyStates;

    fn keyspace(&self) -> Option<&str> {
        Some(self.request.keyspace.as_str())
    }

    fn ask<'a>(
        &'a self,
        view: &'a Arc<View>,
        ScanAsk {
            node,
            mut partitions,
            ..
        }: ScanAsk,
        _own: Option<&KeyStates>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<KeyStates, ReplicaError>> {
        let wanted = KeyScan {
            keyspace: self.request.keyspace.clone(),
            partition: partitions.remove(0),
            after: self.request.after.clone(),
            limit: self.request.limit,
            further: partitions,
            prefix: self.request.prefix.clone(),
            partition_keys: self.partition_keys,
        };
        Box::pin(async move {
            if node == view.me {
                // The scan blocks this task, so the requests to the other owners are sent first.
                tokio::task::yield_now().await;
                let own = |current: &View| owner::scan(self.core, current, &wanted);
                return self.core.scan_own(view, own).await;
            }
            self.core
                .transport
                .send(node, view.fence, PeerRequest::FetchKeys(wanted), timeout)
                .await
        })
    }
}

impl<'a> Listing<'a> {
    fn new(
        core: &'a DataPath,
        view: &View,
        settings: &'a KeyspaceSettings,
        asked: &crate::objects::Listing,
        request: KeysRequest,
    ) -> Self {
        // Clients of earlier releases cannot lower R for a listing. So in a cluster with fewer
        // members than R, the answers of all members suffice.
        let mut options = asked.options;
        let ring = view.read_ring();
        let quorum = options
            .quorum
            .unwrap_or_else(|| core.read_quorum(view).get());
        if quorum <= ring.replication_factor() && (1..quorum).contains(&ring.members().len()) {
            options.quorum = Some(ring.members().len());
        }

        Self {
            core,
            request,
            settings,
            options,
            partition_keys: asked.partition_keys,
        }
    }

    /// Lists these partitions, or their beginning.
    async fn part(&self, ring: &dyn Placement, partitions: Range<u32>) -> Result<Part, Error> {
        let tokens = tokens_of(ring, &partitions);
        let coordinator = &self.core.coordinator;
        let scanned = coordinator.scan(tokens, &self.options, self).await?;

        // Owners of 0.1.1 list all keys of the keyspace, whatever they are asked for.
        let is_wanted = |KeyState { key, .. }: &KeyState| {
            key.key().starts_with(&self.request.prefix)
                && (key.sort().is_some() || !self.partition_keys)
        };
        let told = scanned.answers.into_iter().map(|(ask, mut states)| {
            states.keys.retain(is_wanted);
            let partitions = ask.partitions;
            Told { partitions, states }
        });
        let end = PartitionId(partitions.start + scanned.partitions as u32);
        let merged = Merged::of(told.collect(), end, |key| ring.partition_of(key.token()));

        let unsure = merged
            .keys
            .iter()
            .filter(|it| it.needs_read(scanned.quorum));
        let reads: Vec<_> = unsure.map(|it| self.read(it.state.key.clone())).collect();
        let read: BTreeMap<ObjectKey, bool> = stream::iter(reads)
            .buffered(AT_ONCE_MAX)
            .try_collect()
            .await?;

        let states = merged.keys.into_iter().map(|merged| merged.state);
        let live = states.filter(|state| read.get(&state.key).copied().unwrap_or(state.live));
        Ok(Part {
            keys: live.map(|state| state.key).collect(),
            until: merged.until,
        })
    }

    /// Reads a key from a quorum, and returns it with whether it exists.
    async fn read(&self, key: ObjectKey) -> Result<(ObjectKey, bool), Error> {
        if key.sort().is_some() {
            let types = Box::pin(self.item_types(&key)).await?;
            return Ok((key, !types.is_empty()));
        }
        let request = GetRequest {
            key: key.clone(),
            options: self.options,
        };

        let has_value = if self.settings.linearizable {
            let reply = registers::requests::get(&self.core.registers, request).await?;
            expiry::is_visible(&self.core.clock, &reply.content.value)?
        } else {
            let reply = self.core.coordinator.get(request).await?;
            owner::is_live(self.core, self.settings, reply.state)?
        };
        Ok((key, has_value))
    }

    /// Reads which types of data the key has beside a plain value: items, a counter, a set or a
    /// map.
    async fn item_types(&self, key: &ObjectKey) -> Result<Vec<DataType>, Error> {
        let options = Options {
            mode: QuorumMode::Strict,
            ..self.options
        };
        data_types::beside_value(self.core, self.settings, key, options).await
    }
}

fn tokens_of(ring: &dyn Placement, partitions: &Range<u32>) -> TokenRange {
    TokenRange {
        first: ring.range_of(PartitionId(partitions.start)).first,
        last: ring.range_of(PartitionId(partitions.end - 1)).last,
    }
}

/// Reads of single keys in progress at the same time.
const AT_ONCE_MAX: usize = 16;
/// Greatest number of partitions in one round.
const WIDTH_MAX: u32 = 4_096;
/// Most gRPC clients accept messages of up to 4 MiB by default.
const PAGE_BYTES_MAX: usize = 3 << 20;
/// Overhead of a key in the response.
const BESIDE_BYTES: usize = 4;
