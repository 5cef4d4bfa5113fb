//! The acceptor of CASPaxos: a [`Slot`] for each key and a [`VoterState`] for each partition, on
//! disk. A *slot* is this node's promise and accepted value for one key. The voter state says
//! whether its votes count, and has the *generation* of each owner: a number that the owner raises
//! when it begins to catch up, which voids its earlier votes.
//!
//! Paxos is safe only if an acceptor remembers what it has promised and accepted. So in each
//! partition this node is one of these:
//!
//! - A *learner*, whose votes do not count towards a majority: from the beginning, and after any
//!   loss of data. It becomes a voter by catching up with the other owners ([`Acceptor::promote`]).
//! - An *unproven voter*, from each opening until it has caught up again, since an old copy of a
//!   disk looks like the disk itself. A learner that has forgotten no vote may become one without a
//!   catch-up ([`Acceptor::enlist`]).
//! - A *proven voter*.
//!
//! Invariant: a voter never goes back on a promise. The batch that deletes a record also makes the
//! node a learner, or raises the *floor*, which is the promise for all keys without a record. The
//! exception is [`Acceptor::delete_damaged`], for records that no other owner could restore.
//!
//! A *register* is a linearizable key. It is *forgotten* when the record of its delete is removed.
//! The *summary* of a partition is a digest and indexes of its registers, in memory.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

mod copies;
mod listing;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::Poll;

use bytes::Bytes;
use dynamokv_ring::{NodeId, PartitionId, Placement, TokenRange};
use dynamokv_storage::planted;
use dynamokv_storage::waiting;
use dynamokv_storage::{
    Batch, Claim, Error, ObjectKey, ObjectStore, Presence, RegisterSpan, Result, WriteSeq,
};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;

pub use self::copies::ExpectedCopy;
use crate::digest::{GenerationsHash, StoredVote};
use crate::summary::Summary;
use crate::{Listed, ReadVote, Response, Scan, Slot, VoterState};

/// The meta entry with the *era*, a random number. A promotion is valid only in the era in which it
/// was saved, so deleting this one entry demotes the node in all partitions.
const ERA: &str = "registers/era";
/// The saved era of a partition that is new to this node, and in which it has lost nothing.
const ERA_OF_NEWCOMER: u64 = 2;
/// The saved era of a partition in which this node may have lost votes.
const ERA_AFTER_LOSS: u64 = 1;
/// Number of locks that the partitions share.
const STRIPES: usize = 256;

/// The acceptor of one node. Calls block for reads and writes of the engine, not for syncs: the
/// caller waits for the returned write before it answers.
pub struct Acceptor {
    store: Arc<ObjectStore>,
    era: AtomicU64,
    /// The number of demotions since the opening. A promotion is refused if it has changed during
    /// the catch-up.
    losses: AtomicU64,
    keeps_damaged: AtomicBool,
    stripes: Vec<Mutex<BTreeMap<PartitionId, Partition>>>,
}

/// What the acceptor keeps in memory of one partition.
#[derive(Default)]
struct Partition {
    saved: SavedVoterState,
    /// The hash of the generations in `saved`, which is part of the digest of each vote.
    generations: GenerationsHash,
    /// The last write since the opening.
    written: Option<WriteSeq>,
    /// The digest and the indexes of its registers. `None` until it is needed, and after a loss or
    /// a failed write.
    summary: Option<Summary>,
    /// The number of registers that were [forgotten](Acceptor::forget) since the opening.
    forgotten: u64,
}

/// The meta entry of a partition.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedVoterState {
    /// The [era](ERA) of the last promotion, [`ERA_OF_NEWCOMER`] or [`ERA_AFTER_LOSS`].
    #[prost(fixed64, tag = "1")]
    era: u64,
    #[prost(message, required, tag = "2")]
    voter_state: VoterState,
}

impl SavedVoterState {
    /// Returns whether this node is a learner that has lost no vote in the partition. Earlier
    /// releases mark no loss; there, a generation shows that the node has voted before.
    fn is_newcomer(&self, me: NodeId) -> bool {
        let is_untouched = self.era == 0 && self.voter_state.generation(me) == 0;
        !self.voter_state.is_voter && (self.era == ERA_OF_NEWCOMER || is_untouched)
    }
}

/// The record that a write replaces.
struct Replaced {
    version: u64,
    bytes: usize,
    /// Its ballots and times. The key is left empty.
    listed: Listed,
}

impl Replaced {
    fn of(slot: &Slot) -> Self {
        Self {
            version: slot.register.version,
            bytes: slot.encoded_len(),
            listed: slot.listed(Bytes::new()),
        }
    }
}

impl Acceptor {
    /// Opens the acceptor of a store. Writes nothing.
    ///
    /// # Errors
    /// The failure of the store, here and in all other functions.
    pub fn open(store: Arc<ObjectStore>) -> Result<Self> {
        let era = store.meta_get(ERA)?;
        // Without a saved era a random one begins, in which no saved promotion is valid.
        let era = era.and_then(|era| era.as_ref().try_into().ok());
        Ok(Self {
            era: era
                .map_or(store.options().random_seed, u64::from_be_bytes)
                .into(),
            store,
            losses: AtomicU64::new(0),
            keeps_damaged: AtomicBool::new(false),
            stripes: (0..STRIPES).map(|_| Mutex::default()).collect(),
        })
    }

    /// Adds to `batch` that the node is a learner in all partitions from its next opening on.
    pub fn stage_loss(batch: &mut Batch) {
        ObjectStore::stage_meta_removal(batch, ERA);
    }

    /// Makes the node a learner in all partitions now. [`stage_loss`](Self::stage_loss) must follow.
    pub fn demote_all(&self) {
        let _all: Vec<_> = self.stripes.iter().map(Mutex::lock).collect();
        self.losses.fetch_add(1, SeqCst);
        self.era.fetch_add(1, SeqCst);
    }

    /// Makes the node a learner in a partition, and deletes the registers of `span`. Not synced.
    pub fn demote(&self, id: PartitionId, span: Option<RegisterSpan>) -> Result<()> {
        self.demote_to(ERA_AFTER_LOSS, id, span)
    }

    /// As [`demote`](Self::demote), for a partition that other owners have taken over. `span` must
    /// cover all its registers. If the partition returns, it is new to this node.
    pub fn release(&self, id: PartitionId, span: Option<RegisterSpan>) -> Result<()> {
        self.demote_to(ERA_OF_NEWCOMER, id, span)
    }

    /// Sets whether damaged records are kept, for a node that has the only copies. Reading one is
    /// then [`Error::Damaged`], and lists leave it out. By default it is deleted, and the node
    /// becomes a learner until it has the register from the other owners.
    pub fn keep_damaged(&self, keeps: bool) {
        self.keeps_damaged.store(keeps, SeqCst);
    }

    /// Deletes the record of a key if it is damaged. The node stays a voter. Not synced.
    pub fn delete_damaged(&self, id: PartitionId, key: &ObjectKey) -> Result<()> {
        self.locked(id, |partition| match self.store.register(key) {
            Err(Error::Damaged { .. }) => {
                partition.summary = None;
                partition.written = Some(self.store.delete_register(key, Batch::new())?);
                Ok(())
            }
            read => read.map(drop),
        })
    }

    /// Counts the demotions since the opening.
    pub fn losses(&self) -> u64 {
        self.losses.load(SeqCst)
    }

    /// Begins a catch-up with the next generation, which voids earlier votes. Not synced.
    pub fn raise_generation(&self, id: PartitionId) -> Result<()> {
        self.locked(id, |partition| {
            let mut saved = partition.saved.clone();
            // A newcomer may be recognized only by its generation 0, which ends here.
            if saved.is_newcomer(self.me()) {
                saved.era = ERA_OF_NEWCOMER;
            }
            *saved
                .voter_state
                .generations
                .entry(self.me().0)
                .or_default() += 1;
            partition.save(saved, |batch| self.store.write(batch))
        })
    }

    /// Makes the node a voter after it has caught up, unless its generation or the number of
    /// [`losses`](Self::losses) has changed meanwhile. Returns whether it did. Not synced.
    pub fn promote(&self, id: PartitionId, generation: u64, losses: u64) -> Result<bool> {
        self.locked(id, |partition| {
            let voter_state = &partition.saved.voter_state;
            if voter_state.generation(self.me()) != generation || self.losses() != losses {
                return Ok(false);
            }

            self.make_voter(partition, None)?;
            Ok(true)
        })
    }

    /// Makes the node an unproven voter in a partition that is new to it, unless it has lost a record
    /// there or the number of [`losses`](Self::losses) has changed. Returns whether it did. Not synced.
    ///
    /// The node is then an acceptor that has missed messages, which Paxos allows. The caller must know
    /// that a majority of the owners has every chosen value, and of no loss of the disk.
    pub fn enlist(&self, id: PartitionId, losses: u64) -> Result<bool> {
        self.locked(id, |partition| {
            if !partition.saved.is_newcomer(self.me()) || self.losses() != losses {
                return Ok(false);
            }

            // The floor 0 gives it the lowest rank among the unproven voters.
            self.make_voter(partition, Some(0))?;
            Ok(true)
        })
    }

    /// Returns whether the votes of this node [count](VoterState::counts) in a partition.
    pub fn counts(&self, id: PartitionId) -> Result<bool> {
        self.locked(id, |partition| Ok(partition.saved.voter_state.counts()))
    }

    /// Returns whether this node is a voter in a partition, proven or not.
    pub fn is_voter(&self, id: PartitionId) -> Result<bool> {
        self.locked(id, |partition| Ok(partition.saved.voter_state.is_voter))
    }

    /// Returns whether this node may be a voter in any partition. O(1).
    pub fn was_promoted(&self) -> Result<bool> {
        Ok(self.store.meta_get(ERA)?.is_some())
    }

    /// The voter state of this node in a partition.
    pub fn voter_state(&self, id: PartitionId) -> Result<VoterState> {
        self.locked(id, |partition| Ok(partition.saved.voter_state.clone()))
    }

    /// The last write of a partition. It must be synced before others learn the voter state: a
    /// generation that only they know makes the node a learner.
    pub fn last_write(&self, id: PartitionId) -> Result<Option<WriteSeq>> {
        self.locked(id, |partition| Ok(partition.written))
    }

    /// Reads a slot, which may not be synced yet.
    pub fn read(&self, id: PartitionId, key: &ObjectKey) -> Result<Slot> {
        self.locked(id, |partition| Ok(self.slot(partition, key)?.0))
    }

    /// Returns this node's vote in a read, if `admit` allows it under the lock of the partition.
    /// Returns `None` if the vote would not count, or would have to wait for a sync.
    pub fn read_vote<E: From<Error>>(
        &self,
        id: PartitionId,
        key: &ObjectKey,
        admit: impl FnOnce() -> Result<(), E>,
    ) -> Result<Option<ReadVote>, E> {
        self.locked(id, |partition| {
            let (slot, _) = self.slot(partition, key)?;
            admit()?;

            let vote = ReadVote::new(slot, &partition.saved.voter_state);
            Ok(vote.filter(|_| self.is_synced(partition)))
        })
    }

    /// As [`read_vote`](Self::read_vote), but pending if the record cache does not know the key.
    #[doc(hidden)]
    pub fn cached_vote<E: From<Error>>(
        &self,
        id: PartitionId,
        key: &ObjectKey,
        admit: impl FnOnce() -> Result<(), E>,
    ) -> Result<Poll<Option<StoredVote>>, E> {
        self.locked(id, |partition| {
            let record = self.store.cached_register(key)?;
            admit()?;

            let counts = partition.saved.voter_state.counts() && self.is_synced(partition);
            Ok(record.map(|record| {
                StoredVote::new(record.unwrap_or_default(), partition.generations)
                    .filter(|_| counts)
            }))
        })
    }

    /// Returns whether a call for the partition would have to wait for another one.
    #[doc(hidden)]
    pub fn is_locked(&self, id: PartitionId) -> bool {
        self.stripes[id.0 as usize % STRIPES].is_locked()
    }

    fn is_synced(&self, partition: &Partition) -> bool {
        partition
            .written
            .is_none_or(|seq| self.store.is_synced(seq))
    }

    /// Reads a slot, and stores what `step` changes. `step` runs under the lock of the partition,
    /// and returns whether it has granted the request.
    pub fn update<E: From<Error>>(
        &self,
        id: PartitionId,
        key: &ObjectKey,
        step: impl FnOnce(&mut Slot) -> Result<bool, E>,
    ) -> Result<(Response, Option<WriteSeq>), E> {
        self.locked(id, |partition| {
            let (mut slot, is_stored) = self.slot(partition, key)?;
            let before = (slot.promised, slot.accepted);
            let replaced = is_stored.then(|| Replaced::of(&slot));
            let is_granted = step(&mut slot)?;

            if (slot.promised, slot.accepted) != before {
                self.write_slot(partition, key, replaced, &slot)?;
            }

            let response = Response {
                is_outbid: !is_granted,
                slot,
                voter_states: vec![partition.saved.voter_state.clone()],
                ..Response::default()
            };
            Ok((response, partition.written))
        })
    }

    /// Merges the voter states of a scan, and then lists a page.
    pub fn scan(&self, ring: &dyn Placement, scan: &Scan) -> Result<(Response, Option<WriteSeq>)> {
        // Merge what the sender knows, and note whether this node was a voter before the listing.
        let mut ids = Vec::new();
        let mut before = Vec::new();
        for theirs in &scan.voter_states {
            let id = PartitionId(theirs.partition);
            self.locked(id, |partition| {
                let mut saved = partition.saved.clone();
                // The sender knows a later generation of this node, so this node has lost data.
                if theirs.generation(self.me()) > saved.voter_state.generation(self.me()) {
                    saved.era = ERA_AFTER_LOSS;
                }
                saved.voter_state.merge(self.me(), theirs);
                before.push((saved.voter_state.is_voter, saved.voter_state.unproven_floor));
                if saved == partition.saved {
                    return Ok(());
                }
                partition.save(saved, |batch| self.store.write(batch))
            })?;
            ids.push(id);
        }

        let after = scan.after.as_ref().map(ObjectKey::decode).transpose()?;
        let mut response = self.list(ring, &ids, after.as_ref())?;

        let mut written = None;
        // The voter states are read after the page, so that their floors cover every register that
        // was forgotten meanwhile. A promotion meanwhile is not reported: the page may predate it.
        for (id, (was_voter, unproven_floor)) in ids.into_iter().zip(before) {
            let mut voter_state = self.locked(id, |partition| {
                written = written.max(partition.written);
                Ok::<_, Error>(partition.saved.voter_state.clone())
            })?;
            voter_state.is_voter &= was_voter;
            voter_state.unproven_floor = unproven_floor;
            response.voter_states.push(voter_state);
        }

        Ok((response, written))
    }

    /// Reports that the disk may have damaged a record of a partition, so that its next
    /// [`outline`](Self::outline) reads the disk. If the key is known and the record cache still
    /// has the record, it is written again from there. Not synced.
    pub fn report_damage(&self, id: PartitionId, key: Option<&ObjectKey>) {
        let mut stripe = self.stripe(id);
        if let Some(partition) = stripe.get_mut(&id) {
            partition.summary = None;
        }
        if let Some(key) = key {
            // After a failure, the outline finds the damage.
            let _ = self.store.rewrite_register(key);
        }
    }

    /// Deletes a register unless it has promised or accepted another ballot since it was listed.
    /// The same batch raises the floor above it, so its versions never fall, and a late message
    /// cannot revive it.
    pub fn forget(&self, ring: &dyn Placement, listed: &Listed) -> Result<()> {
        let key = ObjectKey::decode(&listed.key)?;
        self.locked(ring.partition_of(key.token()), |partition| {
            let (slot, is_stored) = self.slot(partition, &key)?;
            if slot.accepted != listed.accepted {
                return Ok(());
            }
            // A round has begun since the listing, and the raised floor would outbid it.
            if slot.promised > listed.promised {
                return Ok(());
            }

            let summary = partition.summary.take();
            partition.forgotten += 1;

            // The floor in memory rises even if the write fails, since a failed write may still
            // take effect after a crash.
            if !planted::is("floor-not-raised") {
                let floor = &mut partition.saved.voter_state.floor;
                *floor = slot.promised.saturating_add(1).max(*floor);
            }
            let saved = partition.saved.clone();
            partition.save(saved, |batch| self.store.delete_register(&key, batch))?;

            partition.summary = summary.filter(|_| is_stored).map(|mut summary| {
                summary.remove(&slot.listed(listed.key.clone()));
                summary
            });
            Ok(())
        })
    }

    /// Promises `ballot` for all keys of a partition that have no record. Not synced.
    pub fn raise_floor(&self, id: PartitionId, ballot: u64) -> Result<()> {
        self.locked(id, |partition| {
            if ballot <= partition.saved.voter_state.floor {
                return Ok(());
            }
            let mut saved = partition.saved.clone();
            saved.voter_state.floor = ballot;
            partition.save(saved, |batch| self.store.write(batch))
        })
    }

    /// Waits for the changes that are in progress.
    pub fn barrier(&self) {
        self.stripes.iter().for_each(|stripe| drop(stripe.lock()));
    }

    /// Returns the slot, and whether it has a record.
    fn slot(&self, partition: &mut Partition, key: &ObjectKey) -> Result<(Slot, bool)> {
        match self.store.register(key) {
            Ok(Some(record)) => return Ok((decode(record)?, true)),
            Ok(None) => {}
            Err(error @ Error::Damaged { .. }) if self.keeps_damaged.load(SeqCst) => {
                partition.summary = None;
                return Err(error);
            }
            Err(Error::Damaged { reason, .. }) => {
                tracing::warn!(%key, %reason, "damaged linearizable key");
                self.lose(ERA_AFTER_LOSS, partition, |batch| {
                    self.store.delete_register(key, batch)
                })?;
            }
            Err(error) => return Err(error),
        }

        let mut floor = partition.saved.voter_state.floor;
        if key.keyspace().incarnation() > 0 {
            // The keyspace was dropped or cleared. The key may have records of earlier
            // incarnations, which the floor does not cover yet. Its versions must rise above
            // theirs.
            let first = key.token();
            let last = key.token();
            self.store
                .walk_registers([TokenRange { first, last }], None, |_, record| {
                    floor = floor.max(decode(record).map_or(0, |slot: Slot| slot.promised));
                    ControlFlow::Continue(())
                })?;
        }
        Ok((Slot::vacant(floor), false))
    }

    /// Stores a slot, and updates the summary of its partition. Not synced.
    fn write_slot(
        &self,
        partition: &mut Partition,
        key: &ObjectKey,
        replaced: Option<Replaced>,
        slot: &Slot,
    ) -> Result<()> {
        // A new record is refused if the memory is full.
        if replaced.is_none() {
            self.store.admit_register(key)?;
        }
        // A *packed* register has *receipts*, the answers that are kept for retries. Earlier
        // releases cannot read those, so the format of the store is raised first.
        if slot.register.is_packed() {
            self.store.begin_receipts()?;
        }

        // The summary is taken out first, so that a failure leaves none instead of a wrong one.
        let summary = partition.summary.take();
        // Encoding fails only for a buffer that cannot grow.
        let encode = |record: &mut Vec<u8>| slot.encode(record).unwrap_or_default();
        let len = slot.encoded_len();
        let claim = claim(key, replaced.as_ref(), slot, len);
        let presence = Presence {
            had_value: (replaced.as_ref()).is_some_and(|it| it.listed.deleted_ms.is_none()),
            has_value: slot.register.value().is_some(),
        };
        let seq = self
            .store
            .write_register_claiming(key, claim, presence, len, encode)?;

        partition.written = Some(seq);
        partition.summary = summary.map(|mut summary| {
            let key = key.encode();
            let after = slot.listed(key.clone());
            if let Some(Replaced { listed, .. }) = replaced {
                summary.remove(&Listed { key, ..listed });
            }
            summary.insert(&after);
            summary
        });
        Ok(())
    }

    /// Makes the node a voter in the present era. It is proven if `unproven_floor` is `None`.
    fn make_voter(&self, partition: &mut Partition, unproven_floor: Option<u64>) -> Result<()> {
        let mut saved = partition.saved.clone();
        saved.era = self.era.load(SeqCst);
        saved.voter_state.is_voter = true;
        saved.voter_state.unproven_floor = unproven_floor;

        let era = saved.era.to_be_bytes();
        partition.save(saved, |mut batch| {
            ObjectStore::stage_meta(&mut batch, ERA, era);
            self.store.write(batch)
        })
    }

    /// Makes the node a learner with this saved era, and deletes the registers of `span`. Writes
    /// nothing if neither would change anything.
    fn demote_to(&self, era: u64, id: PartitionId, span: Option<RegisterSpan>) -> Result<()> {
        self.locked(id, |partition| {
            let saved = &partition.saved;
            let is_marked =
                saved.era == era || era == ERA_OF_NEWCOMER && saved.is_newcomer(self.me());
            if !saved.voter_state.is_voter && is_marked && span.is_none() {
                return Ok(());
            }
            self.lose(era, partition, |batch| match span {
                Some(span) => self.store.purge_registers(span, batch),
                None => self.store.write(batch),
            })
        })
    }

    /// Demotes the node, atomically with what `write` adds.
    fn lose(
        &self,
        era: u64,
        partition: &mut Partition,
        write: impl FnOnce(Batch) -> Result<WriteSeq>,
    ) -> Result<()> {
        self.losses.fetch_add(1, SeqCst);
        let mut saved = partition.saved.clone();
        saved.era = era;
        saved.voter_state.is_voter = false;
        partition.summary = None;
        partition.save(saved, write)
    }

    /// Runs `work` under the lock of a partition, whose voter state is loaded at the first use.
    fn locked<R, E: From<Error>>(
        &self,
        id: PartitionId,
        work: impl FnOnce(&mut Partition) -> Result<R, E>,
    ) -> Result<R, E> {
        let mut stripe = self.stripe(id);
        let partition = match stripe.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let mut saved: SavedVoterState = match self.store.meta_get(&entry_name(id.0)) {
                    // The node is then a learner, and gets the rest from the other owners.
                    Err(Error::DamagedMeta { .. }) => SavedVoterState {
                        era: ERA_AFTER_LOSS,
                        ..SavedVoterState::default()
                    },
                    saved => decode(saved?.unwrap_or_default())?,
                };

                saved.voter_state.partition = id.0;
                // The disk may be an old copy, so the node is unproven until it has caught up.
                if !planted::is("start-trusted") {
                    let floor = saved.voter_state.floor;
                    saved.voter_state.unproven_floor.get_or_insert(floor);
                }

                vacant.insert(Partition {
                    generations: GenerationsHash::of(&saved.voter_state),
                    saved,
                    ..Partition::default()
                })
            }
        };

        // A promotion of an earlier era is void.
        partition.saved.voter_state.is_voter &= partition.saved.era == self.era.load(SeqCst);
        work(partition)
    }

    /// Locks the stripe of a partition. Its holder may be waiting for the disk, so a long wait is
    /// announced as blocking, or it would stall the other tasks of this thread.
    fn stripe(&self, id: PartitionId) -> MutexGuard<'_, BTreeMap<PartitionId, Partition>> {
        let lock = &self.stripes[id.0 as usize % STRIPES];
        lock.try_lock_for(waiting::LOCK_WAIT_MAX)
            .unwrap_or_else(|| waiting::run(|| lock.lock()))
    }

    fn me(&self) -> NodeId {
        NodeId(self.store.options().node)
    }
}

impl Partition {
    /// Writes the meta entry, in one batch with what `write` adds. Memory changes only on success.
    fn save(
        &mut self,
        saved: SavedVoterState,
        write: impl FnOnce(Batch) -> Result<WriteSeq>,
    ) -> Result<()> {
        let mut batch = Batch::new();
        let name = entry_name(saved.voter_state.partition);
        ObjectStore::stage_meta(&mut batch, &name, saved.encode_to_vec());
        self.written = Some(write(batch)?);
        self.generations = GenerationsHash::of(&saved.voter_state);
        self.saved = saved;
        Ok(())
    }
}

/// Returns how much of a nearly full disk a slot of `len` bytes may take.
fn claim(key: &ObjectKey, replaced: Option<&Replaced>, slot: &Slot, len: usize) -> Claim {
    let is_deleted = slot.accepted > 0 && slot.register.value().is_none();
    let freed = replaced.map_or(0, |old| old.bytes.saturating_sub(len));
    let of_value = if is_deleted {
        Claim::of_tombstone(key.key().len(), freed)
    } else {
        Claim::Write
    };

    // A write that keeps the version is a promise, or accepts the same value again. Deletes and
    // reads need those, and must work on a disk that refuses new values.
    match replaced {
        Some(old) if old.version == slot.register.version => of_value.max(Claim::Preparation),
        _ => of_value,
    }
}

fn entry_name(partition: u32) -> String {
    format!("registers/{partition}")
}

fn decode<M: Message + Default>(record: Bytes) -> Result<M> {
    M::decode(record).map_err(|error| Error::InvalidState {
        reason: error.to_string().into(),
    })
}
