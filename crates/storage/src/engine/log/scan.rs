//! Reads a segment (a file of the log) record by record, when it has no usable index file.
//!
//! The result is its [steps](super::step), which are its operations without their values, and the
//! *gaps* in which the file is damaged. A gap is either a record with damaged values, or a *hole*:
//! bytes without a readable record, whose keys are unknown.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::collections::BTreeSet;
use std::io;

use super::files::{self, Files};
use super::position::Position;
use super::record;
use super::segment;
use super::step::{Step, Steps};
use crate::planted;

/// Result of reading a whole segment.
pub(super) struct Scan {
    pub(super) number: u32,
    /// All undamaged steps.
    pub(super) steps: Vec<u8>,
    /// End of the last record.
    pub(super) end: u32,
    /// Damaged parts.
    gaps: Vec<Gap>,
    /// Offsets of the damaged values.
    pub(super) damaged: BTreeSet<u32>,
    pub(super) is_missing: bool,
}

/// A range of bytes without a record, or a record with damaged values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) from: u32,
    pub(super) to: u32,
    /// Length of the steps before it.
    pub(super) steps: usize,
    /// Whether the steps of the record are intact, and only values are damaged.
    is_record: bool,
}

impl Scan {
    pub(super) fn read(files: &dyn Files, number: u32) -> io::Result<Self> {
        let file = files::if_found(files.open(&segment::log_name(number)))?;
        let mut scan = Self {
            number,
            steps: Vec::new(),
            end: 0,
            gaps: Vec::new(),
            damaged: BTreeSet::new(),
            is_missing: file.is_none(),
        };
        if let Some(file) = file {
            scan.take(&files::read_all(file.as_ref())?);
        }
        Ok(scan)
    }

    /// Reads all bytes of the segment. It may end with zeros that were written ahead.
    fn take(&mut self, bytes: &[u8]) {
        loop {
            let offset = self.end as usize;
            if let Some(record) = record::read(self.number, bytes, offset) {
                let end = offset + record.length;
                let known = self.damaged.len();
                if !planted::is("log-checksum-ignored") {
                    let steps = Steps::of(self.number, record.steps);
                    self.damaged.extend(steps.damaged_in(bytes));
                }
                if self.damaged.len() > known {
                    self.add_gap(end, true);
                }
                self.steps.extend_from_slice(record.steps);
                self.end = end as u32;
                continue;
            }
            let rest = bytes.get(offset..).unwrap_or_default();
            if rest.iter().all(|byte| *byte == 0) {
                return;
            }
            // Records after the damage may be intact, so look for the next one.
            let next = record::find(self.number, bytes, offset);
            self.add_gap(next.unwrap_or(bytes.len()), false);
            let Some(next) = next else { return };
            self.end = next as u32;
        }
    }

    fn add_gap(&mut self, to: usize, is_record: bool) {
        self.gaps.push(Gap {
            from: self.end,
            to: to as u32,
            steps: self.steps.len(),
            is_record,
        });
    }

    pub(super) fn steps(&self) -> Steps<'_> {
        Steps::of(self.number, &self.steps)
    }

    /// The gaps in which steps are lost.
    pub(super) fn holes(&self) -> impl Iterator<Item = Gap> {
        self.gaps.iter().copied().filter(|gap| !gap.is_record)
    }

    /// Returns whether the log continues in the next segment.
    pub(super) fn is_complete(&self) -> bool {
        self.steps().last() == Some(Some(Step::End))
    }

    /// Call this for a segment that must be complete. If it is not, records are missing at its end,
    /// and a gap is added there.
    pub(super) fn expect_complete(&mut self) {
        if !self.is_complete() && self.gaps.last().is_none_or(|gap| gap.from < self.end) {
            self.add_gap(self.end as usize, false);
        }
    }

    /// Ignores everything from the first gap after `synced` on. Returns whether there was one.
    pub(super) fn cut(&mut self, synced: Position) -> bool {
        // Damage after the synced position is a write that a crash has interrupted, and no loss.
        let is_torn = |gap: &Gap| self.at(gap.from) >= synced;
        let Some(nth) = self.gaps.iter().position(is_torn) else {
            return false;
        };
        let gap = self.gaps[nth];
        self.gaps.truncate(nth);
        self.steps.truncate(gap.steps);
        self.end = gap.from;
        true
    }

    pub(super) fn at(&self, offset: u32) -> Position {
        Position {
            segment: self.number,
            offset,
        }
    }
}
