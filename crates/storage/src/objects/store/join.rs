//! Joins of states from other replicas: one key in a batch, or several that share one.
//!
//! A *join* merges a *state*, the siblings of a key with their causal context, into the stored one.
//! To *stage* it is to add it to a batch. The *position* is the id (*dot*) of this node's last
//! write to the key. The *claim* of a batch says how much of a nearly full disk it may use.
//!
//! Without a valid position, the node's next write to the key begins a new *epoch*: a series of
//! dots that it has never used.

use std::sync::atomic::Ordering;

use super::index::Indexed;
use super::removal::Removal;
use super::stripes::{PerKey, TOGETHER};
use super::write::Staged;
use super::{Change, ObjectStore};
use crate::engine::sync::WriteSeq;
use crate::engine::{Batch, Claim};
use crate::objects::crdt::OwnTotals;
use crate::objects::delta::{Incoming, is_all_of};
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
use crate::{Error, Result, Usage, join_states};

/// Result of a join.
#[derive(Clone, Copy, Debug)]
pub struct Joined {
    /// Whether the join changed the state.
    pub changed: bool,
    /// Hash of the state after the join.
    pub hash: StateHash,
    /// Hash of the state before the join, if there was a readable one.
    pub previous: Option<StateHash>,
    /// The join replaced an unreadable record, so this replica may have lost values of the key.
    pub replaced_damaged: bool,
    /// For [`ObjectStore::wait_durable`] and [`ObjectStore::wait_fsync`]. Covers the state even if
    /// nothing changed.
    pub seq: WriteSeq,
}

/// A join that was added to a batch.
struct StagedJoin {
    /// `None` if there is nothing to write.
    staged: Option<Staged>,
    change: Change,
    /// The keys and bytes that the record counts for, before and after the join.
    usage_before: Usage,
    usage_after: Usage,
    claim: Claim,
    changed: bool,
    hash: StateHash,
    replaced_damaged: bool,
}

impl ObjectStore {
    /// Joins a state or delta of another replica. There are no limits for siblings and context,
    /// since replicas could not converge otherwise.
    ///
    /// If it has a dot of this node that the node does not know, the node has lost writes. The
    /// key's position then becomes void, so that no dot is issued twice. Nothing is written if the
    /// state does not change and `hints` adds nothing to the batch.
    ///
    /// # Errors
    /// [`Error::MemoryFull`], [`Error::Closed`], [`Error::Poisoned`] or
    /// the engine's failure.
    pub fn join<'a>(
        &self,
        key: &ObjectKey,
        incoming: impl Into<Incoming<'a>>,
        hints: impl FnOnce(&mut Batch),
    ) -> Result<Joined> {
        let _lock = self.stripes.lock(key.token());
        self.refuse_if_closed()?;
        let mut batch = Batch::new();
        let join = self.stage_join(&mut batch, key, incoming.into())?;
        hints(batch.set_claim(join.claim));
        let seq = self.note_written(join.staged, self.write_some(batch))?;
        self.notify_observer(join.change);
        self.notify_resized(key, join.usage_before, join.usage_after);
        Ok(Joined {
            changed: join.changed,
            hash: join.hash,
            previous: join.change.old,
            replaced_damaged: join.replaced_damaged,
            seq,
        })
    }

    /// Carries out several [`join`](Self::join)s that arrived together, with a few keys in each
    /// batch. Returns the last write; `None` if there was nothing to join.
    ///
    /// # Errors
    /// As those of [`join`](Self::join). The batches before the failed one are written then, and
    /// without disk space or memory also the other deletes, since they free both.
    pub fn join_all<'a, I: Into<Incoming<'a>>>(
        &self,
        entries: impl IntoIterator<Item = (&'a ObjectKey, I)>,
    ) -> Result<Option<WriteSeq>> {
        let entries = entries.into_iter().map(|(key, state)| (key, state.into()));
        let entries: PerKey<(&ObjectKey, Incoming<'_>)> = entries.collect();
        let mut newest = None;
        let mut rest = entries.as_slice();
        while !rest.is_empty() {
            // A batch cannot read its own writes, so each key is in it once.
            let is_repeated =
                |nth: &usize| rest[..*nth].iter().any(|(key, _)| *key == rest[*nth].0);
            let most = rest.len().min(TOGETHER);
            let (some, later) = rest.split_at((1..most).find(is_repeated).unwrap_or(most));
            let joined = self.join_together(some);
            if matches!(
                joined,
                Err(Error::DiskFull { .. } | Error::MemoryFull { .. })
            ) {
                self.join_deletes(rest);
            }
            newest = Some(joined?);
            rest = later;
        }
        Ok(newest)
    }

    /// Joins the entries with tombstones, each in a batch that has its own claim.
    fn join_deletes(&self, entries: &[(&ObjectKey, Incoming<'_>)]) {
        for (key, incoming) in entries {
            let mut values = incoming.state.values();
            if values.any(|(_, value)| value.is_tombstone()) {
                // The result is not needed: the whole call fails, so the sender sends all entries
                // again.
                let _ = self.join(key, *incoming, |_| {});
            }
        }
    }

    fn join_together(&self, entries: &[(&ObjectKey, Incoming<'_>)]) -> Result<WriteSeq> {
        let tokens = entries.iter().map(|(key, _)| key.token());
        let _locks = self.stripes.lock_each(tokens);
        self.refuse_if_closed()?;
        let mut batch = Batch::with_capacity(entries.len());
        let mut joins = Vec::with_capacity(entries.len());
        for (key, incoming) in entries {
            joins.push(self.stage_join(&mut batch, key, *incoming)?);
        }
        // The batch gets the least claim of its writes, so that no put uses the reserve of a
        // delete.
        let written = joins.iter().filter(|join| join.staged.is_some());
        batch.set_claim(written.map(|join| join.claim).min().unwrap_or_default());
        let staged = joins.iter_mut().filter_map(|join| join.staged.take());
        let seq = self.note_written(staged, self.write_some(batch))?;
        for ((key, _), join) in entries.iter().zip(&joins) {
            self.notify_observer(join.change);
            self.notify_resized(key, join.usage_before, join.usage_after);
        }
        Ok(seq)
    }

    /// Adds the changes of a join to `batch`. The key must be locked until the observer was told.
    fn stage_join(
        &self,
        batch: &mut Batch,
        key: &ObjectKey,
        incoming: Incoming<'_>,
    ) -> Result<StagedJoin> {
        let engine_key = key.encode();
        let stored = self.load(key, &engine_key)?;
        let previous = stored.hash(key);
        let replaced_damaged = stored.damage.is_some();
        if replaced_damaged {
            self.replaced_damage.add(key, batch);
        }

        // Keep the position from which this node numbers its writes, unless the join outdates it.
        let position = self.valid_position(stored.position).filter(|position| {
            position.survives(
                self.options.node,
                stored.state.context(),
                incoming.state.context(),
            )
        });
        let own_totals = position.and_then(|position| {
            OwnTotals::of(key, &stored.state, position.dot(self.options.node).actor)
        });

        // Join the states.
        let indexed = Indexed::of(key, &stored.state);
        let engine_entries = stored.entries(indexed);
        let usage_before = Usage::of(key, &stored.state);
        let removal = Removal::of(&stored.state, incoming.state);
        let mut state = stored.state;
        let changed = join_states(&mut state, incoming.state);
        // If the join has taken away this node's totals of a counter, it must not count on from
        // lower ones, and so needs a new epoch.
        let position = position.filter(|_| own_totals.is_none_or(|own| own.are_in(&state)));
        let claim = Removal::claim(removal, &engine_key, &state);
        // The copies of a range may have a loan of reserved disk space, so that a full node does
        // not hold up a membership change.
        let claim = self.claim_with_loans(key.token(), claim);
        // A join that adds entries to the engine is refused if the memory is full.
        self.admit(key, &engine_key, engine_entries, &state)?;

        // Write the record if it has changed. After a failed deletion, write it in any case: that
        // deletion may be in the engine's log, and remove the record at the next start.
        let (staged, hash) = match previous {
            Some(hash) if !changed && !self.drops_in_doubt.load(Ordering::Acquire) => (None, hash),
            _ => {
                // Usually the incoming state covers the stored one, and its bytes can be written as
                // they are.
                let whole = if is_all_of(incoming.state, &state) {
                    incoming
                } else {
                    (&state).into()
                };
                let staged = self.stage(batch, key, engine_key, position, whole, indexed)?;
                let hash = staged.hash;
                (Some(staged), hash)
            }
        };

        Ok(StagedJoin {
            staged,
            change: Change {
                token: key.token(),
                old: previous,
                new: Some(hash),
            },
            usage_before,
            usage_after: Usage::of(key, &state),
            claim,
            changed,
            hash,
            replaced_damaged,
        })
    }
}
