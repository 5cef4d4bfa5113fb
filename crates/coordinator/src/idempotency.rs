//! Idempotency cache: a retry with the same idempotency key repeats the first write instead of
//! making a second one.
//!
//! The node that coordinated a write remembers it, and so does each replica that got a copy. A
//! retry through any of them finds the first attempt, and sends the value again with the same dot,
//! the unique id of the write.
//!
//! The cache is in memory and bounded, so a retry may miss the first attempt and get a second dot.
//! Replicas then merge the two values into one by their [marks](dynamokv_vclock::Attempt), which
//! name the request of a value. The *delta* of a write is the state that it sends to the replicas:
//! its value, dot and context.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_storage::crdt::Lifetime;
use dynamokv_storage::{Delta, Value};
use dynamokv_vclock::{Dot, HybridTime};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use crate::{Config, PutRequest};

/// Identifies a write that may be retried: a hash of keyspace, key and idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WriteId(pub(crate) u128);

/// What the first attempt wrote: just enough to build the same delta again from the same request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FirstAttempt {
    pub(crate) dot: Dot,
    time: HybridTime,
    expires_ms: Option<u64>,
    /// Hash of the body and its content type.
    content: u64,
    /// Hash of the rest of the delta.
    rest: u64,
}

impl FirstAttempt {
    /// Returns `None` if the delta has no value.
    fn new(delta: &Delta, hash_content: impl FnOnce(&Value) -> u64) -> Option<Self> {
        let (dot, value) = delta.values().next()?;
        Some(Self {
            dot: *dot,
            time: value.time,
            expires_ms: value.expires_ms,
            content: hash_content(value),
            rest: rest_hash(delta, value),
        })
    }

    /// Returns the value of the first attempt; `None` if this request writes another one.
    pub(crate) fn value(&self, request: &PutRequest) -> Option<Value> {
        (content_of(request) == self.content).then(|| Value {
            time: self.time,
            body: request.value.clone(),
            content_type: request.content_type.clone(),
            expires_ms: self.expires_ms,
        })
    }

    /// Returns whether a delta with the [value](Self::value) is that of the first attempt.
    pub(crate) fn has_made(&self, delta: &Delta) -> bool {
        let mut values = delta.values();
        values.all(|(_, value)| rest_hash(delta, value) == self.rest)
    }
}

/// Hashes the body of a request and its content type.
pub(crate) fn content_of(request: &PutRequest) -> u64 {
    content_hash(request.value.as_ref(), request.content_type.as_deref())
}

fn content_of_value(value: &Value) -> u64 {
    content_hash(value.body.as_ref(), value.content_type.as_deref())
}

fn content_hash(body: Option<&Bytes>, content_type: Option<&str>) -> u64 {
    // The write that sets the expiry of a counter, set or map has that time in its content type.
    // Each attempt counts the TTL from another moment, so that text is left out of the hash.
    let content_type = content_type.filter(|text| !Lifetime::is_in(text));
    let seed = content_type.map_or(0, |text| xxh3_64(text.as_bytes()));
    body.map_or(0, |body| xxh3_64_with_seed(body, seed))
}

/// Hashes an encoded delta without the body of its one value, which is its last part.
fn rest_hash(delta: &Delta, value: &Value) -> u64 {
    let body_bytes = value.body.as_ref().map_or(0, Bytes::len);
    xxh3_64(&delta.bytes()[..delta.bytes().len() - body_bytes])
}

/// The recent writes that have an idempotency key.
#[derive(Debug)]
pub(crate) struct IdempotencyCache {
    writes: Mutex<RecentWrites>,
    locks: [Mutex<()>; LOCKS],
}

impl IdempotencyCache {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            writes: Mutex::new(RecentWrites::new(config)),
            locks: [const { Mutex::new(()) }; LOCKS],
        }
    }

    /// Empties the cache and sets its limits.
    pub(crate) fn reset(&self, config: &Config) {
        *self.writes.lock() = RecentWrites::new(config);
    }

    /// Locks one write, so that of two attempts at the same time the second one finds the first
    /// one.
    pub(crate) fn lock(&self, id: WriteId) -> MutexGuard<'_, ()> {
        self.locks[id.0 as usize % LOCKS].lock()
    }

    /// Returns the first attempt if it is within the window.
    pub(crate) fn find(&self, id: WriteId, now: Instant) -> Option<FirstAttempt> {
        self.writes.lock().find(id, now)
    }

    /// Remembers the writes of these deltas that have an idempotency key. Reads the clock only if
    /// there is one.
    pub(crate) fn remember<'a>(
        &self,
        deltas: impl Iterator<Item = &'a Delta>,
        clock: fn() -> Instant,
    ) {
        // All writes of the node share the lock, so the values are hashed before it is taken.
        let attempts = deltas.filter_map(|delta| {
            let id = WriteId(delta.write()?);
            Some((id, FirstAttempt::new(delta, content_of_value)?))
        });
        let attempts: Vec<_> = attempts.collect();
        if attempts.is_empty() {
            return;
        }

        let now = clock();
        let mut writes = self.writes.lock();
        for (id, first) in attempts {
            writes.record_first(id, first, now);
        }
    }

    /// Remembers the delta that this node has made of a request whose [`content_of`] is `content`.
    pub(crate) fn remember_own(
        &self,
        id: WriteId,
        delta: &Delta,
        request: &PutRequest,
        content: u64,
        now: Instant,
    ) {
        // The hash `content` is reused if the stored value is the very buffer of the request. That
        // is so unless the store has rewritten the value, as it does for an element of a CRDT.
        let buffer = |body: &Option<Bytes>| body.as_deref().map(<[u8]>::as_ptr_range);
        let first = FirstAttempt::new(delta, |value| {
            let is_as_requested = buffer(&value.body) == buffer(&request.value)
                && value.content_type == request.content_type;
            match is_as_requested {
                true => content,
                false => content_of_value(value),
            }
        });

        if let Some(first) = first {
            self.writes.lock().record_first(id, first, now);
        }
    }
}

/// A ring buffer of writes with a hash index. It grows only while its oldest write is within the
/// window, so a steady load takes steady memory.
///
/// Each put looks up the cache on all of its nodes, among hundreds of thousands of writes, so
/// misses of the CPU cache dominate. An index row fits into one cache line, and the ring buffer is
/// written in sequence. No index entry is removed: it is valid until its write is overwritten.
#[derive(Debug)]
struct RecentWrites {
    window: Duration,
    records_max: usize,
    records: VecDeque<CachedWrite>,
    /// Number of records ever written.
    count: u64,
    /// Rows by a hash of the id, each with its newest entry first. Usually four of sixteen entries
    /// of a row are in use. In a full row, the oldest entry is dropped early.
    index: Vec<[IndexEntry; ROW]>,
}

#[derive(Debug, Clone, Copy)]
struct CachedWrite {
    id: WriteId,
    first: FirstAttempt,
    since: Instant,
}

/// An index entry: some bits of the id, and below them the number of the record, starting at 1.
type IndexEntry = u32;

impl RecentWrites {
    fn new(config: &Config) -> Self {
        let records_max = config
            .idempotency_records_max
            .get()
            .min(NUMBER_MASK as usize);
        Self {
            window: config.idempotency_window,
            records_max,
            records: VecDeque::new(),
            count: 0,
            index: vec![[0; ROW]; records_max / 4 + 1],
        }
    }

    /// O(1).
    fn find(&self, id: WriteId, now: Instant) -> Option<FirstAttempt> {
        let row = &self.index[self.row(id)];
        let has_tag = |entry: &IndexEntry| entry & !NUMBER_MASK == id.tag();

        // Most writes are new. A pass without an early exit compiles to a few vector instructions.
        if !row.iter().fold(false, |any, entry| any | has_tag(entry)) {
            return None;
        }

        let alike = row.iter().filter(|entry| has_tag(entry));
        let mut records = alike.filter_map(|entry| self.record_at(*entry));
        let found = records.find(|record| record.id == id && self.is_recent(record, now));
        found.map(|record| record.first)
    }

    /// Keeps the first attempt if there is one. Amortised O(1).
    fn record_first(&mut self, id: WriteId, first: FirstAttempt, now: Instant) {
        if self.find(id, now).is_some() {
            return;
        }

        // Make room in the ring buffer. It doubles as a `Vec` does, but not beyond the limit.
        let len = self.records.len();
        if len == self.records_max {
            self.records.pop_front();
        } else if len == self.records.capacity() {
            match self.records.front() {
                Some(oldest) if !self.is_recent(oldest, now) => drop(self.records.pop_front()),
                _ => self
                    .records
                    .reserve_exact(len.max(4).min(self.records_max - len)),
            }
        }
        self.records.push_back(CachedWrite {
            id,
            first,
            since: now,
        });

        // Shift the oldest entry out of its index row.
        self.count += 1;
        let row = self.row(id);
        let entries = &mut self.index[row];
        entries.copy_within(..ROW - 1, 1);
        entries[0] = id.tag() | self.count as u32 & NUMBER_MASK;
    }

    fn row(&self, id: WriteId) -> usize {
        ((id.0 >> 64) as usize) % self.index.len()
    }

    /// Number of records written since the one of this entry.
    fn age(&self, entry: IndexEntry) -> u32 {
        (self.count as u32).wrapping_sub(entry) & NUMBER_MASK
    }

    /// Returns `None` if the record was overwritten.
    fn record_at(&self, entry: IndexEntry) -> Option<&CachedWrite> {
        let newer = self.age(entry) as usize;
        self.records.get(self.records.len().checked_sub(newer + 1)?)
    }

    fn is_recent(&self, record: &CachedWrite, now: Instant) -> bool {
        now.saturating_duration_since(record.since) < self.window
    }
}

impl WriteId {
    /// Returns the id by which marks recognize the attempts of a request. It covers the value: if
    /// an idempotency key is reused for another value, merging the two would lose one.
    pub(crate) fn of_attempts(self, content: u64) -> u64 {
        self.0 as u64 ^ content
    }

    /// Returns the bits of the id that an index entry keeps, to skip most other records.
    fn tag(self) -> u32 {
        self.0 as u32 & !NUMBER_MASK
    }
}

/// The id of a write; `None` if it has no idempotency key.
pub(crate) fn id_of(request: &PutRequest) -> Option<WriteId> {
    let idempotency_key = request.idempotency_key.as_ref()?;
    let (keyspace, key) = request.key.name();
    Some(WriteId(hash(&[keyspace.as_bytes(), &key, idempotency_key])))
}

fn hash(parts: &[&[u8]]) -> u128 {
    let mut hash = Xxh3::new();
    for part in parts {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.digest128()
}

/// Index entries in a cache line.
const ROW: usize = 16;
/// Bits of the record number in an [`IndexEntry`]: far more than there are records.
const NUMBER_MASK: u32 = (1 << 24) - 1;
/// Number of locks over which the writes are spread by their ids.
const LOCKS: usize = 64;
