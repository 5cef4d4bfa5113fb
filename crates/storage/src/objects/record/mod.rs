//! Encoding of a key's record in the engine.
//!
//! ```text
//! [format, 1 byte][crc32c, 4 bytes LE][has position, 1 byte]
//! [incarnation, epoch, counter, 8 bytes LE each, if it has one][canonical state]
//! ```
//!
//! The checksum covers the engine key, the format and everything after the checksum. So a record
//! under the wrong key counts as damaged, like one with a flipped bit.
//!
//! The *state* is the key's siblings with their causal context. The *position* is the epoch and
//! counter of this node's last write to the key. It is valid only in one *incarnation* of the
//! store, a number that rises whenever writes may have been lost.

mod sums;
#[cfg(test)]
mod tests;

use bytes::{Buf, BufMut, Bytes};
use dynamokv_vclock::{Epoch, Position};

use crate::error::Damage;
use crate::objects::delta::Incoming;
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
use crate::objects::value::{
    State, append_state, append_state_in_pieces, decode_state_within, encoded_bytes_max,
};
use sums::{PIECE_BYTES, Sums};

/// Format version of records that this release writes.
pub(crate) const RECORD_FORMAT: u8 = 1;

const CHECKSUM: std::ops::Range<usize> = 1..5;
const POSITION_BYTES: usize = 24;

/// Decoded record of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) position: Option<Stamped>,
    pub(crate) state: State,
}

/// The last dot that this node issued for the key, with the incarnation of the store in which it is
/// valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamped {
    pub(crate) incarnation: u64,
    pub(crate) position: Position,
}

/// An encoded record.
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    state_at: usize,
    /// Hash of the state.
    pub(crate) hash: StateHash,
}

impl Encoded {
    /// The encoded state within the record.
    pub(crate) fn state(&self) -> &[u8] {
        &self.bytes[self.state_at..]
    }
}

/// Encodes the record, and computes checksum and hash in one pass, however long the values are.
pub(crate) fn encode(
    key: &ObjectKey,
    engine_key: &[u8],
    position: Option<Stamped>,
    Incoming { state, bytes }: Incoming<'_>,
) -> Encoded {
    let header = [RECORD_FORMAT, 0, 0, 0, 0, u8::from(position.is_some())];
    let state_bytes_max = bytes.map_or_else(|| encoded_bytes_max(state), <[u8]>::len);
    let mut out = Vec::with_capacity(header.len() + POSITION_BYTES + state_bytes_max);
    out.put_slice(&header);
    if let Some(Stamped {
        incarnation,
        position,
    }) = position
    {
        out.put_u64_le(incarnation);
        out.put_u64_le(position.epoch.0);
        out.put_u64_le(position.counter);
    }
    let state_at = out.len();

    // Append the state. A long one is summed piece by piece, while each is in the CPU cache.
    let (sum, hash) = if state_bytes_max < PIECE_BYTES {
        match bytes {
            Some(bytes) => out.extend_from_slice(bytes),
            None => append_state(state, &mut out),
        }
        let sum = checksum(engine_key, RECORD_FORMAT, &out[CHECKSUM.end..]);
        (sum, StateHash::of_encoded(key, &out[state_at..]))
    } else {
        let mut sums = Sums::new(key, engine_key, RECORD_FORMAT, &out[CHECKSUM.end..]);
        match bytes {
            Some(bytes) => {
                for piece in bytes.chunks(PIECE_BYTES) {
                    out.extend_from_slice(piece);
                    sums.add(piece);
                }
            }
            None => {
                let mut summed = state_at;
                append_state_in_pieces(state, &mut out, PIECE_BYTES, |out| {
                    sums.add(&out[summed..]);
                    summed = out.len();
                });
            }
        }
        sums.end()
    };
    out[CHECKSUM].copy_from_slice(&sum.to_le_bytes());

    // The record may stay in the cache for long, so it must not keep unused capacity. An allocator
    // may not free it when a vector shrinks.
    let spare = out.capacity() - out.len();
    let bytes = if spare > out.len() / 4 {
        Bytes::copy_from_slice(&out)
    } else {
        out.into()
    };
    Encoded {
        bytes,
        state_at,
        hash,
    }
}

/// Decodes a record. Also returns the encoded state.
pub(crate) fn decode<'a>(
    engine_key: &[u8],
    bytes: &'a Bytes,
) -> Result<(Record, &'a [u8]), Damage> {
    let (sum, body) = open(bytes)?;
    if checksum(engine_key, RECORD_FORMAT, body) != sum {
        return Err(Damage::Checksum);
    }
    decode_body(bytes, body)
}

/// Decodes a record and computes the hash of its state, in one pass.
pub(crate) fn decode_hashed(
    key: &ObjectKey,
    engine_key: &[u8],
    bytes: &Bytes,
) -> Result<(Record, StateHash), Damage> {
    let (sum, body) = open(bytes)?;
    if body.len() < PIECE_BYTES {
        let (record, state) = decode(engine_key, bytes)?;
        return Ok((record, StateHash::of_encoded(key, state)));
    }
    let has_position = body.first() == Some(&1);
    let head = 1 + if has_position { POSITION_BYTES } else { 0 };
    let (head, state) = body.split_at(head);
    let mut sums = Sums::new(key, engine_key, RECORD_FORMAT, head);
    state.chunks(PIECE_BYTES).for_each(|piece| sums.add(piece));
    let (found, hash) = sums.end();
    if found != sum {
        return Err(Damage::Checksum);
    }
    let (record, _) = decode_body(bytes, body)?;
    Ok((record, hash))
}

/// Checks the format, and returns the stored checksum and the bytes behind it.
fn open(bytes: &Bytes) -> Result<(u32, &[u8]), Damage> {
    let (header, body) = bytes.split_first_chunk::<5>().ok_or(Damage::Short)?;
    let [format, sum @ ..] = *header;
    if format != RECORD_FORMAT {
        return Err(Damage::Format(format));
    }
    Ok((u32::from_le_bytes(sum), body))
}

/// Decodes a record that was checked before, without checking it again.
pub(crate) fn decode_trusted(bytes: &Bytes) -> Option<Record> {
    let body = bytes.get(CHECKSUM.end..)?;
    decode_body(bytes, body).ok().map(|(record, _)| record)
}

fn decode_body<'a>(bytes: &Bytes, mut body: &'a [u8]) -> Result<(Record, &'a [u8]), Damage> {
    let position = match body.split_first() {
        Some((0, rest)) => {
            body = rest;
            None
        }
        Some((1, rest)) if rest.len() >= POSITION_BYTES => {
            body = rest;
            Some(Stamped {
                incarnation: body.get_u64_le(),
                position: Position {
                    epoch: Epoch(body.get_u64_le()),
                    counter: body.get_u64_le(),
                },
            })
        }
        _ => return Err(Damage::Content),
    };
    let state = decode_state_within(bytes, body).map_err(|_| Damage::Content)?;
    Ok((Record { position, state }, body))
}

fn checksum(engine_key: &[u8], format: u8, body: &[u8]) -> u32 {
    crate::checksum::of_parts(&[engine_key, &[format], body])
}
