//! Puts that wait to be passed to RocksDB together.
//!
//! Half of a small write's time in RocksDB does not depend on its content. So the puts of all
//! writers are collected, and become one write when a flush, a sync or another kind of write needs
//! them there. Until then gets and snapshots find them here.
//!
//! Invariant: a put leaves this list only after RocksDB has it, and reaches RocksDB before every
//! write that begins after it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::engine::{Batch, Family, Op};
use crate::{Result, waiting};

/// The list is full at so many puts or bytes.
const PUTS_MAX: usize = 256;
const BYTES_MAX: usize = 256 << 10;

/// The families whose puts may wait. `TOMBSTONES` also holds the index of keys, so the put of a new
/// key writes to both.
const FAMILIES: [Family; 2] = [Family::OBJECTS, Family::TOMBSTONES];

/// The last put of each key.
pub(super) type Puts = BTreeMap<Family, BTreeMap<Bytes, Bytes>>;

/// The waiting puts, which are all of the [`FAMILIES`].
#[derive(Default)]
pub(super) struct Pending {
    lists: Mutex<Lists>,
    /// The number of puts, which spares readers the lock while nothing is written.
    count: AtomicUsize,
    /// Held while puts are passed to RocksDB, so that they arrive in order.
    passing: Mutex<()>,
}

#[derive(Default)]
struct Lists {
    /// The puts that are being passed on, or that RocksDB has refused. Writers go on meanwhile.
    in_flight: Option<Arc<List>>,
    /// The list to which writers add.
    open: List,
}

#[derive(Default)]
struct List {
    puts: Vec<Op>,
    /// The hash of each put's key, so that a get compares few keys.
    hashes: Vec<u64>,
    bytes: usize,
}

impl Lists {
    fn oldest_first(&self) -> impl DoubleEndedIterator<Item = &List> {
        self.in_flight.as_deref().into_iter().chain([&self.open])
    }

    /// Returns the list in flight. If there is none, the open one becomes it.
    fn close(&mut self) -> Arc<List> {
        let in_flight = self.in_flight.get_or_insert_with(|| {
            let next = List {
                puts: Vec::with_capacity(self.open.puts.len()),
                hashes: Vec::with_capacity(self.open.puts.len()),
                bytes: 0,
            };
            Arc::new(std::mem::replace(&mut self.open, next))
        });
        Arc::clone(in_flight)
    }
}

impl Pending {
    /// Adds a batch of `bytes`, or returns it if it must be written at once.
    pub(super) fn add(&self, batch: Batch, bytes: usize) -> Option<Batch> {
        if batch.is_empty() || !batch.ops().all(|op| deferrable(op).is_some()) {
            return Some(batch);
        }

        let list = &mut self.lists.lock().open;
        let fits = list.puts.len() + batch.len() <= PUTS_MAX && list.bytes + bytes <= BYTES_MAX;
        if !fits {
            return Some(batch);
        }

        self.count.fetch_add(batch.len(), Ordering::Release);
        let puts = batch.ops().filter_map(deferrable);
        list.hashes.extend(puts.map(|(key, _)| xxh3_64(key)));
        list.puts.extend(batch.drain());
        list.bytes += bytes;
        None
    }

    /// Returns the value of the last put of a key. Ask RocksDB only afterwards.
    pub(super) fn get(&self, family: &Family, key: &[u8]) -> Option<Bytes> {
        if self.count.load(Ordering::Acquire) == 0 || !FAMILIES.contains(family) {
            return None;
        }

        let hash = xxh3_64(key);
        let lists = self.lists.lock();
        let alike = lists
            .oldest_first()
            .flat_map(|list| list.hashes.iter().zip(&list.puts))
            .filter(|(it, _)| **it == hash);
        let of_family = alike.filter(|(_, op)| op.family() == family);
        let mut puts = of_family.filter_map(|(_, op)| deferrable(op));
        puts.rfind(|(of, _)| **of == key)
            .map(|(_, value)| value.clone())
    }

    /// Returns a snapshot of RocksDB from `take`, and the puts that it may lack.
    pub(super) fn with_snapshot<S>(&self, take: impl FnOnce() -> S) -> (S, Puts) {
        let lists = self.lists.lock();
        let snapshot = take();

        let mut latest = Puts::new();
        for op in lists.oldest_first().flat_map(|list| &list.puts) {
            if let Op::Put { family, key, value } = op {
                let puts = latest.entry(family.clone()).or_default();
                puts.insert(key.clone(), value.clone());
            }
        }
        (snapshot, latest)
    }

    /// Passes all puts so far to `write`, with their size in bytes. They stay if it fails.
    pub(super) fn pass_on(&self, write: impl Fn(&[Op], usize) -> Result<()>) -> Result<()> {
        if self.count.load(Ordering::Acquire) == 0 {
            return Ok(());
        }

        // After a failure, the puts so far are in two lists.
        let _passing = waiting::lock(&self.passing);
        let mut due = self.count.load(Ordering::Acquire);
        while due > 0 {
            let list = self.lists.lock().close();
            write(&list.puts, list.bytes)?;

            self.lists.lock().in_flight = None;
            self.count.fetch_sub(list.puts.len(), Ordering::Release);
            due = due.saturating_sub(list.puts.len());
        }
        Ok(())
    }
}

/// Returns the key and the value, if the operation is a put that may wait.
fn deferrable(op: &Op) -> Option<(&Bytes, &Bytes)> {
    match op {
        Op::Put { family, key, value } if FAMILIES.contains(family) => Some((key, value)),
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

        assert!(add(&pending, "2"));
        assert_eq!(
            pending.with_snapshot(|| ()).1[&Family::OBJECTS][&b"key"[..]],
            "2"
        );
        let written = Mutex::new(Vec::new());
        let passed = pending.pass_on(|puts, _| {
            let values = puts.iter().filter_map(deferrable).map(|put| put.1.clone());
            written.lock().extend(values);
            Ok(())
        });
        passed.unwrap();
        assert_eq!(*written.lock(), ["1", "2"]);
        assert_eq!(get(&pending), None);
        assert!(add(&pending, "3"));
    }
}
