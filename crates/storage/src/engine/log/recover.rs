//! Recovery: reads the log in a directory without changing anything.
//!
//! A *segment* is one file of the log, and its *index file* lists its operations. A *mark* is a
//! record that says how far the log was synced. A *manifest* lists older segments with their
//! overwritten or deleted (*dead*) puts. See [`append`](super::append) and [`usage`].
//!
//! Segments with an index file were synced completely. Later ones are read record by record. Their
//! newest mark and the file `SYNCED` tell how far the log was synced. Damage before that point is a
//! loss, which is reported, and the readable rest is kept. The first damage after it is where a
//! crash interrupted the log, and everything from there on is ignored.
//!
//! The newest mark also names the segment from which on everything is replayed. Of earlier segments
//! only those count that the last manifest in that one lists, without their dead puts.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::descriptors::Descriptors;
use super::files::{self, Files};
use super::position::Position;
use super::replay::{Replay, Source};
use super::scan::Scan;
use super::segment::{self, Segment};
use super::step::{Step, Steps};
use super::synced;
use super::usage::{self, DeadPuts};
use crate::engine::Family;

/// Number of a new log's first segment.
const FIRST: u32 = 1;

/// The log that was found.
pub(super) struct Found {
    pub(super) descriptors: Arc<Descriptors>,
    pub(super) replay: Replay,
    /// Segments without a usable index file.
    pub(super) unindexed: Vec<Scan>,
    /// The log was certainly synced up to here.
    pub(super) synced: Position,
    /// The segment from which on everything is replayed.
    pub(super) oldest: u32,
    /// Number of the next segment.
    pub(super) next: u32,
    /// Obsolete files.
    pub(super) useless: Vec<String>,
}

impl Found {
    /// Reads the log in `files`.
    pub(super) fn read(
        files: Arc<dyn Files>,
        families: impl IntoIterator<Item = Family>,
    ) -> io::Result<Self> {
        let descriptors = Descriptors::new(Arc::clone(&files));
        let files = files.as_ref();
        let names = files.list()?;
        let numbers = |of: fn(&str) -> Option<u32>| -> BTreeSet<u32> {
            names.iter().filter_map(|name| of(name)).collect()
        };
        let logs = numbers(segment::number_of_log);
        let indexed = numbers(segment::number_of_index);
        let all = &logs | &indexed;
        let first = all.first().copied().unwrap_or(FIRST);
        // The segments after the last index file are called open here.
        let first_open = indexed.last().map_or(first, |last| last + 1);
        let last = logs.last().copied().unwrap_or(0);

        // A power loss may have removed any of the names of new files.
        let open = (first_open..=last).map(|number| Scan::read(files, number));
        let mut open = open.collect::<io::Result<Vec<Scan>>>()?;
        let complete = || all.range(..first_open).copied();
        let newest = |open: &[Scan]| newest_mark(files, open, complete());
        let mark = newest(&open)?;
        let (marked, mut oldest) = mark.unwrap_or((Position::default(), first));
        let synced = marked.max(synced::read(files)?);

        // Cut off the torn end. Segments before `oldest` are ignored, since deleted ones may still
        // have a name. But the cut may remove the mark that gave them up, and then they count
        // again.
        while cut(&mut open, oldest, synced) {
            let given_up = oldest;
            oldest = newest(&open)?.map_or(first, |(_, oldest)| oldest);
            if oldest == given_up {
                break;
            }
        }
        open.retain(|scan| scan.number >= oldest);

        // Replay the segments in order: from their index files, and then the open ones.
        let mut found = Self {
            descriptors,
            replay: Replay::new(families),
            unindexed: Vec::new(),
            synced,
            oldest,
            next: open.last().map_or(first_open, |scan| scan.number + 1),
            useless: Vec::new(),
        };
        let end = open.last().map(|scan| scan.at(scan.end));
        let sources = (oldest..first_open).map(|number| match Source::read(files, number)? {
            // The values of the last indexed segment are checked now. It has the last writes before
            // a clean stop, which a store needs to open.
            source if number + 1 == first_open => io::Result::Ok(source.checked(files)),
            source => Ok(source),
        });
        let mut sources = sources.chain(open.into_iter().map(|scan| Ok(Source::Scan(scan))));
        if let Some(source) = sources.next().transpose()? {
            found.take_earlier(files, &source, all.range(..oldest).copied())?;
            found.take(files, source, None)?;
        }
        for source in sources {
            found.take(files, source?, None)?;
        }

        // Report a log that ends before the position that was synced.
        match end {
            Some(end) if end.segment < synced.segment && end.offset > 0 => {
                found.replay.report(end.segment + 1, "is missing");
            }
            Some(end) if end < synced => found.replay.report(end.segment, "is cut short"),
            None if !indexed.is_empty() || synced > Position::default() => {
                found.replay.report(first_open, "is missing");
            }
            _ => {}
        }

        // Only a mark gives segments up. Without any, the log has lost its beginning.
        if mark.is_none() && first > FIRST && found.replay.holes.is_empty() {
            found.replay.report(first - 1, "is missing");
        }
        found.replay.finish();

        // List the files that the log no longer needs.
        let needed = |name: &String| {
            let number = segment::number_of_log(name).or(segment::number_of_index(name));
            let segments = &found.replay.index.view.segments;
            number.map_or(!segment::is_draft(name), |n| segments.contains_key(&n))
        };
        found.useless = names.iter().filter(|name| !needed(name)).cloned().collect();
        Ok(found)
    }

    /// Adds the segments that the last manifest in `oldest` lists. If damage may hide the manifest,
    /// all `present` ones count.
    fn take_earlier(
        &mut self,
        files: &dyn Files,
        oldest: &Source,
        present: impl Iterator<Item = u32>,
    ) -> io::Result<()> {
        let manifests = oldest.steps().filter_map(|step| match step? {
            Step::Manifest(manifest) => Some(manifest),
            _ => None,
        });
        let earlier: Vec<(u32, Option<DeadPuts<'_>>)> = match manifests.last() {
            Some(manifest) => usage::read_manifest(manifest)
                .map(|(number, dead)| (number, Some(dead)))
                .collect(),
            None if oldest.has_holes() => present.map(|number| (number, None)).collect(),
            None => Vec::new(),
        };
        for (number, dead) in earlier {
            self.take(files, Source::read(files, number)?, dead)?;
        }
        Ok(())
    }

    /// Adds a segment to the index, and replays its steps without the `dead` puts.
    fn take(
        &mut self,
        files: &dyn Files,
        source: Source,
        dead: Option<DeadPuts<'_>>,
    ) -> io::Result<()> {
        let number = source.number();
        let length = match &source {
            Source::Scan(scan) => Some(scan.end),
            Source::Index { .. } => {
                let file = files::if_found(files.open(&segment::log_name(number)))?;
                let length = file.map(|file| file.length()).transpose()?;
                length.map(|length| u32::try_from(length).unwrap_or(u32::MAX))
            }
        };
        let segment = Segment::new(&self.descriptors, number, None, length.unwrap_or(0));
        if length.is_none() {
            // Compaction must empty a *condemned* segment, even if that frees nothing.
            segment.condemn("it is missing");
        }
        self.replay.index.add(segment);
        self.replay.apply(&source, length, dead);
        if let Source::Scan(scan) = source {
            self.unindexed.push(scan);
        }
        Ok(())
    }
}

/// The newest mark: how far the log was synced, and the segment from which on it is replayed.
fn newest_mark(
    files: &dyn Files,
    open: &[Scan],
    mut complete: impl DoubleEndedIterator<Item = u32>,
) -> io::Result<Option<(Position, u32)>> {
    let newest_of = |steps: Steps<'_>| {
        let marks = steps.flatten().filter_map(|step| match step {
            Step::Mark { synced, oldest } => Some((synced, oldest)),
            _ => None,
        });
        marks.max()
    };
    let mut newest = open.iter().filter_map(|scan| newest_of(scan.steps())).max();
    while newest.is_none()
        && let Some(number) = complete.next_back()
    {
        newest = newest_of(Source::read(files, number)?.steps());
    }
    Ok(newest)
}

/// Ignores everything from the first damage after `synced` on, and returns whether there was any.
/// Segments before `oldest` do not count.
fn cut(open: &mut Vec<Scan>, oldest: u32, synced: Position) -> bool {
    let last = open.len().saturating_sub(1);
    for nth in 0..open.len() {
        let scan = &mut open[nth];
        if scan.number < oldest {
            continue;
        }
        // A segment with a successor must end with `Step::End`. If it does not, that is damage.
        if nth < last {
            scan.expect_complete();
        }
        if scan.cut(synced) {
            open.truncate(nth + 1);
            return true;
        }
    }
    false
}
