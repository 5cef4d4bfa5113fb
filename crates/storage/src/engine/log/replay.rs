//! Rebuilds the index of keys when the log is opened, and collects what is lost.
//!
//! It applies the [steps](super::step) of each segment in order: the operations without their
//! values. Damage has two forms. An *unreadable* value has a known key. A *hole* is a part of a
//! segment whose steps are gone too, so its keys are unknown.
//!
//! A *segment* is one file of the log. A *manifest* lists the puts of older segments that are
//! *dead*: overwritten or deleted. The *extent* of a value is its place in the log.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;

use super::fault::Fault;
use super::files::{self, Files};
use super::index::Index;
use super::scan::Scan;
use super::segment;
use super::step::{Extent, Step, Steps};
use super::usage::DeadPuts;
use crate::engine::{Family, Loss};
use crate::planted;

/// Where the steps of a segment were found.
pub(super) enum Source {
    Index {
        number: u32,
        steps: Vec<u8>,
        /// Offsets of the values that were found to be damaged.
        damaged: BTreeSet<u32>,
    },
    Scan(Scan),
}

impl Source {
    /// Reads a segment that was synced completely.
    pub(super) fn read(files: &dyn Files, number: u32) -> io::Result<Self> {
        // The segment has the same steps if the disk fails to read this file.
        if let Ok(Some(steps)) = segment::read_index(files, number) {
            let damaged = BTreeSet::new();
            return Ok(Self::Index {
                number,
                steps,
                damaged,
            });
        }
        let mut scan = Scan::read(files, number)?;
        scan.expect_complete();
        Ok(Self::Scan(scan))
    }

    /// Checks the values of a segment of which only the index was read. A failure of the disk is
    /// ignored here, since each later read of a value reports it.
    pub(super) fn checked(mut self, files: &dyn Files) -> Self {
        if let Self::Index {
            number,
            steps,
            damaged,
        } = &mut self
            && let Ok(file) = files.open(&segment::log_name(*number))
            && let Ok(bytes) = files::read_all(file.as_ref())
        {
            damaged.extend(Steps::of(*number, steps).damaged_in(&bytes));
        }
        self
    }

    pub(super) fn number(&self) -> u32 {
        match self {
            Self::Index { number, .. } | Self::Scan(Scan { number, .. }) => *number,
        }
    }

    pub(super) fn steps(&self) -> Steps<'_> {
        match self {
            Self::Index { number, steps, .. } => Steps::of(*number, steps),
            Self::Scan(scan) => scan.steps(),
        }
    }

    pub(super) fn has_holes(&self) -> bool {
        matches!(self, Self::Scan(scan) if scan.holes().next().is_some())
    }

    /// Tells why a value cannot be read, as far as that is known without reading it. `length` is
    /// that of the file, if there is one.
    fn fault(&self, length: Option<u32>, value: Extent) -> Option<Fault> {
        let (Self::Index { damaged, .. } | Self::Scan(Scan { damaged, .. })) = self;
        match length {
            _ if value.length == 0 => None,
            None => Some(Fault::Missing),
            Some(length) if length < value.end() => Some(Fault::CutShort),
            _ if damaged.contains(&value.at.offset) => Some(Fault::Changed),
            _ => None,
        }
    }
}

/// The index of the segments so far.
pub(super) struct Replay {
    pub(super) index: Index,
    /// Whether the log has moved to the newer format of the files, which has manifests.
    pub(super) has_format_8: bool,
    /// Losses of unknown keys that were not recorded before.
    pub(super) holes: Vec<Loss>,
    /// Values that cannot be read and were not recorded as lost before, each with the readable one
    /// that it has replaced.
    pub(super) unreadable: BTreeMap<(Family, Bytes), (Extent, Option<Extent>)>,
    /// What the log records after its last write.
    pub(super) recorded: Recorded,
}

/// A loss that an earlier process has recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Recorded {
    Nothing,
    /// Of values whose keys are known.
    Values,
    /// Of unknown keys; the record is in this segment.
    Keys(u32),
}

impl Replay {
    pub(super) fn new(families: impl IntoIterator<Item = Family>) -> Self {
        Self {
            index: Index::new(families),
            has_format_8: false,
            holes: Vec::new(),
            unreadable: BTreeMap::new(),
            recorded: Recorded::Nothing,
        }
    }

    /// Applies the next segment, whose file has this `length`. `dead` is what a manifest says of it.
    pub(super) fn apply(
        &mut self,
        source: &Source,
        length: Option<u32>,
        dead: Option<DeadPuts<'_>>,
    ) {
        // The manifest names puts by their numbers, which are reliable only below `counted`.
        let counted = match source {
            Source::Scan(scan) if source.has_holes() => self.report_holes(scan),
            // Earlier releases left the puts of damaged values out of an index file.
            Source::Scan(scan)
                if dead.is_some_and(|dead| scan.steps().puts().count() != dead.puts as usize) =>
            {
                self.report(scan.number, "is damaged, and so is its index file");
                0
            }
            _ => u32::MAX,
        };

        for step in source.steps().flatten() {
            match step {
                Step::Put { key, value, .. }
                    if value.nth < counted && dead.is_some_and(|dead| dead.contains(value)) =>
                {
                    self.index.skip(key, value);
                }
                Step::Put { family, key, value } => {
                    self.put(family, key, value, source.fault(length, value));
                }
                Step::Format => self.has_format_8 = true,
                other => drop(self.index.apply_step(other)),
            }

            // A recorded loss is reported until an ordinary write follows it.
            self.recorded = match step {
                // A segment that a manifest lists is older than the part that is replayed in full.
                _ if dead.is_some() => Recorded::Nothing,
                Step::Loss => Recorded::Keys(source.number()),
                Step::Put { value, .. } if value.lost_in().is_some() => {
                    self.recorded.max(Recorded::Values)
                }
                Step::Put { .. } | Step::Delete { .. } | Step::DeleteRange { .. } => {
                    Recorded::Nothing
                }
                _ => self.recorded,
            };
        }
    }

    fn put(&mut self, family: &str, key: &[u8], value: Extent, fault: Option<Fault>) {
        if fault.is_some() && planted::is("log-loss-forgotten") {
            return self.index.skip(key, value);
        }
        let replaced = self.index.apply_step(Step::Put { family, key, value });
        let loss = fault.and_then(|fault| self.index.note_damage(family, key, value, &fault));
        if let Some(entry) = loss.and_then(|loss| loss.entry) {
            // If the replaced value was unreadable too, keep the last readable one.
            let older = match self.unreadable.get(&entry) {
                Some((extent, older)) if Some(*extent) == replaced => *older,
                _ => replaced,
            };
            self.unreadable.insert(entry, (value, older));
        }
    }

    /// Returns the number of puts before the first hole. Later ones have lost their numbers.
    fn report_holes(&mut self, scan: &Scan) -> u32 {
        for hole in scan.holes() {
            let what = match (hole.from, hole.to) {
                _ if scan.is_missing => "is missing".to_owned(),
                (from, to) if from == to => format!("is cut short at byte {from}"),
                (from, to) => format!("is damaged from byte {from} to {to}"),
            };
            self.report(scan.number, &what);
        }
        scan.holes().next().map_or(u32::MAX, |hole| {
            let before = Steps::of(scan.number, &scan.steps[..hole.steps]);
            before.puts().count() as u32
        })
    }

    /// Reports a loss of unknown keys.
    pub(super) fn report(&mut self, segment: u32, what: &str) {
        let file = segment::log_name(segment);
        tracing::error!(%file, damage = what, "synced writes lost");
        self.holes.push(Loss::new(&file, what, None));
    }

    /// Forgets the unreadable values that later writes have replaced, and reports the others.
    pub(super) fn finish(&mut self) {
        let usage = &self.index.usage;
        (self.unreadable).retain(|_, (extent, _)| usage.is_alive(*extent));
        let mut by_segment = BTreeMap::<u32, u64>::new();
        for (extent, _) in self.unreadable.values() {
            *by_segment.entry(extent.at.segment).or_default() += 1;
        }
        for (segment, values) in by_segment {
            let file = segment::log_name(segment);
            tracing::error!(%file, values, "synced writes lost");
        }
    }

    /// Returns whether there is damage that was not recorded before.
    pub(super) fn is_damaged(&self) -> bool {
        !self.holes.is_empty() || !self.unreadable.is_empty()
    }
}
