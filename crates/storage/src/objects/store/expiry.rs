//! Finds objects with expired values, through the store's [index](super::index) of expiry times. It
//! deletes none: the node decides which replica does.
//!
//! The upper half of that index, from `LIFETIMES` on, has the *lifetimes*: the items that hold the
//! expiry of a whole counter, set or map.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use dynamokv_ring::Token;

use super::index::{Indexed, LIFETIMES, expiry_entry, page, read_expiry_entry};
use super::{Cursor, ObjectStore};
use crate::engine::Family;
use crate::objects::key::ObjectKey;
use crate::{Error, Result};

/// An object with a value that has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The key.
    pub key: ObjectKey,
    /// When the first of its values expired, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
}

impl ObjectStore {
    /// Returns whether the store has had a value that expires since it was opened. One atomic load.
    #[must_use]
    pub fn has_expiring_values(&self) -> bool {
        self.has_expiry.load(Ordering::Acquire)
    }

    /// Lists objects with a value that has expired at `now_ms`, in milliseconds since the Unix
    /// epoch, in the order of these times, after `after`.
    /// Also returns where to continue; `None` at the end. Checks at most `limit` of them. O(limit),
    /// however many other objects there are. Reads only the records whose token and time `is_wanted`
    /// accepts, and lists no others.
    ///
    /// # Errors
    /// The engine's failure. Objects with damaged records are skipped.
    pub fn expired(
        &self,
        now_ms: u64,
        after: Option<&Cursor>,
        limit: usize,
        is_wanted: impl Fn(Token, u64) -> bool,
    ) -> Result<(Vec<Expired>, Option<Cursor>)> {
        self.due(0, now_ms, after, limit, is_wanted)
    }

    /// As [`expired`](Self::expired), for the [lifetimes](crate::crdt::Lifetime::due_ms) that are due.
    ///
    /// # Errors
    /// The engine's failure.
    #[doc(hidden)]
    pub fn due_lifetimes(
        &self,
        now_ms: u64,
        after: Option<&Cursor>,
        limit: usize,
        is_wanted: impl Fn(Token, u64) -> bool,
    ) -> Result<(Vec<Expired>, Option<Cursor>)> {
        self.due(LIFETIMES, now_ms, after, limit, is_wanted)
    }

    /// Reads the half of the index whose times begin at `origin`.
    fn due(
        &self,
        origin: u64,
        now_ms: u64,
        after: Option<&Cursor>,
        limit: usize,
        is_wanted: impl Fn(Token, u64) -> bool,
    ) -> Result<(Vec<Expired>, Option<Cursor>)> {
        let first = expiry_entry(origin, &[]);
        let end = expiry_entry(origin + now_ms.saturating_add(1).min(LIFETIMES - 1), &[]);
        let start = match after {
            Some(Cursor(after)) => Bound::Excluded(after.as_ref()),
            None => Bound::Included(first.as_ref()),
        };
        let range = (start, Bound::Excluded(end.as_ref()));
        let (entries, next) = page(self.engine().as_ref(), range, limit)?;
        let mut found = Vec::new();
        for (entry, _) in entries {
            if let Some((time, engine_key)) = read_expiry_entry(&entry)
                && let Some(expires_ms) = time.checked_sub(origin)
                && let Ok(key) = ObjectKey::decode(&engine_key)
                && is_wanted(key.token(), expires_ms)
                && self.is_due(&key, time)?
            {
                found.push(Expired { key, expires_ms });
            }
        }
        Ok((found, next))
    }

    /// Returns whether the index entry with this time matches the object's state. Otherwise it
    /// deletes the entry: the record was deleted with its partition, or was unreadable when it was
    /// replaced.
    fn is_due(&self, key: &ObjectKey, expires_ms: u64) -> Result<bool> {
        let checked = self.update_locked(key, |state, update| {
            let indexed = state.map(|(state, _)| Indexed::of(key, state));
            let is_current = indexed.unwrap_or_default().expires_ms == Some(expires_ms);
            if !is_current {
                let entry = expiry_entry(expires_ms, &key.encode());
                update.batch().delete(&Family::TOMBSTONES, entry);
            }
            is_current
        });
        match checked {
            Ok(checked) => Ok(checked.output),
            Err(Error::Damaged { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
