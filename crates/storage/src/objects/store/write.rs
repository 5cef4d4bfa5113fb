//! Changes to one key, each under its lock and in one atomic batch.
//!
//! A put reads the key's *state* (its concurrent values and their causal context), and issues a
//! *dot*, the unique id of the write. The new value with its dot and the client's context is the
//! *delta*. The put joins the delta into the state, and returns it for the other replicas.
//!
//! To *stage* a record is to add it to a batch. The *position* is the last dot that this node has
//! issued for the key. It is *in doubt* after a failed write, which may yet reappear from the disk.
//! An *element* is a counter, a member of a set or a field of a map; see [`crdt`].
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::sync::atomic::Ordering;

use dynamokv_vclock::{CausalContext, Dot, Position, issue_dot};

use super::cache::{Cached, EngineKey};
use super::index::{Indexed, is_deleted};
use super::removal::Removal;
use super::stripes::KeyLock;
use super::{Change, ObjectStore, RecordKind, identity};
use crate::engine::sync::WriteSeq;
use crate::engine::{Batch, Claim, Family};
use crate::objects::delta::{Delta, Incoming, is_all_of};
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
use crate::objects::record::{self, Encoded, Stamped};
use crate::objects::value::{State, Value};
#[cfg(feature = "planted-bugs")]
use crate::planted;
use crate::{Error, Result, Usage, WriteOrder, crdt, join_states};

/// Greatest length of a value's content type in bytes.
const CONTENT_TYPE_BYTES_MAX: usize = 256;

/// Result of a put.
#[derive(Clone, Debug)]
pub struct Applied {
    /// Dot of the new value.
    pub dot: Dot,
    /// The delta that other replicas join: the value with its dot, and the client's context with
    /// that dot.
    pub delta: Delta,
    /// Hash of the state after the put.
    pub hash: StateHash,
    /// Hash of the state before the put, if there was a readable one.
    pub previous: Option<StateHash>,
    /// The put replaced an unreadable record, so this replica may have lost values of the key.
    pub replaced_damaged: bool,
    /// For [`ObjectStore::wait_durable`] and [`ObjectStore::wait_fsync`].
    pub seq: WriteSeq,
}

/// Changes to make in [`ObjectStore::update_locked`].
#[derive(Debug, Default)]
pub struct LockedUpdate {
    batch: Batch,
    drops_record: bool,
}

impl LockedUpdate {
    /// The batch to write. Operations on other families can be added.
    pub fn batch(&mut self) -> &mut Batch {
        &mut self.batch
    }

    /// Deletes the key's record: its state and the node's position. The next put takes a new epoch.
    pub fn drop_record(&mut self) {
        self.drops_record = true;
    }
}

/// Result of [`ObjectStore::update_locked`].
#[derive(Clone, Copy, Debug)]
pub struct UpdateOutcome<R> {
    /// The closure's return value.
    pub output: R,
    /// Hash of the deleted state, if the record was deleted.
    pub dropped: Option<StateHash>,
    /// For [`ObjectStore::wait_durable`] and [`ObjectStore::wait_fsync`].
    pub seq: WriteSeq,
}

/// A record that was added to a batch.
pub(super) struct Staged {
    /// A copy, since sharing the key of the batch would cost an allocation.
    engine_key: EngineKey,
    encoded: Encoded,
    pub(super) hash: StateHash,
    /// The key if it is an item, and whether that is deleted.
    item: Option<(ObjectKey, bool)>,
    /// By how much the record changes the number of tombstones.
    tombstones: i8,
}

impl ObjectStore {
    /// Writes a value. It supersedes the values that the context `client` covers, and is concurrent
    /// with all others. `hints` adds operations on other families to the same atomic batch.
    ///
    /// One call in 16,384 blocks for a sync, to reserve a new block of epochs.
    ///
    /// # Errors
    /// - [`Error::ValueLength`], [`Error::ContentTypeLength`], [`Error::TooManySiblings`],
    ///   [`Error::SiblingsTooLarge`], [`Error::ContextTooLarge`],
    ///   [`Error::MemoryFull`]: nothing was written and no dot was issued.
    /// - [`Error::Closed`], [`Error::Poisoned`], [`Error::EpochsExhausted`], [`Error::NotWritten`]:
    ///   likewise.
    /// - The engine's failure: the value is not visible, but may reappear after a crash. Its dot is
    ///   never issued again.
    pub fn put(
        &self,
        key: &ObjectKey,
        value: Value,
        client: &CausalContext,
        hints: impl FnOnce(&mut Batch),
    ) -> Result<Applied> {
        self.put_ordered(key, value, client, &WriteOrder::default(), hints)
    }

    /// As [`put`](Self::put), in the given order. The stored value may have a later time than
    /// `value`.
    ///
    /// # Errors
    /// As those of [`put`](Self::put).
    pub fn put_ordered(
        &self,
        key: &ObjectKey,
        value: Value,
        client: &CausalContext,
        order: &WriteOrder,
        hints: impl FnOnce(&mut Batch),
    ) -> Result<Applied> {
        self.put_ordered_if(key, value, client, order, hints, || Ok(()))
    }

    /// As [`put_ordered`](Self::put_ordered), if `check` allows it. It is called under the key's
    /// lock, so no other write of the key comes between the check and this one.
    ///
    /// # Errors
    /// That of `check`, after which nothing is written, and those of [`put`](Self::put).
    pub fn put_ordered_if<E: From<Error>>(
        &self,
        key: &ObjectKey,
        value: Value,
        client: &CausalContext,
        order: &WriteOrder,
        hints: impl FnOnce(&mut Batch),
        check: impl FnOnce() -> std::result::Result<(), E>,
    ) -> std::result::Result<Applied, E> {
        #[cfg(feature = "planted-bugs")]
        let client = if planted::is("context-ignored") {
            &CausalContext::new()
        } else {
            client
        };
        let is_element = crdt::is_element(key);
        let is_addition = crdt::is_addition(key, value.content_type.as_deref());
        if is_element {
            // Its content type is not a client's, and grows with the actors of a counter.
            self.check_body(&value)?;
        } else {
            self.check_value(&value)?;
        }

        // Load the record under the key's lock, and check the write against it.
        let engine_key = key.encode();
        let _lock = self.lock_for_dot(key).map_err(Error::before_the_write)?;
        check()?;
        let stored = self
            .load(key, &engine_key)
            .map_err(Error::before_the_write)?;
        // No client merges the siblings of an element, so its write also replaces some that it has
        // not read.
        let widened = is_element.then(|| crdt::widen(&stored.state, &value, client, order));
        let client = widened.as_ref().unwrap_or(client);
        // Choose the time of the write, and the context of the values that it replaces (`seen`).
        let mut placed = order.place(&stored.state, value, client, self.has_marks());
        self.check_siblings(key, &stored.state, &placed.value, &placed.seen)?;

        let previous = stored.hash(key);
        let indexed = Indexed::of(key, &stored.state);
        let engine_entries = stored.entries(indexed);
        let usage_before = Usage::of(key, &stored.state);
        let entries_before = stored.state.context().len();

        // Issue the dot.
        #[cfg(feature = "planted-bugs")]
        let mut lowest = (0..).map(dynamokv_vclock::Epoch);
        let (dot, position) = issue_dot(
            self.options.node,
            self.valid_position(stored.position),
            stored.state.context(),
            client,
            || {
                self.meters.count_epoch();
                #[cfg(feature = "planted-bugs")]
                if planted::is("epoch-reused") {
                    return lowest.next().ok_or(Error::EpochsExhausted);
                }
                let drawn = self.epochs.draw(&self.sync);
                drawn.map_err(Error::before_the_write)
            },
        )?;
        // A counter stores the *totals* that each writer has added. An addition raises those of
        // this node. Any other write notes them, to check below that they survive the join.
        let own_totals = if is_addition {
            crdt::count(&stored.state, dot.actor, &mut placed.value)?;
            None
        } else {
            crdt::OwnTotals::of(key, &stored.state, dot.actor)
        };
        if is_element {
            // If the value ends by itself, as a Redis string with an expiry does, its context says
            // so.
            placed.end_by(crdt::ends_by_ms(&placed.value));
        }

        // Join the write into the state, and check the limits of the result.
        let mut delta = placed.into_delta(dot);
        // A write that only deletes may use the reserve of a full disk.
        let removal = Removal::of(&stored.state, &delta);
        let mut state = stored.state;
        join_states(&mut state, &delta);
        // If the join has taken away this node's totals of a counter, it must not count on from
        // lower ones. So the position is dropped, and the next put takes a new epoch.
        let keeps_epoch = own_totals.is_none_or(|own| own.are_in(&state));
        self.check_context(key, entries_before, state.context())?;
        // A put that adds entries to the engine is refused if the memory is full.
        self.admit(key, &engine_key, engine_entries, &state)?;
        if is_addition {
            // The totals include all earlier additions, so their dots travel along.
            delta = state.clone();
        }

        // Stage the record and its hints. The delta shares the record's bytes if it is all of it.
        let mut batch = Batch::new();
        batch.set_claim(Removal::claim(removal, &engine_key, &state));
        let staged = self
            .stage(
                &mut batch,
                key,
                engine_key,
                keeps_epoch.then_some(position),
                (&state).into(),
                indexed,
            )
            .map_err(Error::before_the_write)?;
        let hash = staged.hash;
        let delta = if is_all_of(&delta, &state) {
            let bytes = &staged.encoded.bytes;
            Delta::with_bytes(delta, bytes.slice_ref(staged.encoded.state()))
        } else {
            Delta::from(delta)
        };
        hints(&mut batch);
        if stored.damage.is_some() {
            // The new record may lack writes that the damaged one had, so the key is noted for
            // repair.
            self.replaced_damage.add(key, &mut batch);
        }

        // Write the batch. `admit` refuses it on a full disk, which leaves no doubt. A write that
        // fails after that may reappear, so its dot must not be issued again.
        self.sync.admit(&batch)?;
        let written = self
            .sync
            .write(batch)
            .inspect_err(|_| self.dots_in_doubt.store(true, Ordering::Release));
        let seq = self
            .note_written([staged], written)
            .map_err(|error| match error {
                // After `DiskFull` another node would be asked, and could count the addition again.
                // `Unsynced` says that the outcome is unknown.
                Error::DiskFull { reason, .. } if is_addition => Error::Unsynced { reason },
                error => error,
            })?;

        self.notify_observer(Change {
            token: key.token(),
            old: previous,
            new: Some(hash),
        });
        self.notify_resized(key, usage_before, Usage::of(key, &state));

        Ok(Applied {
            dot,
            delta,
            hash,
            previous,
            replaced_damaged: stored.damage.is_some(),
            seq,
        })
    }

    /// Updates a key under its lock. `decide` gets its state, or `None` if there is no record, and
    /// sets what to write and whether to delete the record. All of it is one atomic batch.
    ///
    /// This way a hint is deleted only if the state is still the acknowledged one, and a
    /// state only with its last hint.
    ///
    /// # Errors
    /// [`Error::Damaged`]: `decide` was not called. [`Error::Closed`], [`Error::Poisoned`] or the
    /// engine's failure: no change is visible.
    pub fn update_locked<R>(
        &self,
        key: &ObjectKey,
        decide: impl FnOnce(Option<(&State, StateHash)>, &mut LockedUpdate) -> R,
    ) -> Result<UpdateOutcome<R>> {
        let engine_key = key.encode();
        let _lock = self.stripes.lock(key.token());
        self.refuse_if_closed()?;
        let stored = self.load(key, &engine_key)?;
        if let Some(reason) = stored.damage {
            return Err(Error::Damaged {
                key: key.clone(),
                reason,
            });
        }

        let mut update = LockedUpdate::default();
        if is_deleted(&stored.state) {
            // The update of a deleted key may use the reserve of a full disk.
            update.batch.set_claim(Claim::Tombstone);
        }
        let hash = stored.hash(key);
        let output = decide(hash.map(|hash| (&stored.state, hash)), &mut update);

        // Stage the deletion of the record. Or write it again, if the update relies on it and an
        // earlier deletion that failed may yet take effect.
        let dropped = hash.filter(|_| update.drops_record);
        if dropped.is_some() {
            Indexed::of(key, &stored.state).stage_removal(&mut update.batch, &engine_key);
            self.stage_dropped_key(&mut update.batch, key, key)?;
            update.batch.delete(&Family::OBJECTS, engine_key);
        } else if hash.is_some()
            && !update.batch.is_empty()
            && self.drops_in_doubt.load(Ordering::Acquire)
        {
            let position = self.valid_position(stored.position);
            let indexed = Indexed::of(key, &stored.state);
            let mut batch = Batch::new();
            // The record is written unchanged, so the cached one stays valid.
            let state = (&stored.state).into();
            self.stage(&mut batch, key, engine_key, position, state, indexed)?;
            // The batch keeps the priority of the update on a full disk. But it now has a record,
            // so it cannot be `Claim::Meta`, which is always accepted.
            batch.set_claim(update.batch.claim().min(Claim::Deletion));
            // The update comes last, or the record's empty index entry would replace a tombstone's
            // confirmation in it.
            batch.append(update.batch);
            update.batch = batch;
        }

        if dropped.is_some() {
            key.with_encoded(|engine_key| self.cache.remove(engine_key));
        }
        self.sync.admit(&update.batch)?;
        let seq = self.write_some(update.batch).inspect_err(|_| {
            if dropped.is_some() {
                self.drops_in_doubt.store(true, Ordering::Release);
            }
        })?;

        if dropped.is_some() {
            key.with_encoded(|engine_key| self.key_index.note_change(engine_key));
            if is_deleted(&stored.state) {
                key.with_encoded(|engine_key| self.tombstone_count.change(engine_key, -1));
            }
            self.notify_observer(Change {
                token: key.token(),
                old: dropped,
                new: None,
            });
        }
        Ok(UpdateOutcome {
            output,
            dropped,
            seq,
        })
    }

    /// Locks the key at a moment when its position can be trusted.
    fn lock_for_dot(&self, key: &ObjectKey) -> Result<KeyLock<'_>> {
        loop {
            let lock = self.stripes.lock(key.token());
            self.refuse_if_closed()?;
            if !self.in_doubt() {
                return Ok(lock);
            }
            drop(lock);
            self.resolve_doubt()?;
        }
    }

    /// Returns a stored position, unless it is from an earlier incarnation of the store and so
    /// void.
    pub(super) fn valid_position(&self, position: Option<Stamped>) -> Option<Position> {
        #[cfg(feature = "planted-bugs")]
        if planted::is("epoch-reused") {
            return position.map(|stamped| stamped.position);
        }
        let incarnation = self.incarnation.load(Ordering::Acquire);
        position
            .filter(|stamped| stamped.incarnation == incarnation)
            .map(|stamped| stamped.position)
    }

    /// Adds the record to the batch.
    ///
    /// # Errors
    /// The engine's failure to raise the format on disk; the batch must not be written then.
    pub(super) fn stage(
        &self,
        batch: &mut Batch,
        key: &ObjectKey,
        engine_key: bytes::Bytes,
        position: Option<Position>,
        whole: Incoming<'_>,
        before: Indexed,
    ) -> Result<Staged> {
        let incarnation = self.incarnation.load(Ordering::Acquire);
        let stamped = position.map(|position| Stamped {
            incarnation,
            position,
        });
        let state = whole.state;
        let encoded = record::encode(key, &engine_key, stamped, whole);
        self.meters.see(state.len(), state.context().len());

        // Update the index of tombstones and expiries, and then the key index, which lists the keys
        // that have a value.
        let indexed = Indexed::of(key, state);
        indexed.stage(batch, &engine_key, before);
        if indexed.has_value {
            self.stage_key(batch, RecordKind::Object, key, before.has_value);
        } else if !before.is_deleted && key.sort().is_none() {
            // The entry of items stays until the last of their records is dropped.
            self.key_index.stage_removal(batch, RecordKind::Object, key);
        }

        // Raise the format before the first record that earlier releases could not read.
        if indexed.expires_ms.is_some() {
            self.format.raise(identity::EXPIRY_FORMAT, &self.sync)?;
            self.has_expiry.store(true, Ordering::Release);
        }
        if state.context().is_marked() {
            self.format.raise(identity::MARKS_FORMAT, &self.sync)?;
        }
        if key.sort().is_some() {
            self.format.raise(identity::ITEMS_FORMAT, &self.sync)?;
        }

        // A reader may find the new state in the engine before the cache has it. The cache must not
        // confirm the hash of the old state after that.
        self.cache.remove_fingerprint(&engine_key);

        let key_copy = EngineKey::from(&engine_key[..]);
        batch.put(&Family::OBJECTS, engine_key, encoded.bytes.clone());
        if let Some(observer) = self.observer.as_ref().filter(|_| indexed.is_deleted) {
            observer.deleted(key, encoded.hash);
        }
        Ok(Staged {
            engine_key: key_copy,
            hash: encoded.hash,
            encoded,
            item: key.sort().map(|_| (key.clone(), indexed.is_deleted)),
            tombstones: i8::from(indexed.is_deleted) - i8::from(before.is_deleted),
        })
    }

    /// Notes which records are written: stores them in the cache, or removes them from it if the
    /// write failed.
    pub(super) fn note_written<R>(
        &self,
        staged: impl IntoIterator<Item = Staged>,
        written: Result<R>,
    ) -> Result<R> {
        for Staged {
            engine_key,
            encoded,
            hash,
            item,
            tombstones,
        } in staged
        {
            if tombstones != 0 && written.is_ok() {
                self.tombstone_count.change(&engine_key, tombstones.into());
            }
            if let Some((item, is_deleted)) = item.filter(|_| written.is_ok()) {
                // Update what is cached about the ranges of this key's items.
                self.note_item(&item, &item.encode(), is_deleted);
            }
            match written {
                _ if !self.cache.is_on() => {}
                Ok(_) => {
                    let record = encoded.bytes;
                    self.cache.put(&engine_key, Some(Cached { record, hash }));
                }
                Err(_) => self.cache.remove(&engine_key),
            }
            self.key_index.note_change(&engine_key);
        }
        written
    }

    /// Writes the batch. If it is empty, returns the newest number, which covers every write that
    /// the decision was based on.
    pub(super) fn write_some(&self, batch: Batch) -> Result<WriteSeq> {
        if batch.is_empty() {
            Ok(self.sync.newest())
        } else {
            self.sync.write(batch)
        }
    }

    /// Checks the size of a value and of its content type.
    ///
    /// # Errors
    /// [`Error::ValueLength`] or [`Error::ContentTypeLength`].
    pub fn check_value(&self, value: &Value) -> Result<()> {
        self.check_body(value)?;

        let bytes = value.content_type.as_ref().map_or(0, |text| text.len());
        if bytes > CONTENT_TYPE_BYTES_MAX {
            return Err(Error::ContentTypeLength {
                bytes,
                limit: CONTENT_TYPE_BYTES_MAX,
            });
        }
        Ok(())
    }

    fn check_body(&self, value: &Value) -> Result<()> {
        let bytes = body_bytes(value);
        let limit = self.options.value_bytes_max;
        if bytes > limit {
            return Err(Error::ValueLength { bytes, limit });
        }
        Ok(())
    }

    /// Checks the number and size of the siblings after a put. Above the limits, a put is still
    /// accepted if it leaves no more than there was. Joins have no limits, so such puts are needed
    /// to merge what they brought together.
    fn check_siblings(
        &self,
        key: &ObjectKey,
        state: &State,
        value: &Value,
        client: &CausalContext,
    ) -> Result<()> {
        let mut kept = 0;
        let mut bytes = body_bytes(value);
        let mut bytes_before = 0;
        for (dot, sibling) in state.values() {
            bytes_before += body_bytes(sibling);
            if !client.covers(dot) {
                kept += 1;
                bytes += body_bytes(sibling);
            }
        }

        let limit = self.options.sibling_limit_hard;
        if kept >= limit && kept == state.len() {
            self.meters.count_refused();
            return Err(Error::TooManySiblings {
                key: key.clone(),
                count: kept,
                limit,
            });
        }

        let limit_bytes = self.options.sibling_bytes_max;
        let limit_bytes = limit_bytes.max(self.options.value_bytes_max);
        if bytes > limit_bytes && bytes > bytes_before {
            self.meters.count_refused();
            return Err(Error::SiblingsTooLarge {
                key: key.clone(),
                bytes,
                limit: limit_bytes,
            });
        }

        if kept >= self.options.sibling_limit_soft {
            tracing::warn!(%key, siblings = kept + 1, limit, "many siblings for one key");
        }
        Ok(())
    }

    /// Checks the size of the context after a put. One that adds nothing to an oversized context is
    /// accepted, since it may reduce the key's siblings.
    fn check_context(
        &self,
        key: &ObjectKey,
        entries_before: usize,
        after: &CausalContext,
    ) -> Result<()> {
        let entries = after.len();
        let limit = self.options.context_entries_max;
        if entries > limit && entries > entries_before {
            return Err(Error::ContextTooLarge {
                key: key.clone(),
                entries,
                limit,
            });
        }
        Ok(())
    }
}

fn body_bytes(value: &Value) -> usize {
    value.body.as_ref().map_or(0, bytes::Bytes::len)
}
