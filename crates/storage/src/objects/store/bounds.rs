//! Where a scan of records begins and ends.

use std::ops::Bound;

use bytes::Bytes;
use dynamokv_ring::TokenRange;

use crate::engine::KeyRange;

/// Position between two records, to continue a scan. Stays valid whatever is written meanwhile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(pub(super) Bytes);

/// Greater than the engine key of every object: after the last token comes the length of the
/// keyspace's name, which is below 100. The key index lies between this and [`BEYOND_ALL`].
pub(super) const OBJECTS_END: [u8; 9] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x80];

/// The beginning of the engine keys of registers, and of the entries of expiry.
pub(super) const BEYOND_ALL: [u8; 9] = [0xff; 9];

/// The engine keys of a token range.
pub(super) struct Bounds {
    first: [u8; 8],
    /// `None` if the range ends with the last token.
    beyond: Option<[u8; 8]>,
}

impl Bounds {
    pub(super) fn of(range: TokenRange) -> Self {
        Self {
            first: range.first.0.to_be_bytes(),
            beyond: range.last.0.checked_add(1).map(u64::to_be_bytes),
        }
    }

    /// The part after a cursor. A cursor before the range does not extend it.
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

    pub(super) fn for_deletion(&self) -> (Bytes, Bytes) {
        let end = match &self.beyond {
            Some(beyond) => Bytes::copy_from_slice(beyond),
            None => Bytes::from_static(&OBJECTS_END),
        };
        (Bytes::copy_from_slice(&self.first), end)
    }
}
