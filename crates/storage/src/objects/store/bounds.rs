//! Translates a range of tokens into the range of engine keys that a scan reads.
//!
//! An *engine key* is the key under which the storage engine holds a record. That of an object
//! begins with its token, the 8-byte hash that places it on the ring, in big-endian order. So the
//! objects of a token range are contiguous. Registers and the key index sort after all
//! objects.

use std::ops::Bound;

use bytes::Bytes;
use dynamokv_ring::TokenRange;

use crate::engine::KeyRange;

/// Position between two records, to continue a scan. Stays valid whatever is written meanwhile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(pub(super) Bytes);

/// Greater than the engine key of every object, even one with the greatest token: its ninth byte is
/// the length of the keyspace's name, which is below 100. The [key index](super::key_index) lies
/// between this and [`BEYOND_ALL`].
pub(super) const OBJECTS_END: [u8; 9] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x80];

/// Prefix of the engine keys of [registers](super::registers), which are the linearizable keys, and
/// of the expiry times in the [index](super::index).
pub(super) const BEYOND_ALL: [u8; 9] = [0xff; 9];

/// The engine keys of a token range.
pub(super) struct Bounds {
    first: [u8; 8],
    /// The first token after the range; `None` if the range ends with the greatest token.
    beyond: Option<[u8; 8]>,
}

impl Bounds {
    pub(super) fn of(range: TokenRange) -> Self {
        Self {
            first: range.first.0.to_be_bytes(),
            beyond: range.last.0.checked_add(1).map(u64::to_be_bytes),
        }
    }

    /// Returns the keys after a cursor, or all of them without one. A cursor before the range does
    /// not extend it.
    pub(super) fn after<'a>(&'a self, after: Option<&'a Cursor>) -> KeyRange<'a> {
        let start = match after {
            Some(Cursor(after)) if after.as_ref() >= self.first.as_slice() => {
                Bound::Excluded(after.as_ref())
            }
            _ => Bound::Included(self.first.as_slice()),
        };
        let end = self.beyond.as_ref();
        (
            start,
            Bound::Excluded(end.map_or(OBJECTS_END.as_slice(), |beyond| beyond.as_slice())),
        )
    }

    /// Returns the start and the excluded end, as a range delete takes them.
    pub(super) fn for_deletion(&self) -> (Bytes, Bytes) {
        let end = match &self.beyond {
            Some(beyond) => Bytes::copy_from_slice(beyond),
            None => Bytes::from_static(&OBJECTS_END),
        };
        (Bytes::copy_from_slice(&self.first), end)
    }
}
