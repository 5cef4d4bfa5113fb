//! Decides what compaction does next, from the sizes of the *segments* (the files of the log)
//! alone.
//!
//! Compaction *empties* a segment by copying its live values to the end of the log, and later
//! *retires* it by deleting its files. *Garbage* is all of the log that is not live. A *condemned*
//! segment has a damaged or missing file, and is emptied even if that frees nothing. The *reserve*
//! is the disk space that ordinary writes must leave free.

use crate::engine::Claim;

/// What is known about a segment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Candidate {
    pub(super) number: u32,
    pub(super) bytes: u64,
    pub(super) live_bytes: u64,
    pub(super) puts: u32,
    pub(super) live_puts: u32,
    /// Must be emptied, whatever that gains.
    pub(super) is_condemned: bool,
    /// The disk fails to read a value of it.
    pub(super) is_unreadable: bool,
}

/// The state of a log.
#[derive(Clone, Debug, Default)]
pub(super) struct LogStats {
    /// The segments that have an index file, the oldest first.
    pub(super) candidates: Vec<Candidate>,
    /// Size of all segments.
    pub(super) bytes: u64,
    pub(super) live_bytes: u64,
    /// Size at which a segment is complete.
    pub(super) segment_bytes: u64,
    /// The bytes that a retirement writes: its *manifest*, which lists the remaining segments.
    pub(super) retire_bytes: u64,
    /// Free space of the disk, and how much of it other writes leave.
    pub(super) free_bytes: u64,
    pub(super) reserve_bytes: u64,
    /// Whether only the oldest segments can be deleted, as in the file format of earlier releases.
    pub(super) is_in_order: bool,
}

/// The next work of compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Nothing,
    /// Delete the segments without live data.
    Retire,
    /// Copy the live data of this segment.
    Empty(u32),
    /// Compaction is due, but the disk lacks the free space for the live data of this segment.
    NoSpaceFor(u32),
}

/// Dead data that a log may have, in percent of its live data. Under uniform overwrites, compaction
/// then copies a third of a byte for each byte that is written.
const GARBAGE_PERCENT: u64 = 88;

/// A segment is copied only if that frees one part in this many of it.
const GAIN_MIN: u64 = 50;
/// The same while the disk would be full without any dead data. Copies for a small gain then only hold
/// up the deletes that can empty it.
const GAIN_MIN_WHEN_FULL: u64 = 4;

/// Empty segments are deleted once their size is this many times `retire_bytes`, or earlier if
/// compaction cannot go on otherwise.
const RETIRE_FACTOR: u64 = 32;

/// Bytes of a put that are no part of its entry, at most: the header of its record, and a mark.
const FRAMING_BYTES: u64 = 64;

/// Each clean stop leaves a small segment. They are merged beyond this number.
const SMALL_SEGMENTS_MAX: usize = 16;
const SMALL_BYTES: u64 = 256 << 10;

impl LogStats {
    /// Bytes of dead data beyond what the log may have. Dead data may take half of the space that
    /// is left for data, so compaction works harder as the disk fills.
    pub(super) fn excess_bytes(&self) -> u64 {
        let usual = (self.live_bytes * GARBAGE_PERCENT / 100).max(self.segment_bytes);
        self.garbage_bytes()
            .saturating_sub(usual.min(self.free_beyond_reserve()))
    }

    /// Returns whether compaction must not pause.
    pub(super) fn is_urgent(&self) -> bool {
        self.is_short() || self.excess_bytes() > self.live_bytes / 20
    }

    pub(super) fn choose(&self) -> Choice {
        let freed: u64 = self.retirable().map(|segment| segment.bytes).sum();
        let is_condemned = self.retirable().any(|segment| segment.is_condemned);
        let is_due = self.excess_bytes() > 0;
        let next = self.next(is_due);
        // Segments are retired early only if compaction cannot go on otherwise. Each retirement
        // writes a manifest, which could take more space than one segment frees.
        let is_needed = is_due && next.is_none_or(|segment| !self.fits(segment));
        // In order, the oldest segments go as soon as they are empty, which needs no manifest.
        let is_first = self.is_in_order && self.retirable().next().is_some();
        let factor = if is_needed { 1 } else { RETIRE_FACTOR };
        if is_condemned || is_first || freed > factor * self.retire_bytes {
            return Choice::Retire;
        }
        match next {
            Some(segment) if self.fits(segment) => Choice::Empty(segment.number),
            Some(segment) => Choice::NoSpaceFor(segment.number),
            None => Choice::Nothing,
        }
    }

    /// The segments that can be deleted.
    pub(super) fn retirable(&self) -> impl Iterator<Item = &Candidate> {
        let is_empty = |segment: &&Candidate| segment.live_puts == 0;
        let candidates = self.candidates.iter();
        let reached = candidates.take_while(move |segment| !self.is_in_order || is_empty(segment));
        reached.filter(is_empty)
    }

    /// Returns the segment to empty next: a condemned one, else the one with the least share of
    /// live data, else one of too many small ones. Those whose copies fit on the disk come first.
    fn next(&self, is_due: bool) -> Option<&Candidate> {
        let alive = self.candidates.iter();
        let alive = alive.filter(|segment| segment.live_puts > 0 && !segment.is_unreadable);
        let gain_min = self.gain_min();
        let gainful = (alive.clone()).filter(|segment| is_due && segment.gains(gain_min));
        let small_bytes = (self.segment_bytes / 4).min(SMALL_BYTES);
        let small = (alive.clone()).filter(|segment| segment.bytes < small_bytes);
        let is_crowded = small.clone().count() > SMALL_SEGMENTS_MAX;
        let share = |segment: &&Candidate| {
            let millionths = segment.live_bytes * 1_000_000 / segment.bytes.max(1);
            (!self.fits(segment), millionths)
        };
        let condemned = alive.clone().filter(|segment| segment.is_condemned);
        let best = [
            condemned.min_by_key(share),
            gainful.min_by_key(share),
            small.filter(|_| is_crowded).min_by_key(share),
        ];
        let best = (best.into_iter().flatten()).min_by_key(|segment| !self.fits(segment));
        if !self.is_in_order {
            return best;
        }
        // Segments must go in order, so the oldest is emptied even if another would gain more.
        let has_empty = self.candidates.iter().any(|segment| segment.live_puts == 0);
        let oldest = self.candidates.first();
        oldest.filter(|_| best.is_some() || (is_due && has_empty))
    }

    /// Returns `n` such that a segment is worth emptying only if that frees more than 1/n of it.
    fn gain_min(&self) -> u64 {
        let stays_full = self.free_bytes.saturating_add(self.garbage_bytes()) < self.reserve_bytes;
        // Deletes may use half of the reserve.
        let takes_deletes = self.free_bytes > Claim::Tombstone.leaves(self.reserve_bytes);
        match stays_full && takes_deletes {
            true => GAIN_MIN_WHEN_FULL,
            false => GAIN_MIN,
        }
    }

    /// Returns whether the disk has space for the copies of a segment, and for their index file.
    fn fits(&self, segment: &Candidate) -> bool {
        let steps = (FRAMING_BYTES * u64::from(segment.live_puts)).min(segment.live_bytes);
        segment.live_bytes + steps + self.retire_bytes <= self.free_bytes
    }

    fn garbage_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.live_bytes)
    }

    fn free_beyond_reserve(&self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    /// Returns whether the garbage takes more space than is left for writes.
    fn is_short(&self) -> bool {
        self.garbage_bytes() > self.free_beyond_reserve()
    }
}

impl Candidate {
    /// Returns whether emptying the segment frees enough. One without dead puts gains only if most
    /// of it is deletions.
    fn gains(&self, gain_min: u64) -> bool {
        if self.live_puts == self.puts {
            return self.bytes > 2 * (self.live_bytes + FRAMING_BYTES * u64::from(self.puts));
        }
        self.bytes.saturating_sub(self.live_bytes) > self.bytes / gain_min
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_compacted_for_a_small_gain_only_if_that_lets_writes_or_deletes_go_on() {
        for (free_bytes, live_bytes, choice) in [
            (8_000, 950, Choice::Nothing),
            (8_000, 700, Choice::Empty(1)),
            (9_980, 950, Choice::Empty(1)),
            (4_000, 950, Choice::Empty(1)),
        ] {
            let segment = Candidate {
                number: 1,
                bytes: 1_000,
                live_bytes,
                puts: 10,
                live_puts: 9,
                ..Candidate::default()
            };
            let stats = LogStats {
                candidates: vec![segment],
                bytes: segment.bytes,
                live_bytes,
                free_bytes,
                reserve_bytes: 10_000,
                ..LogStats::default()
            };
            assert_eq!(stats.choose(), choice, "{free_bytes} {live_bytes}");
        }
    }
}
