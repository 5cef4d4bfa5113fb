//! Compaction: copies the live values of a *segment* (a file of the log) to the end of the log, and
//! *retires* segments that have none left, which deletes them. [`policy`](super::policy) chooses
//! them.
//!
//! A deleted segment takes its deletions along, while older segments may still have the values that
//! they hid. So a manifest is written first, which lists the remaining segments with one bit for
//! each dead put. No deletion is ever copied.
//!
//! The *head* is the end of the log in memory. A *mark* is a record that says how far the log is
//! synced, and from which segment on recovery replays it. Marks and manifests are *notes*: records
//! that change no key. Only *format 8* of the files has manifests; without it, segments can be
//! deleted only from the oldest on.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::fault::Fault;
use super::index::Index;
use super::policy::{Candidate, Choice, LogStats};
use super::step::{Content, Step};
use super::walk::Walk;
use super::{Core, NAME, segment};
use crate::planted;
use crate::{Error, Result};

/// A segment that is being copied.
pub(super) struct Compaction {
    walk: Walk,
    pub(super) is_urgent: bool,
}

/// Limits of the entries and bytes that one step of a compaction copies. Writers wait while its
/// copies are appended.
const STEP_ENTRIES: usize = 128;
const STEP_BYTES: usize = 128 << 10;

/// A manifest and its mark are written this many times. Until their segment has an index file,
/// there is no other copy, and without them deleted keys would come back.
const NOTES: usize = 2;

/// Size of their records without the manifest itself.
const NOTE_BYTES: u64 = 64;

impl Core {
    /// Runs one step of a compaction. Returns whether there was one to run.
    pub(super) fn compact(&self, under_way: &mut Option<Compaction>) -> Result<bool> {
        // Each opening reports a loss of synced writes until a new write follows it in the log.
        // Copies would count as such writes, so compaction waits for one of the program.
        if self.has_lost && self.counters.written.load(Ordering::Relaxed) == 0 {
            return Ok(false);
        }
        // Records that wait for free disk space are written first, or copies would pile up behind
        // them.
        if self.head.lock().in_flight.is_some() {
            self.flush()?;
        }

        // Continue with the segment that is being emptied.
        if let Some(mut compaction) = under_way.take() {
            self.copy(&mut compaction.walk)?;
            *under_way = (!compaction.walk.entries.is_empty()).then_some(compaction);
            return Ok(true);
        }

        // Otherwise choose what to do next.
        let mut stats = self.stats(self.free_space.free_bytes());
        let needed = &self.free_space.compaction_bytes;
        needed.store(stats.retire_bytes, Ordering::Relaxed);
        // Earlier releases can open the log only if its segments are deleted in order. That is
        // given up if it would leave the disk full.
        stats.is_in_order = stats.is_in_order && !matches!(stats.choose(), Choice::NoSpaceFor(_));

        match stats.choose() {
            Choice::Nothing => return Ok(false),
            Choice::Retire => self.retire(&stats)?,
            Choice::Empty(number) => {
                let segment = self.index.read().view.segments.get(&number).cloned();
                let walk = segment.map(|segment| self.walk(&segment)).transpose()?;
                let is_urgent = stats.is_urgent();
                *under_way = walk.map(|walk| Compaction { walk, is_urgent });
            }
            Choice::NoSpaceFor(number) => {
                let file = self.path.join(segment::log_name(number));
                let reason = format!("no space for the live data of {}", file.display()).into();
                return Err(Error::DiskFull {
                    engine: NAME,
                    reason,
                });
            }
        }
        Ok(true)
    }

    /// Describes the log on a disk with `free_bytes`. O(segments).
    pub(super) fn stats(&self, free_bytes: u64) -> LogStats {
        let head = self.head.lock();
        let unindexed = head.first_unindexed();
        let is_old = !head.has_format_8;
        drop(head);

        let segment_bytes = self.segment_bytes().into();
        let index = self.index.read();
        let usage = &index.usage;
        let segments = &index.view.segments;
        let candidates = segments.range(..unindexed).map(|(&number, segment)| {
            let used = usage.of(number);
            Candidate {
                number,
                bytes: segment.written().into(),
                live_bytes: used.live_bytes,
                puts: used.puts,
                live_puts: used.live_puts,
                is_condemned: segment.is_condemned(),
                is_unreadable: index.is_unreadable(number),
            }
        });
        let candidates: Vec<Candidate> = candidates.collect();

        // A *condemned* segment has a damaged or missing file. If segments went only in order, one
        // that cannot be emptied would hold up all later ones, so the order is given up.
        let fails = |segment: &Candidate| segment.is_condemned || segment.is_unreadable;
        // Each note is in the segment and in its index file.
        let retire_bytes = 2 * NOTES as u64 * (usage.manifest_bytes() + NOTE_BYTES);
        LogStats {
            is_in_order: is_old && self.holds_format() && !candidates.iter().any(fails),
            candidates,
            bytes: segments.values().map(|s| u64::from(s.written())).sum(),
            live_bytes: usage.live_bytes,
            segment_bytes,
            retire_bytes,
            free_bytes,
            reserve_bytes: self.free_space.bytes_min.saturating_add(retire_bytes),
        }
    }

    /// Copies the next values of the segment that are still alive. A damaged one is recorded as
    /// lost. One that the disk fails to read stays where it is, since a later read may work.
    fn copy(&self, walk: &mut Walk) -> Result<()> {
        let segment = self.index.read().view.segments.get(&walk.segment).cloned();
        let Some(segment) = segment else {
            walk.entries.clear();
            return Ok(());
        };

        let (values, read) = self.read_on(&segment, walk, STEP_ENTRIES, STEP_BYTES)?;

        // The head stays locked from the check that a value is alive until its copy is appended.
        // Otherwise the copy could undo a newer write.
        let mut head = self.head.lock();
        let index = self.index.read();
        let copies = values.iter().filter_map(|(entry, value)| {
            let family = entry.family.as_str();
            let key = entry.key.as_ref();
            let value = match value {
                _ if !index.usage.is_alive(entry.extent) => return None,
                Ok(value) => Content::Bytes(value),
                Err(Fault::Unreadable(_)) => return None,
                Err(_) if planted::is("log-loss-forgotten") => {
                    return Some(Step::Delete { family, key });
                }
                // A put without bytes keeps the key known as lost, and names the segment of the
                // loss.
                Err(_) => Content::LostIn(entry.extent.lost_in().unwrap_or(walk.segment)),
            };
            Some(Step::Put { family, key, value })
        });
        let copies: Vec<_> = copies.collect();
        drop(index);

        let copied = match copies.as_slice() {
            [] => 0,
            copies => self.append(&mut head, copies.iter().copied()),
        };
        drop(head);

        let counters = &self.counters;
        counters.compacted.fetch_add(read, Ordering::Relaxed);
        counters.copied.fetch_add(copied, Ordering::Relaxed);
        self.flush()
    }

    /// Deletes the segments without live data, once their copies and a manifest are durable.
    pub(super) fn retire(&self, stats: &LogStats) -> Result<()> {
        let retired: Vec<u32> = stats.retirable().map(|segment| segment.number).collect();

        // Sync the copies, with a manifest unless only the oldest segments go.
        let mut head = self.head.lock();
        let oldest = match retired.last() {
            Some(last) if stats.is_in_order && !head.has_format_8 => last + 1,
            _ => {
                let manifest = manifest(&self.index.read(), head.segment.number, &retired);
                (0..NOTES).for_each(|_| head.note(Step::Manifest(&manifest)));
                head.segment.number
            }
        };
        drop(head);
        if !planted::is("log-removed-early") {
            self.sync()?;
        }

        // Only then sync the marks that give the segments up.
        let mut head = self.head.lock();
        head.oldest = oldest;
        (0..NOTES).for_each(|_| head.mark());
        drop(head);
        if !planted::is("log-removed-early") {
            self.sync()?;
        }

        // This reference keeps the files until the end, so that none is deleted under the lock of
        // the index.
        let segments = Arc::clone(&self.index.read().view.segments);
        for segment in retired.iter().filter_map(|number| segments.get(number)) {
            segment.retire();
            self.index.write().remove(segment.number);
        }
        Ok(())
    }
}

/// Lists the segments before `newest`, except the retired ones, which must be sorted.
fn manifest(index: &Index, newest: u32, retired: &[u32]) -> Vec<u8> {
    let earlier = index.view.segments.range(..newest);
    let kept = earlier.filter(|(number, _)| retired.binary_search(number).is_err());
    index.usage.manifest(kept.map(|(number, _)| *number))
}
