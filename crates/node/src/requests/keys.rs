//! Lists the keys of a keyspace. Each partition is listed by as many owners as a read asks.
//!
//! Beside its keys, an owner lists one [representative] item for each partition key, with the hash
//! of its first live item. A listing takes these, and unless it is of partition keys the ordinary
//! keys too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_antientropy::Ranges;
use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{
    Error, GetRequest, Membership, Options, QuorumMode, Refusal, ReplicaError, Scan, ScanAsk, View,
};
use dynamokv_handoff::repair::node::source;
use dynamokv_ring::{PartitionId, Placement, Token, TokenRange};
use dynamokv_rpc::{KeyScan, KeyState, KeyStates, PeerRequest};
use dynamokv_storage::crdt::{Lifetime, is_counter, is_element, is_lifetime};
use dynamokv_storage::{
    ItemRange, Keyspace, ObjectKey, ScannedRecord, State, StateHash, Value, visible_values,
};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};

use super::data_types;
use crate::base::merged_page::MergedPage;
use crate::base::{keyspaces, lost};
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
    let mut options = asked.options;
    let view = core.cluster.view();
    let ring = view.read_ring();
    // Earlier clients cannot lower R for a listing, so in a smaller cluster all members suffice.
    let quorum = options
        .quorum
        .unwrap_or_else(|| core.read_quorum(&view).get());
    if quorum <= ring.replicas_wanted() && (1..quorum).contains(&ring.members().len()) {
        options.quorum = Some(ring.members().len());
    }
    let limit = request.limit.max(1);
    let first = request.after.as_ref().map_or(Token::MIN, ObjectKey::token);
    let mut partition = ring.partition_of(first).0;
    let partitions = ring.partitions();
    let listing = Listing {
        core,
        request,
        settings,
        options,
        partition_keys: asked.partition_keys,
    };
    let mut page = KeyPage::default();
    // Doubled from step to step while the partitions hold few keys.
    let mut width = 1;
    while partition < partitions {
        let end = partitions.min(partition.saturating_add(width));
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
        width = match part.until.partition.0 {
            until if until == end => (width * 2).min(WIDTH_MAX),
            until => until - partition,
        };
        partition = part.until.partition.0;
        if page.keys.len() >= limit && partition < partitions {
            page.next = page.keys.last().cloned();
            return Ok(page);
        }
    }
    Ok(page)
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

/// Lists the keys that this node has of a partition, and of further ones as far as there is room.
///
/// # Errors
/// A [`Refusal`] if this node owns no complete copy, or a failure of the store.
pub(crate) fn scan(
    core: &DataPath,
    view: &View,
    scan: &KeyScan,
) -> Result<KeyStates, ReplicaError> {
    let ring = view.current.as_ref();
    let tells = |partition: &PartitionId| -> Result<(), ReplicaError> {
        let known = partition.0 < ring.partitions();
        if !known || !view.answers(ring.range_of(*partition).first) {
            return Err(Refusal::NotOwner.into());
        }
        core.replica.check_complete(view, *partition)
    };
    let partitions = source::accepted(scan.partition, &scan.further, tells)?;
    let (age, settings) = core.keyspaces.find(&scan.keyspace);
    if age.is_ne() || !core.keyspaces.is_known() {
        return Err(ReplicaError::Failed(
            keyspaces::OTHER_INCARNATION.to_owned(),
        ));
    }
    let damaged_before = core.store.counters().damaged_records;
    let mut states = if settings.linearizable {
        registers::local::keys(&core.registers, ring, &partitions, scan)?
    } else {
        objects(core, &settings, ring, &partitions, scan)?
    };
    if core.store.counters().damaged_records > damaged_before {
        let lost = core.store.lost_records();
        if lost.is_empty() && lost::has_only_copies(view) {
            return Err(ReplicaError::Failed(UNKNOWN_KEYS.to_owned()));
        }
        let keys = lost.iter().map(|lost| representative(&lost.key));
        let is_asked = |key: &ObjectKey| partitions.contains(&ring.partition_of(key.token()));
        add_lost(core, &mut states, scan, keys.filter(is_asked));
    }
    let end = states.next.as_ref().map_or(Token::MAX, ObjectKey::token);
    states.further = source::further(ring, &partitions, end);
    Ok(states)
}

const UNKNOWN_KEYS: &str =
    "records are damaged here, and their keys are unknown: restore a snapshot";

/// Lists lost keys as existing, since they may. Other owners differ, so the key is then read.
fn add_lost(
    core: &DataPath,
    states: &mut KeyStates,
    scan: &KeyScan,
    lost: impl Iterator<Item = ObjectKey>,
) {
    let listed = states.keys.drain(..);
    let mut listed: BTreeMap<_, _> = listed.map(|state| (state.key.clone(), state)).collect();
    let is_within = |key: &ObjectKey| {
        *key.keyspace() == scan.keyspace
            && Some(key) > scan.after.as_ref()
            && states.next.as_ref().is_none_or(|next| key <= next)
    };
    for key in lost.filter(is_within) {
        let hash = lost::hash(core.me);
        let live = true;
        listed.insert(key.clone(), KeyState { key, hash, live });
    }
    states.keys.extend(listed.into_values());
    if states.keys.len() > SCAN_ITEMS_MAX {
        states.keys.truncate(SCAN_ITEMS_MAX);
        states.next = states.keys.last().map(|state| state.key.clone());
    }
}

/// Lists the readable objects of ascending partitions.
fn objects(
    core: &DataPath,
    settings: &KeyspaceSettings,
    ring: &dyn Placement,
    partitions: &[PartitionId],
    scan: &KeyScan,
) -> Result<KeyStates, ReplicaError> {
    let items_max = scan.limit.clamp(1, SCAN_ITEMS_MAX);
    let snapshot = core.store.snapshot();
    let mut states = KeyStates::default();
    let mut read = Read::default();
    let mut last = None;
    let mut failure = None;
    // Values may be large: each is dropped as soon as its hash is known.
    for range in Ranges::union(partitions.iter().map(|id| ring.range_of(*id)).collect()).iter() {
        snapshot.walk_first_items(range, scan.after.as_ref(), |record| {
            if read.exceeds(items_max) {
                states.next = last.take();
                return ControlFlow::Break(());
            }
            read.add(&record);
            last = Some(representative(&record.key));
            if *record.key.keyspace() == scan.keyspace {
                match key_state(core, settings, record, &mut read) {
                    Ok(state) => states.keys.extend(state),
                    Err(error) => {
                        failure = Some(error);
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        })?;
        if let Some(error) = failure {
            return Err(ReplicaError::Failed(error.to_string()));
        }
        if states.next.is_some() {
            break;
        }
    }
    Ok(states)
}

/// Returns the key by which a record is listed. All items of a partition key have the same one,
/// whichever comes first on an owner.
fn representative(key: &ObjectKey) -> ObjectKey {
    let least = key.sort().and_then(|_| key.with_sort(&[0][..]).ok());
    least.unwrap_or_else(|| key.clone())
}

/// Returns how this node lists a record; `None` for an item whose partition key has no live one.
fn key_state(
    core: &DataPath,
    settings: &KeyspaceSettings,
    record: ScannedRecord,
    read: &mut Read,
) -> Result<Option<KeyState>, Error> {
    let key = representative(&record.key);
    let hash = record.hash;
    if key.sort().is_none() {
        let live = is_live(core, settings, record.state)?;
        return Ok(Some(KeyState { key, hash, live }));
    }

    let now_ms = expiry::hidden_until_ms(&core.clock).unwrap_or(0);
    let mut lifetime = Lifetime::default();
    let mut lifetime_hash = 0;
    let mut is_shown = |record: &ScannedRecord| {
        if is_lifetime(&record.key) {
            lifetime = Lifetime::of(&record.state).at(now_ms);
            lifetime_hash = record.hash.0;
            return false;
        }

        if is_counter(&record.key) {
            lifetime = lifetime.with_counter(&record.state, now_ms);
        }

        let is_hidden = |value: &Value| is_element(&record.key) && lifetime.hides(value);
        let lives = |value: &Value| !value.is_tombstone() && !value.is_expired(now_ms);
        record
            .state
            .values()
            .any(|(_, value)| lives(value) && !is_hidden(value))
    };

    let mut is_found = is_shown(&record);
    let mut first = is_found.then_some(record);
    if first.is_none() {
        let look = |record: ScannedRecord| {
            read.add(&record);
            is_found = is_shown(&record);
            if !is_found && !read.exceeds(SCAN_ITEMS_MAX) {
                return ControlFlow::Continue(());
            }
            first = Some(record);
            ControlFlow::Break(())
        };
        let all = ItemRange::default();
        core.store.walk_live_items(&key, &all, now_ms, look)?;
    }

    let can_tell = now_ms > 0 || lifetime.expires_ms().is_none();
    Ok(first.map(|first| KeyState {
        key,
        hash: StateHash(first.hash.0 ^ lifetime_hash),
        // Otherwise the coordinator reads the range.
        live: is_found && can_tell && is_live(core, settings, first.state).unwrap_or(false),
    }))
}

/// What a scan has read.
#[derive(Default)]
struct Read {
    records: usize,
    bytes: usize,
}

impl Read {
    fn add(&mut self, record: &ScannedRecord) {
        self.records += 1;
        self.bytes += record.bytes;
    }

    fn exceeds(&self, records_max: usize) -> bool {
        self.records >= records_max || self.bytes >= SCAN_BYTES_MAX
    }
}

/// Returns whether a reader gets a value of the state.
fn is_live(core: &DataPath, settings: &KeyspaceSettings, state: State) -> Result<bool, Error> {
    let state = expiry::visible(&core.clock, keyspaces::resolve(settings, state))?;
    Ok(!visible_values(&state).is_empty())
}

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

/// How far a listing has come: everything before the partition, and the keys in it up to `after`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Reached {
    partition: PartitionId,
    after: Option<ObjectKey>,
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
        };
        Box::pin(async move {
            if node == view.me {
                // The scan blocks this task, so the requests to the other owners are sent first.
                tokio::task::yield_now().await;
                let own = |current: &View| scan(self.core, current, &wanted);
                return self.core.scan_own(view, own).await;
            }
            self.core
                .transport
                .send(node, view.fence, PeerRequest::FetchKeys(wanted), timeout)
                .await
        })
    }
}

impl Listing<'_> {
    /// Lists these partitions, or their beginning.
    async fn part(&self, ring: &dyn Placement, partitions: Range<u32>) -> Result<Part, Error> {
        let tokens = TokenRange {
            first: ring.range_of(PartitionId(partitions.start)).first,
            last: ring.range_of(PartitionId(partitions.end - 1)).last,
        };
        let scanned = self
            .core
            .coordinator
            .scan(tokens, &self.options, self)
            .await?;
        let end = PartitionId(partitions.start + scanned.partitions as u32);
        let told = scanned.answers.into_iter().map(|(ask, mut states)| {
            let is_wanted = |state: &KeyState| !self.partition_keys || state.key.sort().is_some();
            states.keys.retain(is_wanted);
            let partitions = ask.partitions;
            Told { partitions, states }
        });
        let merged = Merged::of(told.collect(), end, |key| ring.partition_of(key.token()));
        let conflicting: BTreeSet<ObjectKey> =
            merged.conflicting(scanned.quorum).cloned().collect();
        let read = conflicting.into_iter().map(|key| self.read(key));
        let read: BTreeMap<ObjectKey, bool> = stream::iter(read)
            .buffered(AT_ONCE_MAX)
            .try_collect()
            .await?;
        let live = |(key, seen): (ObjectKey, KeySummary)| {
            let live = read.get(&key).copied().unwrap_or(seen.live);
            live.then_some(key)
        };
        Ok(Part {
            keys: merged.keys.into_iter().filter_map(live).collect(),
            until: merged.until,
        })
    }

    async fn read(&self, key: ObjectKey) -> Result<(ObjectKey, bool), Error> {
        if key.sort().is_some() {
            return Ok((key.clone(), Box::pin(self.has_items(key)).await?));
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
            is_live(self.core, self.settings, reply.state)?
        };
        Ok((key, has_value))
    }

    async fn has_items(&self, key: ObjectKey) -> Result<bool, Error> {
        let options = Options {
            mode: QuorumMode::Strict,
            ..self.options
        };
        let types = data_types::beside_value(self.core, self.settings, &key, options).await?;
        Ok(!types.is_empty())
    }
}

/// The response of one owner.
struct Told {
    /// The partitions that it was asked for.
    partitions: Vec<PartitionId>,
    states: KeyStates,
}

/// The responses of all owners, as far as all of them have listed.
struct Merged {
    keys: BTreeMap<ObjectKey, KeySummary>,
    until: Reached,
}

/// What the owners have of one key.
struct KeySummary {
    owners: usize,
    hash: StateHash,
    equal: bool,
    live: bool,
}

impl Merged {
    /// Merges the responses for partitions before `end`.
    fn of(
        told: Vec<Told>,
        end: PartitionId,
        partition_of: impl Fn(&ObjectKey) -> PartitionId,
    ) -> Self {
        let reached = |Told { partitions, states }: &Told| {
            let untold = partitions[1..].get(states.further).copied().unwrap_or(end);
            Reached {
                partition: states.next.as_ref().map_or(untold, &partition_of),
                after: states.next.clone(),
            }
        };
        let all = Reached {
            partition: end,
            after: None,
        };

        let mut page = MergedPage::default();
        page.stop_at(all.clone());
        for told in &told {
            page.stop_at(reached(told));
        }

        for KeyState { key, hash, live } in told.into_iter().flat_map(|told| told.states.keys) {
            let position = Reached {
                partition: partition_of(&key),
                after: Some(key),
            };
            let Some(entry) = page.entry(position) else {
                continue;
            };

            let seen = entry.or_insert(KeySummary {
                owners: 0,
                hash,
                equal: true,
                live,
            });
            seen.owners += 1;
            seen.equal &= seen.hash == hash;
        }

        let until = page.end().cloned().unwrap_or(all);
        let entries = page.into_entries().into_iter();
        let keys = entries
            .filter_map(|(position, seen)| Some((position.after?, seen)))
            .collect();
        Self { keys, until }
    }

    /// Returns the keys whose states differ, or that fewer than `owners` have, and the partition
    /// keys in which the owners have not found a live item yet.
    fn conflicting(&self, owners: usize) -> impl Iterator<Item = &ObjectKey> {
        let conflicting = move |(key, seen): &(&ObjectKey, &KeySummary)| {
            seen.owners < owners || !seen.equal || key.sort().is_some() && !seen.live
        };
        self.keys.iter().filter(conflicting).map(|(key, _)| key)
    }
}

const AT_ONCE_MAX: usize = 16;
const WIDTH_MAX: u32 = 4_096;
/// Limits of what one request reads, including keys of other keyspaces. So many bytes take about 50
/// ms. With fewer, owners of large values would often stop at different keys, and read some twice.
const SCAN_ITEMS_MAX: usize = 4_096;
const SCAN_BYTES_MAX: usize = 32 << 20;
/// Most gRPC clients accept messages of up to 4 MiB by default.
const PAGE_BYTES_MAX: usize = 3 << 20;
/// Overhead of a key in the response.
const BESIDE_BYTES: usize = 4;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(name: u8) -> ObjectKey {
        ObjectKey::new("default", vec![name]).unwrap()
    }

    const PARTITIONS: u32 = 4;

    fn partition_of(key: &ObjectKey) -> PartitionId {
        PartitionId((key.token().0 >> 62) as u32)
    }

    /// Returns the two of three owners that list a partition.
    fn owners_asked(partition: PartitionId) -> [usize; 2] {
        [partition.0 as usize % 3, (partition.0 as usize + 1) % 3]
    }

    type Held = BTreeMap<ObjectKey, (u128, bool)>;

    /// Returns one owner's page of some partitions, after a key.
    fn told(
        copy: &Held,
        partitions: &[PartitionId],
        after: Option<&ObjectKey>,
        size: usize,
    ) -> Told {
        let asked = |key: &ObjectKey| Some(key) > after && partitions.contains(&partition_of(key));
        let beyond: Vec<KeyState> = copy
            .iter()
            .filter(|(key, _)| asked(key))
            .map(|(key, (hash, live))| KeyState {
                key: key.clone(),
                hash: StateHash(*hash),
                live: *live,
            })
            .collect();
        let next = beyond
            .get(size.wrapping_sub(1))
            .filter(|_| beyond.len() > size)
            .map(|state| state.key.clone());
        let further = &partitions[1..];
        let had = |id: &&PartitionId| next.as_ref().is_none_or(|next| **id <= partition_of(next));
        Told {
            states: KeyStates {
                further: further.iter().filter(had).count(),
                keys: beyond.into_iter().take(size).collect(),
                next,
            },
            partitions: partitions.to_vec(),
        }
    }

    proptest! {
        /// For any page sizes and any copies, each key is listed once, and conflicts exactly if the
        /// copies differ.
        #[test]
        fn each_key_is_listed_once_and_conflicts_if_copies_differ(
            copies in prop::collection::vec(prop::collection::btree_map(0..40_u8, 0..2_u128, 0..30), 3),
            sizes in prop::collection::vec(1..9_usize, 1..4),
        ) {
            let copies: Vec<Held> = copies
                .into_iter()
                .map(|copy| copy.into_iter().map(|(name, hash)| (key(name), (hash, hash == 1))).collect())
                .collect();
            let mut oracle: BTreeMap<ObjectKey, bool> = BTreeMap::new();
            for key in copies.iter().flat_map(BTreeMap::keys) {
                let [one, other] = owners_asked(partition_of(key)).map(|owner| copies[owner].get(key));
                if one.is_some() || other.is_some() {
                    oracle.insert(key.clone(), one != other);
                }
            }
            let mut seen: BTreeMap<ObjectKey, bool> = BTreeMap::new();
            let mut at = Reached { partition: PartitionId(0), after: None };
            let end = PartitionId(PARTITIONS);
            let mut sizes = sizes.into_iter().cycle();
            while at.partition < end {
                let answers = copies.iter().enumerate().filter_map(|(owner, copy)| {
                    let partitions = (at.partition.0..PARTITIONS).map(PartitionId);
                    let asked: Vec<PartitionId> = partitions.filter(|id| owners_asked(*id).contains(&owner)).collect();
                    (!asked.is_empty()).then(|| told(copy, &asked, at.after.as_ref(), sizes.next().unwrap()))
                });
                let merged = Merged::of(answers.collect(), end, partition_of);
                let conflicting: BTreeSet<ObjectKey> = merged.conflicting(2).cloned().collect();
                for key in merged.keys.into_keys() {
                    let differ = conflicting.contains(&key);
                    prop_assert!(seen.insert(key, differ).is_none(), "twice");
                }
                prop_assert!(merged.until > at, "no progress");
                at = merged.until;
            }
            prop_assert_eq!(seen, oracle);
        }
    }
}
