//! Lists the keys that this node has as an owner (replica), for one page of a coordinator's
//! listing. A [`search`] finds them.
//!
//! Each key is listed with a hash, by which the coordinator compares the copies. A *partition key*
//! is a key with items, and is listed once, by a stand-in for them all, its *representative*. A
//! *register* is a linearizable key, and a `Slot` its stored record. A *lifetime* is the item that
//! says when a whole counter, set or map expires. The clock is *disputed* while this node cannot
//! tell the time.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_antientropy::Ranges;
use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{Error, RECOVERING, Refusal, ReplicaError, View};
use dynamokv_handoff::repair::node::source;
use dynamokv_register::Slot;
use dynamokv_ring::{PartitionId, Placement, Token};
use dynamokv_rpc::{KeyScan, KeyState, KeyStates};
use dynamokv_storage::crdt::{Lifetime, is_counter, is_element, is_lifetime};
use dynamokv_storage::{
    Error as StorageError, ItemRange, KeyIndexSnapshot, Keyspace, ObjectKey, RecordKind,
    ScannedRecord, State, StateHash, Value, lives_until, next_expiry, visible_values,
};
use prost::Message;

use crate::base::{keyspaces, lost};
use crate::repair::expiry;
use crate::requests::data_path::DataPath;
use crate::requests::search::{self, MATCHES_MAX, SKIPS_PER_DECODE, Search, Skips, Stop};

/// Limits of what one page reads. So many bytes take about 50 ms. With fewer, owners of large values
/// would often stop at different keys, and read some twice.
const RECORDS_MAX: usize = 4_096;
const BYTES_MAX: usize = 32 << 20;

const UNKNOWN_KEYS: &str =
    "records are damaged here, and their keys are unknown: restore a snapshot";

/// Lists the keys that this node has of a partition, and of further ones as far as there is room.
///
/// # Errors
/// A [`Refusal`] if this node owns no complete copy, or a failure of the store.
pub(crate) fn scan(
    core: &DataPath,
    view: &View,
    scan: &KeyScan,
) -> Result<KeyStates, ReplicaError> {
    let is_complete = |partition: &PartitionId| check_partition(core, view, *partition);
    // The page ends before the first partition of which this node has no complete copy.
    let partitions = source::accepted(scan.partition, &scan.further, is_complete)?;
    let settings = settings_of(core, &scan.keyspace)?;

    let mut page = Page::new(core, view, &settings, scan);
    page.fill(&partitions)?;

    let mut states = page.states;
    let end = states.next.as_ref().map_or(Token::MAX, ObjectKey::token);
    // Tells the coordinator how many of the further partitions the page has reached.
    states.further = source::further(view.current.as_ref(), &partitions, end);
    Ok(states)
}

/// Checks that this node owns a complete copy of a partition.
pub(super) fn check_partition(
    core: &DataPath,
    view: &View,
    partition: PartitionId,
) -> Result<(), ReplicaError> {
    let ring = view.current.as_ref();
    if partition.0 >= ring.partitions() || !view.answers(ring.range_of(partition).first) {
        return Err(Refusal::NotOwner.into());
    }
    core.replica.check_complete(view, partition)
}

/// Checks that this node is a *voter* in a partition, and so has all its registers. A node that is
/// still catching up may lack some.
pub(super) fn check_voter(core: &DataPath, partition: PartitionId) -> Result<(), ReplicaError> {
    match core.registers.acceptor.is_voter(partition)? {
        true => Ok(()),
        false => Err(ReplicaError::Failed(RECOVERING.to_owned())),
    }
}

/// Returns the settings of a keyspace, if this node knows it in the same *incarnation*: both nodes
/// must agree on when it was last cleared.
pub(super) fn settings_of(
    core: &DataPath,
    keyspace: &Keyspace,
) -> Result<KeyspaceSettings, ReplicaError> {
    let (age, settings) = core.keyspaces.find(keyspace);
    if age.is_ne() || !core.keyspaces.is_known() {
        let reason = keyspaces::OTHER_INCARNATION.to_owned();
        return Err(ReplicaError::Failed(reason));
    }
    Ok(settings)
}

/// Returns whether a reader gets a value of the state.
pub(super) fn is_live(
    core: &DataPath,
    settings: &KeyspaceSettings,
    state: State,
) -> Result<bool, Error> {
    let state = expiry::visible(&core.clock, keyspaces::resolve(settings, state))?;
    Ok(!visible_values(&state).is_empty())
}

/// A page of this node's keys, and what it has cost so far.
pub(super) struct Page<'a> {
    core: &'a DataPath,
    view: &'a View,
    settings: &'a KeyspaceSettings,
    scan: &'a KeyScan,
    /// The items of which one must live for a partition key to be listed.
    pub(super) items: ItemRange,
    /// Values that expire up to this time are hidden; `None` if the clock is disputed.
    pub(super) now_ms: Option<u64>,
    /// Whether deleted keys are listed too. A coordinator of 0.1.1 would read each deleted key that
    /// only some owners list.
    lists_deleted: bool,

    pub(super) states: KeyStates,
    /// When the first of the listed keys may expire.
    pub(super) holds_until_ms: u64,

    decoded: usize,
    skips: Skips,
    bytes: usize,
}

impl<'a> Page<'a> {
    pub(super) fn new(
        core: &'a DataPath,
        view: &'a View,
        settings: &'a KeyspaceSettings,
        scan: &'a KeyScan,
    ) -> Self {
        Self {
            core,
            view,
            settings,
            scan,
            items: ItemRange::default(),
            now_ms: expiry::hidden_until_ms(&core.clock).ok(),
            lists_deleted: !core.has_format_11(),
            states: KeyStates::default(),
            holds_until_ms: u64::MAX,
            decoded: 0,
            skips: Skips::default(),
            bytes: 0,
        }
    }

    /// Lists ascending partitions until the page is full.
    pub(super) fn fill(&mut self, partitions: &[PartitionId]) -> Result<(), ReplicaError> {
        let store = &self.core.store;
        let damaged_before = store.counters().damaged_records;

        let after = self.scan.after.as_ref();
        search::run(self, self.core, self.ring(), partitions, after)?;

        // These checks follow the listing, since it may find a damaged register. The node then
        // stops being a voter until it has caught up.
        if self.settings.linearizable {
            for id in partitions {
                check_voter(self.core, *id)?;
            }
        }
        if store.counters().damaged_records > damaged_before {
            self.add_lost(partitions)?;
        }
        Ok(())
    }

    /// Returns how much the page has read, in decoded records.
    pub(super) fn cost(&self) -> usize {
        let of_bytes = self.bytes / (BYTES_MAX / RECORDS_MAX);
        of_bytes.max(self.decoded + self.skips.0 / SKIPS_PER_DECODE)
    }

    fn ring(&self) -> &'a dyn Placement {
        self.view.current.as_ref()
    }

    /// Adds a record of `bytes` to the cost of the page, and lets `add` decode it if its key is
    /// asked for.
    fn meet(
        &mut self,
        key: &ObjectKey,
        bytes: usize,
        add: impl FnOnce(&mut Self) -> Result<(), ReplicaError>,
    ) -> Result<(), ReplicaError> {
        let listed_before = self.states.keys.len();
        self.bytes += bytes;

        if self.is_asked(key) {
            self.decoded += 1;
            add(self)?;
        }
        if self.states.keys.len() == listed_before {
            self.skips.add(bytes);
        }
        Ok(())
    }

    fn is_asked(&self, key: &ObjectKey) -> bool {
        *key.keyspace() == self.scan.keyspace
            && key.key().starts_with(&self.scan.prefix)
            && (key.sort().is_some() || !self.scan.partition_keys)
    }

    /// Ends the page after a key if it is full, and returns whether it did.
    fn ends_at(&mut self, key: &ObjectKey) -> bool {
        let is_full = self.states.keys.len() >= self.scan.limit.max(1);
        let ends = is_full || self.cost() >= RECORDS_MAX;
        if ends {
            self.states.next = Some(key.representative());
        }
        ends
    }

    /// Adds a key of the index. The store counts a damaged record, and [`fill`](Self::fill) sees that.
    fn read(&mut self, partition: PartitionId, key: &ObjectKey) -> Result<(), ReplicaError> {
        if self.settings.linearizable {
            return match self.core.registers.acceptor.read(partition, key) {
                Ok(slot) => {
                    self.bytes += slot.encoded_len();
                    self.add_slot(key, &slot)
                }
                Err(StorageError::Damaged { .. }) => Ok(()),
                Err(error) => Err(error.into()),
            };
        }
        if key.sort().is_some() {
            return self.add_items(key, None);
        }

        match self.core.store.get_hashed(key) {
            Ok(Some((state, hash))) => {
                let bodies = state.values().filter_map(|(_, value)| value.body.as_ref());
                self.bytes += bodies.map(Bytes::len).sum::<usize>();
                self.add_value(key.clone(), state, hash)
            }
            Ok(None) | Err(StorageError::Damaged { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn add_register(&mut self, key: &ObjectKey, record: Bytes) -> Result<(), ReplicaError> {
        self.add_slot(key, &Slot::decode(record).map_err(failed)?)
    }

    /// Lists a register, with its ballot in place of a hash.
    fn add_slot(&mut self, key: &ObjectKey, slot: &Slot) -> Result<(), ReplicaError> {
        let live = match slot.register.expires_ms {
            Some(expires_ms) => {
                expires_ms > self.now_ms.ok_or_else(|| failed(Error::ClockDiffers))?
            }
            None => slot.register.value().is_some(),
        };

        if live || self.lists_deleted {
            let key = key.clone();
            let hash = StateHash(slot.accepted.into());
            self.states.keys.push(KeyState { key, hash, live });
        }
        Ok(())
    }

    fn add_object(&mut self, record: ScannedRecord) -> Result<(), ReplicaError> {
        match record.key.sort() {
            Some(_) => self.add_items(&record.key.representative(), Some(record)),
            None => self.add_value(record.key, record.state, record.hash),
        }
    }

    fn add_value(
        &mut self,
        key: ObjectKey,
        state: State,
        hash: StateHash,
    ) -> Result<(), ReplicaError> {
        // If no owner has a value that lives, neither has their merged state.
        if lives_until(&state) <= self.now_ms.unwrap_or(0) && !self.lists_deleted {
            return Ok(());
        }

        self.note_expiry(next_expiry(&state));
        let live = is_live(self.core, self.settings, state).map_err(failed)?;
        self.states.keys.push(KeyState { key, hash, live });
        Ok(())
    }

    /// Lists a partition key by its first live item, if it has one. `first` is its first record.
    fn add_items(
        &mut self,
        key: &ObjectKey,
        first: Option<ScannedRecord>,
    ) -> Result<(), ReplicaError> {
        let core = self.core;
        let now_ms = self.now_ms.unwrap_or(0);
        let mut search = LiveItemSearch::at(now_ms);

        let is_in_range = |sort: &Bytes| self.items.contains(sort);
        let first = first.filter(|record| record.key.sort().is_some_and(is_in_range));
        let mut last = first.filter(|record| search.finds(record));
        let mut is_found = last.is_some();
        if !is_found {
            let items = self.items.clone();
            let cost_max = self.cost() + RECORDS_MAX;
            core.store.walk_live_items(key, &items, now_ms, |record| {
                self.decoded += 1;
                self.bytes += record.bytes;
                is_found = search.finds(&record);
                if !is_found && self.cost() < cost_max {
                    return ControlFlow::Continue(());
                }
                last = Some(record);
                ControlFlow::Break(())
            })?;
        }
        let Some(last) = last else { return Ok(()) };

        self.note_expiry(search.lifetime.expires_ms());
        self.note_expiry(next_expiry(&last.state));

        // Without a clock (`now_ms` is 0), this node cannot tell whether an expiring key lives. The
        // coordinator reads the items of a key that is not listed as live.
        let can_tell = now_ms > 0 || search.lifetime.expires_ms().is_none();
        let is_live = || is_live(core, self.settings, last.state).unwrap_or(false);
        self.states.keys.push(KeyState {
            key: key.clone(),
            hash: StateHash(last.hash.0 ^ search.lifetime_hash),
            live: is_found && can_tell && is_live(),
        });
        Ok(())
    }

    fn note_expiry(&mut self, expires_ms: Option<u64>) {
        self.holds_until_ms = self.holds_until_ms.min(expires_ms.unwrap_or(u64::MAX));
    }

    /// Lists lost keys as existing, since they may. Other owners differ, so the key is then read.
    fn add_lost(&mut self, partitions: &[PartitionId]) -> Result<(), ReplicaError> {
        let lost = self.core.store.lost_records();
        if lost.is_empty() && lost::has_only_copies(self.view) {
            return Err(ReplicaError::Failed(UNKNOWN_KEYS.to_owned()));
        }

        let listed = self.states.keys.drain(..);
        let mut listed: BTreeMap<_, _> = listed.map(|state| (state.key.clone(), state)).collect();
        let is_within = |key: &ObjectKey| {
            self.is_asked(key)
                && partitions.contains(&self.ring().partition_of(key.token()))
                && Some(key) > self.scan.after.as_ref()
                && self.states.next.as_ref().is_none_or(|next| key <= next)
        };
        let keys = lost.iter().map(|lost| lost.key.representative());
        for key in keys.filter(is_within) {
            let hash = lost::hash(self.core.me);
            let live = true;
            listed.insert(key.clone(), KeyState { key, hash, live });
        }

        let states = &mut self.states;
        states.keys.extend(listed.into_values());
        if states.keys.len() > RECORDS_MAX {
            states.keys.truncate(RECORDS_MAX);
            states.next = states.keys.last().map(|state| state.key.clone());
        }
        Ok(())
    }
}

impl Search for Page<'_> {
    fn walk(
        &mut self,
        partitions: &[PartitionId],
        after: Option<&ObjectKey>,
        may_seek: bool,
    ) -> Result<Option<Stop>, ReplicaError> {
        let core = self.core;
        let ring = self.ring();
        let mut stop = None;
        // Called after each record. The walk stops if the page is full, or if so few records match
        // (`Sparse`) that `seek` should go on in the key index.
        let mut go_on = |page: &mut Self, key: &ObjectKey, taken: Result<(), ReplicaError>| {
            let is_sparse = may_seek && page.skips.outweigh(page.states.keys.len());
            stop = match taken {
                Err(error) => Some(Err(error)),
                Ok(()) if page.ends_at(key) => Some(Ok(Stop::Full)),
                Ok(()) if is_sparse => Some(Ok(Stop::Sparse(key.representative()))),
                Ok(()) => return ControlFlow::Continue(()),
            };
            ControlFlow::Break(())
        };

        if self.settings.linearizable {
            let acceptor = &core.registers.acceptor;
            acceptor.visit(ring, partitions, after, |key, record| {
                let taken = self.meet(&key, record.len(), |page| page.add_register(&key, record));
                go_on(self, &key, taken)
            })?;
        } else {
            let snapshot = core.store.snapshot();
            let ranges = partitions.iter().map(|id| ring.range_of(*id));
            for range in Ranges::union(ranges.collect()).iter() {
                let mut flow = ControlFlow::Continue(());
                snapshot.skim_first_items(range, after, |record| {
                    let key = record.key.clone();
                    let taken = self.meet(&key, record.bytes(), |page| match record.decode() {
                        Some(record) => page.add_object(record),
                        None => Ok(()),
                    });
                    flow = go_on(self, &key, taken);
                    flow
                })?;
                if flow.is_break() {
                    break;
                }
            }
        }
        stop.transpose()
    }

    fn seek(
        &mut self,
        index: &KeyIndexSnapshot<'_>,
        partition: PartitionId,
        after: &ObjectKey,
    ) -> Result<Option<ControlFlow<()>>, ReplicaError> {
        let KeyScan {
            keyspace, prefix, ..
        } = self.scan;
        let kind = match self.settings.linearizable {
            true => RecordKind::Register,
            false => RecordKind::Object,
        };
        let Some(keys) = index.keys(kind, partition, keyspace, prefix, MATCHES_MAX)? else {
            return Ok(None);
        };

        for key in keys.iter().filter(|key| *key > after) {
            self.meet(key, 0, |page| page.read(partition, key))?;
            if self.ends_at(key) {
                return Ok(Some(ControlFlow::Break(())));
            }
        }
        Ok(Some(ControlFlow::Continue(())))
    }
}

/// Looks for an item that readers get, among the items of a partition key in their order.
struct LiveItemSearch {
    now_ms: u64,
    /// The lifetime of the key, by the items so far. It precedes the elements that it hides.
    lifetime: Lifetime,
    lifetime_hash: u128,
}

impl LiveItemSearch {
    fn at(now_ms: u64) -> Self {
        Self {
            now_ms,
            lifetime: Lifetime::default(),
            lifetime_hash: 0,
        }
    }

    /// Takes the next item, and returns whether readers get it.
    fn finds(&mut self, record: &ScannedRecord) -> bool {
        if is_lifetime(&record.key) {
            self.lifetime = Lifetime::of(&record.state).at(self.now_ms);
            self.lifetime_hash = record.hash.0;
            return false;
        }
        if is_counter(&record.key) {
            self.lifetime = self.lifetime.with_counter(&record.state, self.now_ms);
        }

        let is_hidden = |value: &Value| is_element(&record.key) && self.lifetime.hides(value);
        let lives = |value: &Value| !value.is_tombstone() && !value.is_expired(self.now_ms);
        let mut values = record.state.values();
        values.any(|(_, value)| lives(value) && !is_hidden(value))
    }
}

pub(super) fn failed(error: impl ToString) -> ReplicaError {
    ReplicaError::Failed(error.to_string())
}
