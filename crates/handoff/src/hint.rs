//! The encoding of hints in the storage engine. The *target* of a hint is the node that has missed
//! a write. A *key hint* stands for one key, and a *slice hint* for all keys in one of 1,024 equal
//! token ranges; see [`HintLog`](crate::HintLog).
//!
//! The key of a key hint is `[target, 8 bytes big-endian][encoded object
//! key]`, and that of a slice hint is `[target][slice, 2 bytes big-endian]`. The value is `[format
//! version][milliseconds since the Unix epoch, 8 bytes big-endian]`, the time of the first missed
//! write.

use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use dynamokv_ring::{NodeId, Token, TokenRange};
use dynamokv_storage::ObjectKey;

use crate::Slice;

const VERSION: u8 = 1;
const TARGET_BYTES: usize = 8;
const SLICE_BYTES: usize = 2;

/// What a hint stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Marked {
    Key(ObjectKey),
    Slice(Slice),
}

pub(crate) fn encode(target: NodeId, key: &ObjectKey) -> Bytes {
    let key = key.encode();
    let mut out = BytesMut::with_capacity(TARGET_BYTES + key.len());
    out.put_u64(target.0);
    out.put_slice(&key);
    out.freeze()
}

pub(crate) fn encode_slice(target: NodeId, slice: Slice) -> Bytes {
    let mut out = BytesMut::with_capacity(TARGET_BYTES + SLICE_BYTES);
    out.put_u64(target.0);
    out.put_u16(slice.number());
    out.freeze()
}

pub(crate) fn encode_value(since_ms: u64) -> Bytes {
    let mut out = BytesMut::with_capacity(9);
    out.put_u8(VERSION);
    out.put_u64(since_ms);
    out.freeze()
}

/// The time since when the key is held. A hint counts whatever its value is; without a readable
/// time it is as new as possible. Later versions may append fields.
pub(crate) fn since_ms(value: &Bytes) -> u64 {
    let time = value.get(1..).unwrap_or_default();
    time.first_chunk()
        .map_or(u64::MAX, |ms| u64::from_be_bytes(*ms))
}

/// The target of a hint. Returns `None` if the bytes are too short.
pub(crate) fn target(hint: &Bytes) -> Option<NodeId> {
    let (target, _) = hint.split_first_chunk::<TARGET_BYTES>()?;
    Some(NodeId(u64::from_be_bytes(*target)))
}

/// Returns what the hint stands for, or `None` if the bytes are not a hint.
pub(crate) fn marked(hint: &Bytes) -> Option<Marked> {
    let mut held = hint.get(TARGET_BYTES..)?;
    // An encoded object key is longer, since it begins with a token of 8 bytes.
    if held.len() == SLICE_BYTES {
        return Slice::from_number(held.get_u16()).map(Marked::Slice);
    }
    ObjectKey::decode(&hint.slice_ref(held))
        .ok()
        .map(Marked::Key)
}

/// A range of hints of one target.
pub(crate) struct Range {
    start: Bound<Bytes>,
    end: Option<Bytes>,
}

impl Range {
    /// Returns the range of the hints for `target` that follow the key `after`, or of all its
    /// hints.
    pub(crate) fn of(target: NodeId, after: Option<&ObjectKey>) -> Self {
        let start = match after {
            Some(key) => Bound::Excluded(encode(target, key)),
            None => Bound::Included(Bytes::copy_from_slice(&target.0.to_be_bytes())),
        };
        let end = target.0.checked_add(1).map(u64::to_be_bytes);
        Self {
            start,
            end: end.map(|end| Bytes::copy_from_slice(&end)),
        }
    }

    /// Returns the range of the key hints with these tokens. It may also contain unrelated slice
    /// hints, whose 2-byte numbers sort among the tokens, and which the caller must skip.
    pub(crate) fn within(target: NodeId, tokens: TokenRange) -> Self {
        // An encoded object key begins with its token, so key hints sort by target and then by
        // token.
        let prefix = |token: Token| u128::from(target.0) << u64::BITS | u128::from(token.0);
        let stored = |prefix: u128| Bytes::copy_from_slice(&prefix.to_be_bytes());
        Self {
            start: Bound::Included(stored(prefix(tokens.first))),
            end: prefix(tokens.last).checked_add(1).map(stored),
        }
    }

    pub(crate) fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let start = self.start.as_ref().map(|start| start.as_ref());
        let end = self
            .end
            .as_ref()
            .map_or(Bound::Unbounded, |end| Bound::Excluded(end.as_ref()));
        (start, end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: NodeId = NodeId(0x0102_0304_0506_0708);

    #[test]
    fn the_format_of_key_hints_is_stable() {
        let object = ObjectKey::new("default", "milk").unwrap();
        let stored = encode(TARGET, &object);
        let mut expected = vec![1, 2, 3, 4, 5, 6, 7, 8];
        expected.extend(object.token().0.to_be_bytes());
        expected.extend(b"\x07defaultmilk");
        assert_eq!(stored, expected);
        assert_eq!(target(&stored), Some(TARGET));
        assert_eq!(marked(&stored), Some(Marked::Key(object)));
        let value = encode_value(0x0a0b);
        assert_eq!(value, [1, 0, 0, 0, 0, 0, 0, 0x0a, 0x0b].as_slice());
        assert_eq!(since_ms(&value), 0x0a0b);
        assert_eq!(since_ms(&Bytes::from_static(&[1])), u64::MAX);
    }

    #[test]
    fn the_format_of_slice_hints_is_stable() {
        let slice = Slice::of(Token(0x8040_0000_0000_0000));
        let stored = encode_slice(TARGET, slice);
        assert_eq!(stored, [1, 2, 3, 4, 5, 6, 7, 8, 2, 1].as_slice());
        assert_eq!(target(&stored), Some(TARGET));
        assert_eq!(marked(&stored), Some(Marked::Slice(slice)));
    }

    #[test]
    fn bytes_that_are_no_hint_are_recognized() {
        assert_eq!(target(&Bytes::from_static(b"1234567")), None);
        for rest in ["", "n", "no", "no key"] {
            let hint = Bytes::from(format!("12345678{rest}"));
            assert_eq!((target(&hint).is_some(), marked(&hint)), (true, None));
        }
    }
}
