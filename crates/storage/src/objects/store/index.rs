//! The index of objects that are to be deleted: tombstones, and values that expire.
//!
//! It has the family `tombstones`, and changes in one batch with the record. A tombstone's entry has
//! the key of the record. An expiring object has an entry behind all of them: nine bytes 0xff, the
//! time at which its next value expires (8 bytes, big-endian), and the key of the record.
//! A [`Lifetime`] has such an entry for the time at which it is due, plus [`LIFETIMES`].
//!
//! To *stage* a change is to add it to a batch. A *lifetime* is the item that holds the expiry of a
//! whole counter, set or map.

use std::ops::Bound;

use bytes::{BufMut, Bytes, BytesMut};

use super::Cursor;
use super::bounds::BEYOND_ALL;
use crate::Result;
use crate::engine::{Batch, Engine, Family, KeyRange};
use crate::objects::crdt::{Lifetime, is_lifetime};
use crate::objects::expiry::next_expiry;
use crate::objects::key::ObjectKey;
use crate::objects::value::State;

/// Added to the time of a lifetime, so that these entries sort behind all others. The removal of an
/// expired counter, set or map may wait for another node, and must not delay the others.
pub(super) const LIFETIMES: u64 = 1 << 63;

/// What the index has of one object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexed {
    /// Some value is no tombstone, so the [key index](super::key_index) must have the key.
    pub(super) has_value: bool,
    /// All values are tombstones.
    pub(super) is_deleted: bool,
    /// The time in its entry of expiry.
    pub(super) expires_ms: Option<u64>,
}

impl Indexed {
    pub(super) fn of(key: &ObjectKey, state: &State) -> Self {
        Self {
            has_value: has_value(state),
            is_deleted: is_deleted(state),
            expires_ms: match is_lifetime(key) {
                true => Lifetime::due_ms(state).map(|due_ms| due_ms | LIFETIMES),
                false => next_expiry(state),
            },
        }
    }

    /// Adds the entries after a change of the record to its batch; `before` is what there was.
    pub(super) fn stage(self, batch: &mut Batch, engine_key: &Bytes, before: Self) {
        if self.is_deleted {
            batch.put(&Family::TOMBSTONES, engine_key.clone(), Bytes::new());
        } else if before.is_deleted {
            batch.delete(&Family::TOMBSTONES, engine_key.clone());
        }
        if self.expires_ms != before.expires_ms {
            before.stage_expiry_removal(batch, engine_key);
        }
        if let Some(expires_ms) = self.expires_ms {
            let entry = expiry_entry(expires_ms, engine_key);
            batch.put(&Family::TOMBSTONES, entry, Bytes::new());
        }
    }

    /// Adds the removal of all entries to the batch that deletes the record.
    pub(super) fn stage_removal(self, batch: &mut Batch, engine_key: &Bytes) {
        if self.is_deleted {
            batch.delete(&Family::TOMBSTONES, engine_key.clone());
        }
        self.stage_expiry_removal(batch, engine_key);
    }

    fn stage_expiry_removal(self, batch: &mut Batch, engine_key: &Bytes) {
        if let Some(expires_ms) = self.expires_ms {
            batch.delete(&Family::TOMBSTONES, expiry_entry(expires_ms, engine_key));
        }
    }
}

/// Returns whether all values of the object are tombstones.
pub(super) fn is_deleted(state: &State) -> bool {
    !state.is_empty() && !has_value(state)
}

pub(super) fn has_value(state: &State) -> bool {
    state.values().any(|(_, value)| !value.is_tombstone())
}

/// Long keys end a page early, so that it fits into a small memory limit.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The key and the value of an entry.
type Entry = (Bytes, Bytes);

/// Returns at most `limit` entries, and where to continue. The snapshot ends before the caller reads
/// the records, because it slows all writes down.
pub(super) fn page(
    engine: &dyn Engine,
    range: KeyRange<'_>,
    limit: usize,
) -> Result<(Vec<Entry>, Option<Cursor>)> {
    let snapshot = engine.snapshot();
    let mut entries = snapshot.range(&Family::TOMBSTONES, range)?;
    let mut page = Vec::<Entry>::new();
    let mut bytes = 0;
    while page.len() < limit.max(1)
        && bytes < PAGE_BYTES_MAX
        && let Some(entry) = entries.next().transpose()?
    {
        bytes += entry.0.len();
        page.push(entry);
    }
    let last = entries.next().and(page.last());
    let next = last.map(|(key, _)| Cursor(key.clone()));
    Ok((page, next))
}

/// Returns whether any object has a value that expires. O(log n).
pub(super) fn has_expiry(engine: &dyn Engine) -> Result<bool> {
    let entries = (Bound::Included(BEYOND_ALL.as_slice()), Bound::Unbounded);
    let snapshot = engine.snapshot();
    let mut entries = snapshot.range(&Family::TOMBSTONES, entries)?;
    Ok(entries.next().is_some())
}

/// The entry of an object whose next value expires at this time.
pub(super) fn expiry_entry(expires_ms: u64, engine_key: &[u8]) -> Bytes {
    let mut entry = BytesMut::with_capacity(BEYOND_ALL.len() + 8 + engine_key.len());
    entry.put_slice(&BEYOND_ALL);
    entry.put_u64(expires_ms);
    entry.put_slice(engine_key);
    entry.freeze()
}

/// Returns the time and the key of the record in an entry.
pub(super) fn read_expiry_entry(entry: &Bytes) -> Option<(u64, Bytes)> {
    let rest = entry.strip_prefix(&BEYOND_ALL)?;
    let (time, engine_key) = rest.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*time), entry.slice_ref(engine_key)))
}
