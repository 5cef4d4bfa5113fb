//! Small named entries in the family `meta`, each with a checksum.
//!
//! They hold what the store and its user know about themselves, such as the format and the node id.
//! To *stage* an entry is to add it to a batch. `seal` adds the checksum and `open` checks it; the
//! records of linearizable keys use both too.

use std::ops::Bound;

use bytes::{BufMut, Bytes};

use crate::engine::{Batch, Engine, Family};
use crate::{Error, Result};

/// Size of the checksum that precedes each value.
pub(super) const SUM_BYTES: usize = 4;

/// Whose entry it is: the store's own, or its user's.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    Store,
    User,
}

pub(super) fn read(engine: &dyn Engine, owner: Owner, name: &str) -> Result<Option<Bytes>> {
    let key = entry_key(owner, name);
    let Some(entry) = engine.get(&Family::META, &key)? else {
        return Ok(None);
    };
    open(&key, &entry)
        .map(Some)
        .ok_or_else(|| Error::DamagedMeta { entry: name.into() })
}

/// Returns the values of the entries whose names begin with `prefix`; `None` for a damaged one.
pub(super) fn read_all(
    engine: &dyn Engine,
    owner: Owner,
    prefix: &str,
) -> Result<Vec<Option<Bytes>>> {
    let first = entry_key(owner, prefix);
    // No name has this byte, since it is text.
    let end = [&first[..], &[0xff]].concat();
    let range = (Bound::Included(&first[..]), Bound::Excluded(&end[..]));
    let snapshot = engine.snapshot();
    let values = snapshot
        .range(&Family::META, range)?
        .map(|entry| match entry {
            Ok((key, entry)) => Ok(open(&key, &entry)),
            Err(Error::Corrupted { .. }) => Ok(None),
            Err(error) => Err(error),
        });
    values.collect()
}

/// Checks a stored entry and returns its value; `None` if it is damaged.
pub(super) fn open(key: &[u8], entry: &Bytes) -> Option<Bytes> {
    let (sum, value) = entry.split_first_chunk::<SUM_BYTES>()?;
    (u32::from_le_bytes(*sum) == checksum(key, value)).then(|| entry.slice_ref(value))
}

pub(super) fn stage(batch: &mut Batch, owner: Owner, name: &str, value: &[u8]) {
    let key = entry_key(owner, name);
    let entry = seal(&key, value.len(), |entry| entry.put_slice(value));
    batch.put(&Family::META, key, entry);
}

/// Returns the entry to store: a checksum, then the value of `len` bytes that `append` writes.
pub(super) fn seal(key: &[u8], len: usize, append: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut entry = Vec::with_capacity(SUM_BYTES + len);
    entry.put_bytes(0, SUM_BYTES);
    append(&mut entry);
    let (sum, value) = entry.split_at_mut(SUM_BYTES);
    sum.copy_from_slice(&checksum(key, value).to_le_bytes());
    entry.into()
}

pub(super) fn stage_removal(batch: &mut Batch, owner: Owner, name: &str) {
    batch.delete(&Family::META, entry_key(owner, name));
}

pub(super) fn read_number(engine: &dyn Engine, name: &str) -> Result<Option<u64>> {
    let Some(value) = read(engine, Owner::Store, name)? else {
        return Ok(None);
    };
    let number = value
        .as_ref()
        .try_into()
        .map_err(|_| Error::DamagedMeta { entry: name.into() })?;
    Ok(Some(u64::from_be_bytes(number)))
}

pub(super) fn stage_number(batch: &mut Batch, name: &str, number: u64) {
    stage(batch, Owner::Store, name, &number.to_be_bytes());
}

pub(super) fn entry_key(owner: Owner, name: &str) -> Bytes {
    let prefix = match owner {
        Owner::Store => "store/",
        Owner::User => "user/",
    };
    [prefix, name].concat().into()
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    crate::checksum::of_parts(&[key, value])
}
