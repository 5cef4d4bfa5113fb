//! Finds and deletes tombstones. The node decides when one is deleted.
//!
//! The value of a tombstone's entry in the [index](super::index) is empty, or confirms that all
//! owners have exactly this state and no other member holds an older one. Any change of the state
//! deletes the confirmation.
//!
//! A *state* is the siblings of a key with their causal context; it is named here by its hash. A
//! confirmed tombstone is deleted after the *grace time*.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use dynamokv_ring::TokenRange;

use super::bounds::Bounds;
use super::index::{self, is_deleted};
use super::{Cursor, LockedUpdate, ObjectStore};
use crate::Result;
use crate::engine::sync::WriteSeq;
use crate::engine::{Claim, Family};
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
use crate::objects::value::State;

/// A deleted object: all its values are tombstones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The key.
    pub key: ObjectKey,
    /// Hash of its state.
    pub hash: StateHash,
    /// Confirmation that the tombstone may be deleted after the grace time, if there is one.
    pub proof: Option<TombstoneConfirmation>,
}

/// Confirms that all owners of an object had the same state, synced, and that no other member held
/// an older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TombstoneConfirmation {
    /// Number of the membership change whose ring has these owners. No other change was open.
    pub change: u64,
    /// When the last member confirmed it, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

const VERSION: u8 = 1;

impl TombstoneConfirmation {
    fn encode(self) -> Bytes {
        let mut out = BytesMut::with_capacity(17);
        out.put_u8(VERSION);
        out.put_u64(self.change);
        out.put_u64(self.since_ms);
        out.freeze()
    }

    /// An unreadable confirmation counts as missing and is written again.
    fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.len() != 17 || bytes.get_u8() != VERSION {
            return None;
        }
        Some(Self {
            change: bytes.get_u64(),
            since_ms: bytes.get_u64(),
        })
    }
}

impl ObjectStore {
    /// Lists deleted objects of `range` after `after`, in key order, and returns where to continue;
    /// `None` at the end. Checks at most `limit` of them. O(limit), however many other objects the
    /// range has.
    ///
    /// # Errors
    /// The engine's failure. Objects with damaged records are skipped.
    pub fn tombstones(
        &self,
        range: TokenRange,
        after: Option<&Cursor>,
        limit: usize,
    ) -> Result<(Vec<Tombstone>, Option<Cursor>)> {
        self.tombstones_where(range, after, limit, |_, _| true)
    }

    /// As [`tombstones`](Self::tombstones), but reads only the records whose key and confirmation
    /// `is_wanted` accepts, and lists no others.
    ///
    /// # Errors
    /// The engine's failure. Objects with damaged records are skipped.
    pub fn tombstones_where(
        &self,
        range: TokenRange,
        after: Option<&Cursor>,
        limit: usize,
        is_wanted: impl Fn(&ObjectKey, Option<TombstoneConfirmation>) -> bool,
    ) -> Result<(Vec<Tombstone>, Option<Cursor>)> {
        let (entries, next) = index::page(
            self.engine().as_ref(),
            Bounds::of(range).after(after),
            limit,
        )?;
        let mut found = Vec::new();
        for (engine_key, proof) in entries {
            let proof = TombstoneConfirmation::decode(&proof);
            if let Ok(key) = ObjectKey::decode(&engine_key)
                && is_wanted(&key, proof)
            {
                let stored = self.load(&key, &engine_key)?;
                if let Some(hash) = stored.hash(&key).filter(|_| is_deleted(&stored.state)) {
                    found.push(Tombstone { key, hash, proof });
                }
            }
        }
        Ok((found, next))
    }

    /// Returns the state of a deleted object and its confirmation, if the state has this hash.
    ///
    /// # Errors
    /// As those of [`update_locked`](Self::update_locked).
    pub fn tombstone(
        &self,
        key: &ObjectKey,
        hash: StateHash,
    ) -> Result<Option<(State, Option<TombstoneConfirmation>)>> {
        let found = self.update_locked(key, |state, _| {
            let (state, _) = state.filter(|_| is_deleted_as(state, hash))?;
            let entry = self.engine().get(&Family::TOMBSTONES, &key.encode());
            // An unreadable confirmation counts as missing.
            let entry = entry.ok().flatten().unwrap_or_default();
            Some((state.clone(), TombstoneConfirmation::decode(&entry)))
        })?;
        Ok(found.output)
    }

    /// Stores a confirmation for the state with this hash. Returns false if the object has another
    /// state by now. Not synced: if the confirmation is lost, it is written again.
    ///
    /// # Errors
    /// As those of [`update_locked`](Self::update_locked).
    pub fn confirm_tombstone(
        &self,
        key: &ObjectKey,
        hash: StateHash,
        proof: TombstoneConfirmation,
    ) -> Result<bool> {
        let updated = self.update_locked(key, |state, update| {
            let same = is_deleted_as(state, hash);
            if same {
                // It leads to a deletion, so it may use the reserve of a full disk.
                let batch = update.batch().set_claim(Claim::Preparation);
                batch.put(&Family::TOMBSTONES, key.encode(), proof.encode());
            }
            same
        })?;
        Ok(updated.output)
    }

    /// Returns whether the object is deleted and its state has this hash. Wait for the returned
    /// write to be synced before telling another node.
    ///
    /// # Errors
    /// As those of [`update_locked`](Self::update_locked).
    pub fn is_tombstone(&self, key: &ObjectKey, hash: StateHash) -> Result<(bool, WriteSeq)> {
        let updated = self.update_locked(key, |state, _| is_deleted_as(state, hash))?;
        Ok((updated.output, updated.seq))
    }

    /// Garbage collection: deletes the record if it is a tombstone whose state has this hash.
    /// Returns whether there is no record any more, and the write to sync.
    ///
    /// # Errors
    /// As those of [`update_locked`](Self::update_locked).
    pub fn delete_tombstone(&self, key: &ObjectKey, hash: StateHash) -> Result<(bool, WriteSeq)> {
        let updated = self.update_locked(key, |state, update: &mut LockedUpdate| {
            let same = is_deleted_as(state, hash);
            if same {
                update.drop_record();
            }
            same || state.is_none()
        })?;
        Ok((updated.output, updated.seq))
    }
}

fn is_deleted_as(state: Option<(&State, StateHash)>, hash: StateHash) -> bool {
    state.is_some_and(|(state, of)| of == hash && is_deleted(state))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let golden = b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03";
        let confirmation = TombstoneConfirmation {
            change: 2,
            since_ms: 3,
        };

        assert_eq!(confirmation.encode(), golden[..]);
        assert_eq!(TombstoneConfirmation::decode(golden), Some(confirmation));
    }
}
