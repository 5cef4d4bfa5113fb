//! Values and tombstones, their canonical encoding, and which of the concurrent values of a key a
//! reader gets.
//!
//! A *dot* is the unique id of a write. A *cut* is the time of a last-writer-wins write, which
//! replaces all earlier values.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_vclock::{Error as ClockError, HybridTime, Siblings, varint};

use crate::{Error, Result};

/// A stored value with its metadata, or a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Value {
    /// Time of the write, for last-writer-wins resolvers. Causality does not depend on it.
    pub time: HybridTime,
    /// The bytes; `None` for a tombstone.
    pub body: Option<Bytes>,
    /// Media type of the bytes, as given by the writer.
    pub content_type: Option<Arc<str>>,
    /// When the value expires, in milliseconds since the Unix epoch. `None` if it does not, and for
    /// a tombstone.
    pub expires_ms: Option<u64>,
}

/// Replicated state of a key: its siblings, and the causal context of everything that they
/// supersede.
pub type State = Siblings<Value>;

impl Value {
    /// Creates a value without a content type.
    pub fn new(time: HybridTime, body: impl Into<Bytes>) -> Self {
        Self {
            time,
            body: Some(body.into()),
            content_type: None,
            expires_ms: None,
        }
    }

    /// Creates a tombstone.
    #[must_use]
    pub fn tombstone(time: HybridTime) -> Self {
        Self {
            time,
            body: None,
            content_type: None,
            expires_ms: None,
        }
    }

    /// Returns whether this is a tombstone.
    #[must_use]
    pub fn is_tombstone(&self) -> bool {
        self.body.is_none()
    }
}

/// Returns the values that a reader gets, in the order of their dots. Tombstones are left out, and
/// of values that differ only in time and expiry the newest is returned. Empty for a key that was
/// never written or is deleted.
#[must_use]
pub fn visible_values(state: &State) -> Vec<&Value> {
    let mut newest_first: Vec<(usize, &Value)> = state
        .values()
        .map(|(_, value)| value)
        .filter(|value| !value.is_tombstone())
        .enumerate()
        .collect();
    if newest_first.len() <= 1 {
        return newest_first.into_iter().map(|(_, value)| value).collect();
    }
    newest_first.sort_by_key(|(_, value)| std::cmp::Reverse(value.time));
    let mut seen = BTreeSet::new();
    newest_first.retain(|(_, value)| seen.insert((&value.body, &value.content_type)));
    newest_first.sort_by_key(|(place, _)| *place);
    newest_first.into_iter().map(|(_, value)| value).collect()
}

/// Returns the state with a tombstone in place of each value but the one that was written last. The
/// context stays, so a write with it replaces all of them.
///
/// A delete hides earlier values only in a state with a [cut](dynamokv_vclock::Mark::cut). Elsewhere
/// a tombstone may be that of an expired value, with the time of its deletion.
#[must_use]
pub fn keep_last_write(state: State) -> State {
    let has_cut = state.context().cut().is_some();
    let counts = |(_, value): &(_, &Value)| has_cut || !value.is_tombstone();
    // A value, the renewals of its TTL and the tombstone of its expiry all have the same time. Of
    // these, the value that lasts longest wins.
    let last = state.values().filter(counts).max_by_key(|(dot, value)| {
        let lasts = value
            .body
            .as_ref()
            .map(|_| value.expires_ms.unwrap_or(u64::MAX));
        (value.time, lasts, **dot)
    });
    let Some(last) = last.map(|(dot, _)| *dot).filter(|_| state.len() > 1) else {
        return state;
    };
    state.map(|dot, value| match *dot == last {
        true => value,
        false => Value::tombstone(value.time),
    })
}

/// Canonical encoding of a state: equal states have equal bytes. Used for storage, hashes and
/// messages.
#[must_use]
pub fn encode_state(state: &State) -> Vec<u8> {
    let mut out = Vec::with_capacity(encoded_bytes_max(state));
    append_state(state, &mut out);
    out
}

/// Decodes the canonical encoding of [`encode_state`]. Bodies are slices of `bytes`, not copies.
///
/// # Errors
/// [`Error::InvalidState`] for any other bytes.
pub fn decode_state(bytes: &Bytes) -> Result<State> {
    decode_state_within(bytes, bytes)
}

/// As [`decode_state`], for a part of `bytes`.
pub(crate) fn decode_state_within(bytes: &Bytes, mut part: &[u8]) -> Result<State> {
    let state = Siblings::decode_with(&mut part, |input| take_value(input, bytes)).map_err(
        |error: ClockError| Error::InvalidState {
            reason: error.to_string().into(),
        },
    )?;
    if part.is_empty() {
        Ok(state)
    } else {
        Err(Error::InvalidState {
            reason: "bytes follow its end".into(),
        })
    }
}

/// Upper bound of the encoded size, so that the buffer need not grow. O(values).
pub(crate) fn encoded_bytes_max(state: &State) -> usize {
    const NUMBER_BYTES_MAX: usize = 10;
    // A dot has three numbers, and so does an entry of the context or a gap in it; flags, time,
    // expiry and two lengths are five.
    let of_value = |value: &Value| {
        let body = value.body.as_ref().map_or(0, Bytes::len);
        let content_type = value.content_type.as_ref().map_or(0, |text| text.len());
        8 * NUMBER_BYTES_MAX + body + content_type
    };
    let values: usize = state.values().map(|(_, value)| of_value(value)).sum();
    let context = state.context();
    values + NUMBER_BYTES_MAX * (3 * context.len() + 4) + context.marks_bytes_max()
}

pub(crate) fn append_state(state: &State, out: &mut Vec<u8>) {
    state.encode_with(out, append_value);
}

/// As [`append_state`], in pieces. After each piece, `each` gets all of `out`.
pub(crate) fn append_state_in_pieces(
    state: &State,
    out: &mut Vec<u8>,
    piece_bytes: usize,
    mut each: impl FnMut(&[u8]),
) {
    state.encode_with(out, |value, out| {
        append_head(value, out);
        for piece in value.body.iter().flat_map(|body| body.chunks(piece_bytes)) {
            out.extend_from_slice(piece);
            each(out);
        }
    });
    each(out);
}

const HAS_BODY: u8 = 1;
const HAS_CONTENT_TYPE: u8 = 2;
const EXPIRES: u8 = 4;

/// Format: `[flags][time, varint]`, then the time of expiry (varint), and `[length, varint][bytes]`
/// for the content type and the body, each if set.
fn append_value(value: &Value, out: &mut Vec<u8>) {
    append_head(value, out);
    out.extend_from_slice(value.body.as_deref().unwrap_or_default());
}

/// Everything but the bytes of the body.
fn append_head(value: &Value, out: &mut Vec<u8>) {
    let flag = |set: bool, flag: u8| if set { flag } else { 0 };
    out.push(
        flag(value.body.is_some(), HAS_BODY)
            | flag(value.content_type.is_some(), HAS_CONTENT_TYPE)
            | flag(value.expires_ms.is_some(), EXPIRES),
    );
    varint::put(out, value.time.0);
    if let Some(expires_ms) = value.expires_ms {
        varint::put(out, expires_ms);
    }
    if let Some(content_type) = &value.content_type {
        varint::put(out, content_type.len() as u64);
        out.extend_from_slice(content_type.as_bytes());
    }
    if let Some(body) = &value.body {
        varint::put(out, body.len() as u64);
    }
}

fn take_value(input: &mut &[u8], backing: &Bytes) -> Result<Value, ClockError> {
    let flags = varint::take_byte(input, "value flags")?;
    let not_canonical = |rule| ClockError::NotCanonical {
        field: "value flags",
        rule,
    };
    if flags & !(HAS_BODY | HAS_CONTENT_TYPE | EXPIRES) != 0 {
        return Err(not_canonical("only known flags are set"));
    }
    if flags & (HAS_BODY | EXPIRES) == EXPIRES {
        return Err(not_canonical("a tombstone does not expire"));
    }

    let time = HybridTime(varint::take(input, "value time")?);
    let expires_ms = match flags & EXPIRES {
        0 => None,
        _ => Some(varint::take(input, "value expiry")?),
    };
    let content_type = if flags & HAS_CONTENT_TYPE == 0 {
        None
    } else {
        let text = std::str::from_utf8(take_bytes(input, "content type")?);
        Some(
            text.map_err(|_| ClockError::NotCanonical {
                field: "content type",
                rule: "it is UTF-8",
            })?
            .into(),
        )
    };
    let body = if flags & HAS_BODY == 0 {
        None
    } else {
        Some(backing.slice_ref(take_bytes(input, "value body")?))
    };

    Ok(Value {
        time,
        body,
        content_type,
        expires_ms,
    })
}

fn take_bytes<'a>(input: &mut &'a [u8], field: &'static str) -> Result<&'a [u8], ClockError> {
    let length = varint::take(input, field)?;
    let split = usize::try_from(length)
        .ok()
        .and_then(|length| input.split_at_checked(length));
    let (bytes, rest) = split.ok_or(ClockError::Truncated { field })?;
    *input = rest;
    Ok(bytes)
}
