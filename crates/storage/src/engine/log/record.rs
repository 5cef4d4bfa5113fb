//! The format of the log engine's files, the *segments*: one record for each batch.
//!
//! | bytes | |
//! |---|---|
//! | 4 | `dkl1` |
//! | 4 | CRC-32C of the record's position and of everything that follows, except the values |
//! | 4 | length of the steps |
//! | 4 | length of the values |
//! | | the [steps](super::step): operations with their keys, and the extents of their values |
//! | | the values |
//!
//! Numbers are little-endian. The steps have everything but the values, so the index file of a
//! segment is a list of all its steps.

use super::position::Position;
use super::step::{Encoding, NewStep, Steps};

const MAGIC: [u8; 4] = *b"dkl1";
const HEADER_BYTES: usize = 16;

/// Appends a record for the position `at` to `out`. Returns its encoded steps.
pub(super) fn write<'o, 's>(
    out: &'o mut Vec<u8>,
    at: Position,
    steps: impl Iterator<Item = NewStep<'s>> + Clone,
    encoding: Encoding,
) -> &'o [u8] {
    let start = out.len();
    let steps_at = out.len() + HEADER_BYTES;
    out.extend_from_slice(&MAGIC);
    // The rest of the header is filled in at the end, when lengths and checksum are known.
    out.resize(steps_at, 0);
    let steps_bytes: usize = steps.clone().map(|step| step.length(encoding)).sum();
    let mut value_at = at.offset + (HEADER_BYTES + steps_bytes) as u32;
    for step in steps.clone() {
        step.write(out, encoding, value_at);
        value_at += step.value().len() as u32;
    }
    let values_at = out.len();
    for step in steps {
        out.extend_from_slice(step.value());
    }
    let lengths = [steps_bytes, out.len() - values_at].map(|bytes| (bytes as u32).to_le_bytes());
    out[start + 8..steps_at].copy_from_slice(lengths.as_flattened());
    let checksum = checksum(&out[start + 8..values_at], at);
    out[start + 4..start + 8].copy_from_slice(&checksum.to_le_bytes());
    &out[steps_at..values_at]
}

/// Returns the checksum of a record. It includes the position, so that a copy of a record within a
/// value is no valid record.
fn checksum(bytes: &[u8], at: Position) -> u32 {
    crate::checksum::of_parts(&[&u64::from(at).to_le_bytes(), bytes])
}

/// A record whose steps are undamaged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub(super) steps: &'a [u8],
    /// Length with header and values.
    pub(super) length: usize,
}

/// Reads the record at `offset` of a segment. Returns `None` if there is none, or if its steps are
/// damaged.
pub(super) fn read(segment: u32, bytes: &[u8], offset: usize) -> Option<Record<'_>> {
    let record = bytes.get(offset..)?;
    let header = record.get(..HEADER_BYTES)?;
    if header[..4] != MAGIC {
        return None;
    }
    let values = HEADER_BYTES.checked_add(number(header, 8)? as usize)?;
    let length = values.checked_add(number(header, 12)? as usize)?;
    let at = Position {
        segment,
        offset: u32::try_from(offset).ok()?,
    };
    if record.len() < length || checksum(&record[8..values], at) != number(header, 4)? {
        return None;
    }
    let steps = &record[HEADER_BYTES..values];
    let is_valid = Steps::of(segment, steps).all(|step| step.is_some());
    is_valid.then_some(Record { steps, length })
}

/// Finds the next valid record after a damaged one.
pub(super) fn find(segment: u32, bytes: &[u8], after: usize) -> Option<usize> {
    let mut from = after + 1;
    loop {
        let rest = bytes.get(from..)?;
        from += rest.windows(MAGIC.len()).position(|four| four == MAGIC)?;
        if read(segment, bytes, from).is_some() {
            return Some(from);
        }
        from += 1;
    }
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    let (four, _) = bytes.get(at..)?.split_first_chunk()?;
    Some(u32::from_le_bytes(*four))
}
