//! The scrub of the log engine: reads and checks all live entries, a page for each call, to find
//! damage before a reader does.
//!
//! It goes through the *segments* (the files of the log) in order. A *walk* lists the live entries
//! of one segment that are not read yet.

use std::sync::Arc;

use super::position::Position;
use super::segment::{self, Segment};
use super::walk::Walk;
use super::{Core, files};
use crate::Result;
use crate::engine::ScrubPage;

/// Entries of one step.
const STEP_ENTRIES: usize = 1_024;

/// What a scrub keeps between its steps.
#[derive(Default)]
pub(super) struct Scrub {
    /// The newest segment when it began. Without this end, writes could outrun it for ever.
    last: u32,
    /// The position at which the walk continues.
    walk: Option<(u64, Walk)>,
}

impl Core {
    /// Implements [`Engine::scrub`](crate::Engine::scrub). The offset of a position is the number of
    /// a put in its segment.
    pub(super) fn scrub(&self, from: u64, limit_bytes: usize) -> Result<ScrubPage> {
        let mut scrub = self.scrub.lock();
        let newest = Arc::clone(&self.head.lock().segment);
        // If the newest file was deleted, each further write to it would be lost with the process.
        self.check_name(&newest);
        if from == 0 || scrub.last == 0 {
            scrub.last = newest.number;
        }

        // Find the next segment. Those that were begun during this pass are left to the next one.
        let at = Position::from(from);
        let segments = self.index.read().view.segments.clone();
        let next = segments.range(at.segment..).next();
        let next = next.filter(|(number, _)| **number <= scrub.last);
        let Some((&number, segment)) = next else {
            return Ok(ScrubPage::default());
        };

        // Continue the walk of the last call, or begin one at the position.
        let mut walk = match scrub.walk.take() {
            Some((position, walk)) if position == from && walk.segment == number => walk,
            _ => {
                self.check_name(segment);
                // `walk` may write an index file again, which needs the lock of the background
                // work.
                let _upkeep = self.upkeep.lock();
                let mut walk = self.walk(segment)?;
                let first = if number == at.segment { at.offset } else { 0 };
                walk.entries.retain(|entry| entry.extent.nth >= first);
                walk
            }
        };

        // Read a page, and keep the walk if the segment has more.
        let (values, bytes) = self.read_on(segment, &mut walk, STEP_ENTRIES, limit_bytes)?;
        let next = match walk.entries.front() {
            Some(entry) => {
                let segment = number;
                let offset = entry.extent.nth;
                let next = Position { segment, offset }.into();
                scrub.walk = Some((next, walk));
                Some(next)
            }
            // The start of the next segment: a position has the segment in its upper 32 bits.
            None => (number < scrub.last).then(|| u64::from(number + 1) << 32),
        };

        let entries = values.into_iter();
        let entries = entries.map(|(entry, value)| (entry.family, entry.key, value.ok()));
        Ok(ScrubPage {
            entries: entries.collect(),
            bytes,
            next,
        })
    }

    /// Condemns a segment if its file was deleted, so that compaction empties it. Its values can be
    /// copied as long as the file is open.
    fn check_name(&self, segment: &Segment) {
        let name = segment::log_name(segment.number);
        if let Ok(None) = files::if_found(self.descriptors.files.open(&name)) {
            segment.condemn("it is missing");
        }
    }
}
