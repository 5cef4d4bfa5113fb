//! Converts domain types to protobuf messages and back. Each `TryFrom` checks its input and returns
//! a typed error; what it accepts encodes to the same message again.

mod encoded;
mod exchange;
mod fence;
mod forward;
mod gossip;
mod handoff;
mod items;
mod keys;
mod object;
mod options;
mod replica;
#[cfg(test)]
mod tests;

pub(crate) use encoded::Encoded;
pub(crate) use fence::fence_from;
pub(crate) use forward::{forwarded_outcome, forwarded_reply, forwarded_result, replied_result};
pub(crate) use options::{mode_from, mode_into};
pub(crate) use replica::{Replicated, WantedPart, copy_of, part_wanted, replicated_from};

use bytes::Bytes;
use dynamokv_coordinator::ReplicaError;

use crate::{Error, Result};

/// Returns the error for a malformed response of a peer.
pub(crate) fn unreadable(error: Error) -> ReplicaError {
    ReplicaError::Failed(format!("unreadable response: {error}"))
}

/// Converts a count to `usize`. A larger one becomes the greatest `usize`, which means unlimited.
pub(crate) fn saturating_usize(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

pub(crate) fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Returns `None` for no bytes.
pub(crate) fn some_bytes(bytes: Bytes) -> Option<Bytes> {
    (!bytes.is_empty()).then_some(bytes)
}

/// The high and the low 64 bits of a hash: protobuf has no 128-bit integers.
pub(crate) fn halves(hash: u128) -> (u64, u64) {
    ((hash >> 64) as u64, hash as u64)
}

pub(crate) fn from_halves(high: u64, low: u64) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}

/// Converts each item of a list.
pub(crate) fn all<A, B: TryFrom<A, Error = Error>>(items: Vec<A>) -> Result<Vec<B>> {
    items.into_iter().map(B::try_from).collect()
}

/// Returns a field that every sender sets, or an error that names it.
pub(crate) fn required<T>(field: &'static str, value: Option<T>) -> Result<T> {
    value.ok_or_else(|| Error::field(field, "missing"))
}
