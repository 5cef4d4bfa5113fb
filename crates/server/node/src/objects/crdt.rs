//! Counters, sets and maps as items: the sort keys of their elements, and their checked requests.
//!
//! The sort key of an element is [`SORT_PREFIX`], the first letter of its type, and its name.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Kind};
use dynamokv_api::{Failure, Reason};
use dynamokv_coordinator::Options;
use dynamokv_storage::crdt::{LIFETIME_SORT, SORT_END, SORT_PREFIX};
use dynamokv_storage::{Error as StorageError, ItemRange, KEY_BYTES_MAX, ObjectKey};

use crate::objects::TTL_MS_MAX;

/// The sort key under which a counter that holds a Redis string is exported; nothing is stored
/// under it. Earlier programs drop the bytes of a counter, but keep those of an item that they do
/// not know.
#[doc(hidden)]
pub const EXPORTED_STRING_SORT: &[u8] = b"\xffcrdt\x01b";

/// A well-formed request for a counter, set or map.
#[derive(Debug)]
pub struct CrdtCall {
    /// The key, without a sort key.
    pub key: ObjectKey,
    /// The type and the action.
    pub crdt: Crdt,
    /// Quorum, mode, timeout and ttl.
    pub options: Options,
}

impl CrdtCall {
    /// Checks the form of a request.
    ///
    /// # Errors
    /// The field that is malformed or beyond its limit.
    pub fn new(key: ObjectKey, crdt: Crdt, mut options: Options) -> Result<Self, Failure> {
        crdt.check()?;
        crate::objects::parse::check_idempotency_key(&crdt.attempt)?;
        if let Action::Put { ttl, .. } = crdt.action {
            options.ttl = ttl.map(crate::objects::parse::ttl).transpose()?;
        }

        let longest = crdt.action.names().iter().map(|name| name.len()).max();
        let bytes = key.key().len() + longest.unwrap_or(0);
        // The prefix and the letter of the type count towards the length of the stored key.
        let limit = KEY_BYTES_MAX - SORT_PREFIX.len() - 1;
        if bytes > limit {
            let message =
                format!("key with its member or field: {bytes} bytes; the limit is {limit}");
            return Err(Failure::beyond(Reason::Length, limit as u64, message));
        }
        Ok(Self { key, crdt, options })
    }

    /// Checks the bytes of all fields, so that none is written if one is too long.
    ///
    /// # Errors
    /// [`ValueLength`](StorageError::ValueLength).
    pub fn check_values(&self, limit: usize) -> Result<(), StorageError> {
        let longest = match &self.crdt.action {
            Action::Put { entries, .. } => entries.iter().map(|entry| entry.bytes.len()).max(),
            Action::Set { bytes, .. } => Some(bytes.len()),
            _ => None,
        };

        match longest {
            Some(bytes) if bytes > limit => Err(StorageError::ValueLength { bytes, limit }),
            _ => Ok(()),
        }
    }
}

/// Returns the sort key of an element.
pub fn sort_key(kind: Kind, name: &[u8]) -> Bytes {
    [SORT_PREFIX, &[letter(kind)], name].concat().into()
}

/// Returns the type and the name of the element with this sort key; `None` for any other item.
pub fn element_of(sort: &Bytes) -> Option<(Kind, Bytes)> {
    if sort == EXPORTED_STRING_SORT {
        return Some((Kind::Counter, Bytes::new()));
    }

    let (first, name) = sort.strip_prefix(SORT_PREFIX)?.split_first()?;
    let kind = Kind::ALL.iter().find(|kind| letter(**kind) == *first)?;
    Some((*kind, sort.slice_ref(name)))
}

/// Returns the range of the elements of one type, from a name on.
pub fn range_of(kind: Kind, from: &[u8]) -> ItemRange {
    ItemRange {
        from: sort_key(kind, from),
        to: [SORT_PREFIX, &[letter(kind) + 1]].concat().into(),
        reverse: false,
    }
}

/// Returns the range of all items that make up the counter, set or map of a key: its elements, and
/// the *lifetime*, which is the item with the expiry of the whole key.
pub fn lifetime_and_elements() -> ItemRange {
    ItemRange {
        from: Bytes::from_static(SORT_PREFIX),
        to: Bytes::from_static(SORT_END),
        reverse: false,
    }
}

/// Returns the range of the elements of all types.
pub fn all_elements() -> ItemRange {
    lifetime_and_elements().behind(&Bytes::from_static(LIFETIME_SORT))
}

/// Checks the time until a whole key expires.
///
/// # Errors
/// It is beyond the limit.
pub fn check_ttl(ttl: Duration) -> Result<(), Failure> {
    let ms = ttl.as_millis();
    if ms <= TTL_MS_MAX.into() {
        return Ok(());
    }

    let message = format!("ttl_ms: {ms}, but must be 1 to {TTL_MS_MAX} (10 years)");
    Err(Failure::beyond(Reason::Ttl, TTL_MS_MAX, message))
}

fn letter(kind: Kind) -> u8 {
    kind.name().as_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sort_keys_are_stable_and_keep_the_types_apart() {
        let sorts = Vec::from_iter(Kind::ALL.iter().map(|kind| sort_key(*kind, b"\xff")));
        let stored: [&[u8]; 3] = [
            b"\xffcrdt\x01c\xff",
            b"\xffcrdt\x01s\xff",
            b"\xffcrdt\x01m\xff",
        ];
        assert_eq!(sorts, stored);

        for (kind, own) in Kind::ALL.iter().zip(&sorts) {
            assert_eq!(element_of(own), Some((*kind, Bytes::from_static(b"\xff"))));
            for sort in &sorts {
                assert_eq!(range_of(*kind, b"").contains(sort), sort == own);
            }
        }
    }
}
