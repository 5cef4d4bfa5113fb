//! Large records of registers (linearizable keys), of which a write stores only what has changed,
//! as *splices*: new bytes, and ranges to copy from an older version. From data format 11 on.
//!
//! Such a record has two entries. Its *base* is an earlier version, and lies behind all registers.
//! Its *head* is in the place of the record, and has the splices that make it from the base. Each
//! write replaces the head, so a read takes two entries however many writes there were.
//!
//! A head also carries the splices of earlier writes. The base is written anew once that has cost
//! as many bytes as the record has, which is at most twice the cost of the best choice.
//!
//! Invariant: head and base are created and deleted in one batch. One without the other is a
//! damaged record, never an earlier version or a missing key.

use bytes::{BufMut, Bytes};

use super::bounds::BEYOND_ALL;
use super::meta;
use crate::engine::{Batch, Family};
use crate::{Damage, Splices};

/// The entry in the place of a record.
pub(super) enum Stored {
    Whole(Bytes),
    Head(Head),
}

pub(super) struct Head {
    base_len: u64,
    /// The bytes that the heads of this base have repeated of earlier ones.
    repeated_len: u64,
    splices: Splices,
}

impl Stored {
    pub(super) fn open(engine_key: &[u8], entry: &Bytes) -> Result<Self, Damage> {
        if let Some(record) = meta::open(engine_key, entry) {
            return Ok(Self::Whole(record));
        }
        let encoded = meta::open(engine_key, &inverted(entry)).ok_or(Damage::Checksum)?;
        let head = Head::decode(&encoded).ok_or(Damage::Content)?;
        Ok(Self::Head(head))
    }
}

impl Head {
    /// Adds a base with this record to `batch`, and returns its head.
    pub(super) fn of_new_base(batch: &mut Batch, engine_key: &[u8], record: &[u8]) -> Self {
        let key = base_key(engine_key);
        let base = meta::seal(&key, record.len(), |entry| entry.put_slice(record));
        batch.put(&Family::OBJECTS, key, base);

        Self {
            base_len: record.len() as u64,
            repeated_len: 0,
            splices: Splices::keeping(record),
        }
    }

    /// Returns the head after a write that turns `old` into `new`; `None` if a new base is better.
    pub(super) fn next(&self, old: &[u8], new: &[u8]) -> Option<Self> {
        let change = Splices::between(old, new)?;
        let splices = self.splices.then(&change);
        let repeated = splices.encoded_len().saturating_sub(change.encoded_len());
        let repeated_len = self.repeated_len + repeated as u64;

        // A base of which less than half is still used wastes space.
        let is_base_used = splices.copied_len() as u64 >= self.base_len / 2;
        (is_base_used && repeated_len < new.len() as u64).then_some(Self {
            base_len: self.base_len,
            repeated_len,
            splices,
        })
    }

    /// Returns the record, given the entry that the engine has at the [`base_key`].
    pub(super) fn record(&self, engine_key: &[u8], base: Option<Bytes>) -> Result<Bytes, Damage> {
        let base = base.ok_or(Damage::Short)?;
        let base = meta::open(&base_key(engine_key), &base).ok_or(Damage::Checksum)?;
        self.splices.apply(&base).ok_or(Damage::Checksum)
    }

    /// Returns the entry to store: the two lengths in 8 bytes each, big-endian, and the splices.
    pub(super) fn seal(&self, engine_key: &[u8]) -> Bytes {
        let splices = self.splices.encode();
        let len = 2 * size_of::<u64>() + splices.len();
        inverted(&meta::seal(engine_key, len, |entry| {
            entry.put_u64(self.base_len);
            entry.put_u64(self.repeated_len);
            entry.put_slice(&splices);
        }))
    }

    fn decode(encoded: &[u8]) -> Option<Self> {
        let (base_len, rest) = encoded.split_first_chunk()?;
        let (repeated_len, rest) = rest.split_first_chunk()?;
        Some(Self {
            base_len: u64::from_be_bytes(*base_len),
            repeated_len: u64::from_be_bytes(*repeated_len),
            splices: Splices::decode(rest)?,
        })
    }
}

/// Returns the key of the base of a record. Bases have the order of their records.
pub(super) fn base_key(engine_key: &[u8]) -> Bytes {
    [&BEYOND_ALL, engine_key].concat().into()
}

/// Returns the engine key of the record that a base belongs to; `None` for any other entry.
pub(super) fn record_of_base(key: &Bytes) -> Option<Bytes> {
    let rest = key.strip_prefix(&BEYOND_ALL)?;
    rest.starts_with(&BEYOND_ALL).then(|| key.slice_ref(rest))
}

/// Inverts the checksum of an entry. That marks a head, since a record may have any content.
fn inverted(entry: &[u8]) -> Bytes {
    let mut entry = entry.to_vec();
    for byte in entry.iter_mut().take(meta::SUM_BYTES) {
        *byte = !*byte;
    }
    entry.into()
}
