//! Counts and hashes the elements of a set or map, and remembers the results.
//!
//! The live elements are cut into *spans*. The hash of an element decides whether a span ends
//! behind it, as in content-defined chunking. So replicas cut at the same places wherever their
//! elements are equal, and a difference moves no other cut. The *sum* of a span is its count and
//! its hash. It is kept until a record in the span is written or deleted, or a value in it expires.
//!
//! An *element* is a member of a set or a field of a map, and is stored as one item. It is *live*
//! unless it is deleted or expired. An *engine key* is the key of its record in the engine.
//!
//! Invariant: once a write has returned, no sum that lacks it is kept, or will be.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use dynamokv_ring::Token;
use parking_lot::Mutex;

use super::dead_runs::after;
use super::{ItemRange, ObjectStore, ScannedRecord};
use crate::objects::crdt::{Content, siblings};
use crate::{ObjectKey, Result, hide_expired, lives_until, planted};

/// The work of reading is measured in bytes. A record counts as this many besides its own.
const RECORD_WORK: usize = 256;
/// The mean work of a span: about 700 short members.
const SPAN_WORK: usize = 256 << 10;
/// After this work a call begins no further span, and a span ends wherever it is.
const WORK_MAX: usize = 2 << 20;
/// Spans with less work are forgotten first.
const WORK_WORTH_KEEPING: usize = SPAN_WORK / 16;
/// Memory for all spans.
const BYTES_MAX: usize = 8 << 20;
/// Memory of a span beside its keys.
const SPAN_BYTES: usize = 200;

/// What a replica has in a span of elements. The span begins where the one before it ends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ElementSum {
    /// Greater than all sort keys of the span. For the last span, that of the range.
    pub to: Bytes,
    /// The number of elements that exist. The expiry of the whole key may still hide some of them.
    pub count: u64,
    /// The XOR of the hashes of the states that have a value.
    pub hash: u128,
    /// The time of the oldest of those values, in milliseconds since the Unix epoch.
    pub oldest_ms: u64,
}

impl ObjectStore {
    /// Returns the sums of adjacent spans from the beginning of an ascending range, without the
    /// values that have expired at `now_ms`. They end early after about 2 MiB of records, and
    /// before a span with a damaged one. O(spans), and O(records) for each span that has changed.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn sum_elements(
        &self,
        of: &ObjectKey,
        range: &ItemRange,
        now_ms: u64,
    ) -> Result<Vec<ElementSum>> {
        let (mut start, end) = range.engine_keys(of);
        let prefix_length = of.items_prefix().len();
        let mut rest = range.clone();
        let mut sums = Vec::new();
        let mut work = 0;

        while start < end && work < WORK_MAX {
            let kept = self.element_sums.0.lock().get(&start, &end, now_ms);
            work += kept.as_ref().map_or(0, |span| span.bytes(&start));
            let span = match kept {
                Some(span) => span,
                None => {
                    let Some(span) = self.learn_span(of, &rest, now_ms)? else {
                        break;
                    };
                    work += span.work;
                    span
                }
            };

            start = span.end;
            rest.from = match start == end {
                true => range.to.clone(),
                false => start.slice(prefix_length..),
            };
            sums.push(ElementSum {
                to: rest.from.clone(),
                count: span.count,
                hash: span.hash,
                oldest_ms: span.oldest_ms,
            });
        }
        Ok(sums)
    }

    /// Reads the first span of a range, and keeps it. Returns `None` if it is damaged.
    fn learn_span(&self, of: &ObjectKey, range: &ItemRange, now_ms: u64) -> Result<Option<Span>> {
        let (start, end) = range.engine_keys(of);
        let mut span = Span::empty(end.clone(), now_ms);
        let mut is_readable = true;

        let read = self.element_sums.0.lock().begin_read(start..end);
        let damaged = self.walk_live_items(of, range, now_ms, |record| {
            span.add(record).unwrap_or_else(|_| {
                is_readable = false;
                ControlFlow::Break(())
            })
        });

        let span = (is_readable && matches!(damaged, Ok(0))).then_some(span);
        self.element_sums.0.lock().end_read(read, span.as_ref());
        damaged.map(|_| span)
    }
}

/// The sum of a span, whose start is known to its holder.
#[derive(Clone)]
struct Span {
    /// The first engine key after it.
    end: Bytes,
    count: u64,
    hash: u128,
    oldest_ms: u64,
    /// The times at which it holds: from its read until the next expiry.
    valid_ms: Range<u64>,
    work: usize,
}

impl Span {
    fn empty(end: Bytes, now_ms: u64) -> Self {
        Self {
            end,
            count: 0,
            hash: 0,
            oldest_ms: u64::MAX,
            valid_ms: now_ms..u64::MAX,
            work: 0,
        }
    }

    /// Adds the next record. Breaks if the span ends behind it.
    fn add(&mut self, record: ScannedRecord) -> Result<ControlFlow<()>> {
        let work = RECORD_WORK + record.bytes;
        self.work += work;
        let mut is_last = self.work >= WORK_MAX;

        let now_ms = self.valid_ms.start;
        if lives_until(&record.state) > now_ms {
            let state = hide_expired(record.state, now_ms);
            for value in siblings(&state).filter(|sibling| !sibling.is_tombstone()) {
                self.oldest_ms = self.oldest_ms.min(value.time.millis());
                self.valid_ms.end = self.valid_ms.end.min(value.expires_ms.unwrap_or(u64::MAX));
            }

            self.count += u64::from(Content::of(&state)?.is_present());
            self.hash ^= record.hash.0;
            // The chance of a cut grows with the work of the record, so a span has about
            // `SPAN_WORK`.
            is_last |= record.hash.0 as usize % SPAN_WORK < work;
        }

        if !is_last {
            return Ok(ControlFlow::Continue(()));
        }
        self.end = after(&record.key.encode());
        Ok(ControlFlow::Break(()))
    }

    fn bytes(&self, start: &Bytes) -> usize {
        SPAN_BYTES + start.len() + self.end.len()
    }
}

/// The spans that a store keeps.
#[derive(Default)]
pub(super) struct ElementSums(Mutex<Spans>);

impl ElementSums {
    /// Notes that the change of a record has become visible.
    pub(super) fn forget_record(&self, engine_key: &Bytes) {
        let mut spans = self.0.lock();
        let is_unused = spans.by_start.is_empty() && spans.reads.is_empty();
        if !is_unused && !planted::is("written-span-kept") {
            spans.forget(&(engine_key.clone()..after(engine_key)));
        }
    }

    /// Notes that any record with this token may have changed.
    pub(super) fn forget_token(&self, token: Token) {
        // The length of a keyspace follows the token, and is less than this byte.
        let start = token.0.to_be_bytes().to_vec();
        let end = [start.as_slice(), &[u8::MAX]].concat();
        self.0.lock().forget(&(start.into()..end.into()));
    }

    /// Notes that any record may have changed.
    pub(super) fn forget_all(&self) {
        let mut spans = self.0.lock();
        spans.reads.clear();
        spans.retain(|_| false);
    }
}

/// Spans that do not overlap.
#[derive(Default)]
struct Spans {
    by_start: BTreeMap<Bytes, Span>,
    bytes: usize,
    /// For each read in progress: its engine keys, up to the first that has changed since it began.
    reads: BTreeMap<u64, Range<Bytes>>,
    last_read: u64,
}

impl Spans {
    fn get(&self, start: &Bytes, end_max: &Bytes, now_ms: u64) -> Option<Span> {
        let holds = |span: &&Span| span.end <= *end_max && span.valid_ms.contains(&now_ms);
        self.by_start.get(start).filter(holds).cloned()
    }

    /// Returns the number of a read. Call it before the snapshot is taken.
    fn begin_read(&mut self, keys: Range<Bytes>) -> u64 {
        self.last_read += 1;
        self.reads.insert(self.last_read, keys);
        self.last_read
    }

    /// Keeps the span that a read has found, unless a record in it has changed meanwhile.
    fn end_read(&mut self, read: u64, span: Option<&Span>) {
        let found = self.reads.remove(&read).zip(span);
        let Some((unchanged, span)) = found.filter(|(keys, span)| span.end <= keys.end) else {
            return;
        };

        self.remove(&(unchanged.start.clone()..span.end.clone()));
        self.bytes += span.bytes(&unchanged.start);
        self.by_start.insert(unchanged.start, span.clone());

        // Each pass frees at least half of the memory, so passes are rare.
        if self.bytes > BYTES_MAX {
            self.retain(|span| span.work >= WORK_WORTH_KEEPING);
            if self.bytes > BYTES_MAX / 2 {
                self.retain(|_| false);
            }
        }
    }

    fn forget(&mut self, changed: &Range<Bytes>) {
        for keys in self.reads.values_mut() {
            if keys.start < changed.end && changed.start < keys.end {
                keys.end = changed.start.clone();
            }
        }
        self.remove(changed);
    }

    /// Removes the spans that overlap some keys.
    fn remove(&mut self, keys: &Range<Bytes>) {
        while let Some((start, span)) = self.by_start.range::<Bytes, _>(..&keys.end).next_back()
            && span.end > keys.start
        {
            self.bytes -= span.bytes(start);
            self.by_start.remove(&start.clone());
        }
    }

    fn retain(&mut self, keeps: impl Fn(&Span) -> bool) {
        self.by_start.retain(|_, span| keeps(span));
        let sizes = self.by_start.iter().map(|(start, span)| span.bytes(start));
        self.bytes = sizes.sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(start: u32, end: u32) -> Range<Bytes> {
        let [start, end] = [start, end].map(|key| Bytes::from(key.to_be_bytes().to_vec()));
        start..end
    }

    #[test]
    fn a_span_is_kept_unless_it_was_written_during_its_read() {
        for written in 0..9 {
            let mut spans = Spans::default();
            let read = spans.begin_read(keys(2, 8));
            spans.forget(&keys(written, written + 1));
            spans.end_read(read, Some(&Span::empty(keys(2, 5).end, 0)));

            assert_eq!(spans.by_start.is_empty(), (2..5).contains(&written));
        }
    }

    #[test]
    fn many_small_sets_stay_within_the_memory_and_displace_no_large_one() {
        let mut spans = Spans::default();
        for set in 0..(BYTES_MAX / SPAN_BYTES) as u32 {
            let mut span = Span::empty(keys(set, set + 1).end, 0);
            span.work = if set == 0 { SPAN_WORK } else { RECORD_WORK };
            let read = spans.begin_read(keys(set, set + 1));
            spans.end_read(read, Some(&span));
            assert!(spans.bytes <= BYTES_MAX);
        }

        assert!(spans.by_start.contains_key(&keys(0, 1).start));
    }
}
