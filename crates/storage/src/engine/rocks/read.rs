//! The two steps of a get: from the memory of RocksDB, or else from its tables.

use std::task::Poll;

use bytes::Bytes;
use rocksdb::{DBPinnableSlice, ReadOptions, ReadTier};

use super::RocksEngine;
use crate::Result;

type Found<'a> = Result<Option<DBPinnableSlice<'a>>, rocksdb::Error>;

/// Returns the options of a get that reads no file.
pub(super) fn memory_only() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::BlockCache);
    options
}

/// Returns the result of a get with the options [`memory_only`], if it has one.
pub(super) fn from_memory(found: Found<'_>) -> Poll<Option<Bytes>> {
    match found {
        Ok(None) => Poll::Ready(None),
        // Some versions return an empty value for a key that may be in a table.
        Ok(Some(value)) if !value.is_empty() => Poll::Ready(Some(Bytes::copy_from_slice(&value))),
        _ => Poll::Pending,
    }
}

/// Returns the result of a get that may have read files.
pub(super) fn from_disk(engine: &RocksEngine, found: Found<'_>) -> Result<Option<Bytes>> {
    let found = found.map_err(|error| engine.explain(&error))?;
    Ok(found.map(|value| Bytes::copy_from_slice(&value)))
}
