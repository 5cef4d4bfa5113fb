//! Puts that wait to be passed to RocksDB together.
//!
//! Half of a small write's time in RocksDB does not depend on its content. So the puts of all
//! writers are collected, and become one write when a flush, a sync or another kind of write needs
//! them there. Until then gets and snapshots find them here.
//!
//! Invariant: a put leaves this list only after RocksDB has it, and reaches RocksDB before every
//! write that begins after it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::engine::{Batch, Family, Op};
use crate::{Result, waiting};

/// The list is full at so many puts or bytes.
const PUTS_MAX: usize = 256;
const BYTES_MAX: usize = 256 << 10;

/// Puts of the family `objects`.
#[derive(Default)]
pub(super) struct Pending {
    list: Mutex<List>,
    /// The length of the list, which spares readers the lock while nothing is written.
    count: AtomicUsize,
    /// Held while puts are passed on.
    turn: Mutex<()>,
}

#[derive(Default)]
struct List {
    puts: Vec<Op>,
    /// Of the key of each put.
    hashes: Vec<u64>,
    bytes: usize,
}

impl Pending {
    /// Adds a batch of `bytes`, or returns it if it must be written at once.
    pub(super) fn add(&self, batch: Batch, bytes: usize) -> Option<Batch> {
        if batch.is_empty() || !batch.ops().all(|op| object_put(op).is_some()) {
            return Some(batch);
        }

        let mut list = self.list.lock();
        let fits = list.puts.len() + batch.len() <= PUTS_MAX && list.bytes + bytes <= BYTES_MAX;
        if !fits {
            return Some(batch);
        }

        let puts = batch.ops().filter_map(object_put);
        list.hashes.extend(puts.map(|(key, _)| xxh3_64(key)));
        list.puts.extend(batch.into_ops());
        list.bytes += bytes;
        self.count.store(list.puts.len(), Ordering::Release);
        None
    }

    /// Returns the value of the last put of a key. Ask RocksDB only afterwards.
    pub(super) fn get(&self, family: &Family, key: &[u8]) -> Option<Bytes> {
        if self.count.load(Ordering::Acquire) == 0 || *family != Family::OBJECTS {
            return None;
        }

        let hash = xxh3_64(key);
        let list = self.list.lock();
        let alike = list
            .hashes
            .iter()
            .zip(&list.puts)
            .filter(|(it, _)| **it == hash);
        let mut puts = alike.filter_map(|(_, op)| object_put(op));
        puts.rfind(|(of, _)| **of == key)
            .map(|(_, value)| value.clone())
    }

    /// Returns a snapshot of RocksDB from `take`, and the puts that it may lack.
    pub(super) fn with_snapshot<S>(&self, take: impl FnOnce() -> S) -> (S, BTreeMap<Bytes, Bytes>) {
        let list = self.list.lock();
        let snapshot = take();
        let mut latest = BTreeMap::new();
        for (key, value) in list.puts.iter().filter_map(object_put) {
            latest.insert(key.clone(), value.clone());
        }
        (snapshot, latest)
    }

    /// Passes all puts so far to `write`, with their size in bytes. They stay if it fails.
    pub(super) fn pass_on(&self, write: impl FnOnce(&[Op], usize) -> Result<()>) -> Result<()> {
        if self.count.load(Ordering::Acquire) == 0 {
            return Ok(());
        }

        let _turn = waiting::lock(&self.turn);
        let list = self.list.lock();
        let puts = list.puts.clone();
        let bytes = list.bytes;
        drop(list);
        if puts.is_empty() {
            return Ok(());
        }
        write(&puts, bytes)?;

        let mut list = self.list.lock();
        list.puts.drain(..puts.len());
        list.hashes.drain(..puts.len());
        list.bytes -= bytes;
        self.count.store(list.puts.len(), Ordering::Release);
        Ok(())
    }
}

/// Returns the key and the value, if the operation is a put of the family `objects`.
fn object_put(op: &Op) -> Option<(&Bytes, &Bytes)> {
    match op {
        Op::Put { family, key, value } if *family == Family::OBJECTS => Some((key, value)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    fn add(pending: &Pending, value: &'static str) -> bool {
        let mut batch = Batch::new();
        batch.put(&Family::OBJECTS, "key", value);
        pending.add(batch, value.len()).is_none()
    }

    fn get(pending: &Pending) -> Option<Bytes> {
        pending.get(&Family::OBJECTS, b"key")
    }

    #[test]
    fn puts_share_a_write_and_stay_visible_until_it_has_ended() {
        let pending = Pending::default();
        assert!(add(&pending, "1") && add(&pending, "2"));
        let passed = pending.pass_on(|puts, _| {
            assert_eq!(puts.len(), 2);
            assert_eq!(get(&pending).unwrap(), "2");
            assert!(add(&pending, "3"));
            Ok(())
        });
        passed.unwrap();
        assert_eq!(get(&pending).unwrap(), "3");
    }

    #[test]
    fn refused_puts_stay_visible_until_they_are_written() {
        let pending = Pending::default();
        assert!(add(&pending, "1"));
        assert!(pending.pass_on(|_, _| Err(Error::Closed)).is_err());
        assert_eq!(pending.with_snapshot(|| ()).1.len(), 1);
        assert_eq!(get(&pending).unwrap(), "1");

        pending.pass_on(|_, _| Ok(())).unwrap();
        assert_eq!(get(&pending), None);
        assert!(add(&pending, "3"));
    }
}
