//! Opens a log: repairs what [`recover`](super::recover) found, and continues after its end.
//!
//! A *segment* is one file of the log, and the *head* is the end of the log in memory. A *hole* is
//! a damaged part of a segment whose keys are unknown. The *keeper* is the background thread.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{Mutex, RwLock};

use super::disk::Directory;
use super::files::{self, Files, LogFile};
use super::head::{Complete, Head};
use super::keeper::Keeper;
use super::position::Position;
use super::recover::Found;
use super::replay::Recorded;
use super::scan::Scan;
use super::segment::{self, Segment};
use super::{Core, Counters, LogEngine, LogOptions, NAME, Upkeep, failed, synced};
use crate::engine::file_lock::FileLock;
use crate::engine::free_space::FreeSpaceGuard;
use crate::engine::{Family, Loss, draft};
use crate::{Error, Result};

/// Locked by the process that has the directory open.
const LOCK: &str = "LOCK";

impl LogEngine {
    /// Opens the log in the directory `path`, which is created if there is none.
    ///
    /// # Errors
    /// [`Error::InUse`] if another process has it open, [`Error::NotWritable`],
    /// [`Error::ForeignFamily`] if it has data of a family that is not in `families`, or
    /// [`Error::Engine`].
    pub fn open(
        path: impl AsRef<Path>,
        families: impl IntoIterator<Item = Family>,
        options: &LogOptions,
    ) -> Result<Self> {
        let path = path.as_ref();
        // Complete a restore that was interrupted while it moved its files into place.
        draft::go_on(path)?;
        let lock = lock(path)?;
        let files = Arc::new(Directory::open(path).map_err(|error| failed(path, &error))?);
        Self::start(path.into(), Some(lock), files, families, options)
    }

    /// As [`open`](Self::open), on any implementation of [`Files`].
    ///
    /// # Errors
    /// As those of [`open`](Self::open).
    pub fn open_on(
        files: Arc<dyn Files>,
        families: impl IntoIterator<Item = Family>,
        options: &LogOptions,
    ) -> Result<Self> {
        Self::start(PathBuf::new(), None, files, families, options)
    }

    /// Opens the log in `path` for reading, with all its families. Changes nothing in the
    /// directory; writes fail. No other process should have it open.
    ///
    /// # Errors
    /// [`Error::NoStore`] if there is none, or [`Error::Engine`].
    pub fn open_read_only(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        if !Self::is_in(path) {
            return Err(Error::NoStore { path: path.into() });
        }
        let files = Arc::new(Directory::open(path).map_err(|error| failed(path, &error))?);
        let found = Found::read(files, []).map_err(|error| failed(path, &error))?;
        let Some(last) = found.replay.index.view.segments.values().last().cloned() else {
            return Err(Error::NoStore { path: path.into() });
        };
        let head = Head::new(last, Vec::new(), &found);
        let core = Core::new(path.into(), None, found, head, &LogOptions::default());
        // A stored failure makes all writes and syncs fail.
        *core.failure.lock() = Some(Error::Engine {
            engine: NAME,
            reason: format!("{} was opened to read only", path.display()).into(),
        });
        Ok(Self {
            core: Arc::new(core),
            keeper: None,
        })
    }

    /// Returns whether the directory has a log of this engine.
    #[must_use]
    pub fn is_in(path: impl AsRef<Path>) -> bool {
        let names = Directory::open(path.as_ref()).and_then(|directory| directory.list());
        let names = names.unwrap_or_default();
        names.iter().any(|name| {
            segment::number_of_log(name)
                .or(segment::number_of_index(name))
                .is_some()
        })
    }

    fn start(
        path: PathBuf,
        lock: Option<FileLock>,
        files: Arc<dyn Files>,
        families: impl IntoIterator<Item = Family>,
        options: &LogOptions,
    ) -> Result<Self> {
        let families: Vec<Family> = families.into_iter().collect();
        let read = Found::read(Arc::clone(&files), families.iter().cloned());
        let mut found = read.map_err(|error| failed(&path, &error))?;
        // The replay has made a table for each family in the log. One that was not requested is an
        // error, unless it is empty.
        if let Some(foreign) = found.replay.index.view.tables.keep(&families) {
            return Err(Error::ForeignFamily {
                path: path.as_path().into(),
                family: foreign.as_str().into(),
            });
        }

        // `keep` opens the file `SYNCED`, which says how far the log is synced, for later updates.
        let opened = synced::keep(files.as_ref())
            .and_then(|synced| Ok((synced, put_in_order(files.as_ref(), &mut found)?)));
        let (synced, head) = opened.map_err(|error| failed(&path, &error))?;

        let is_damaged = found.replay.is_damaged();
        let has_holes = !found.replay.holes.is_empty();
        let unreadable = std::mem::take(&mut found.replay.unreadable);
        let mut core = Core::new(path, lock, found, head, options);
        *core.syncing.get_mut() = Some(synced);
        if is_damaged {
            core.record_losses(&unreadable, has_holes)?;
        }

        let core = Arc::new(core);
        let keeper = match options.upkeep {
            Upkeep::Thread => Some(Keeper::start(Arc::clone(&core))?),
            Upkeep::Manual => None,
        };
        Ok(Self { core, keeper })
    }
}

impl Core {
    fn new(
        path: PathBuf,
        lock: Option<FileLock>,
        found: Found,
        head: Head,
        options: &LogOptions,
    ) -> Self {
        let disk = Arc::clone(&found.descriptors.files);
        let replay = found.replay;
        // `recorded` is a loss that an earlier opening has found, and that no write has followed
        // yet.
        let has_lost = replay.is_damaged() || replay.recorded != Recorded::Nothing;
        let mut holes = replay.holes;
        if let Recorded::Keys(segment) = replay.recorded {
            let reason = "records that an earlier start found synced writes missing";
            holes.push(Loss::new(&segment::log_name(segment), reason, None));
        }

        Self {
            free_space: FreeSpaceGuard::new(NAME, &path, options.free_space_bytes_min, move || {
                disk.free_bytes()
            }),
            path,
            descriptors: found.descriptors,
            options: options.clone(),
            _lock: lock,
            index: RwLock::new(replay.index),
            head: Mutex::new(head),
            flushing: Mutex::default(),
            syncing: Mutex::default(),
            upkeep: Mutex::default(),
            scrub: Mutex::default(),
            failure: Mutex::default(),
            upkeep_failure: Mutex::default(),
            is_format_held: AtomicBool::new(false),
            has_lost,
            holes,
            counters: Counters::default(),
        }
    }
}

fn lock(path: &Path) -> Result<FileLock> {
    let not_writable = |error: io::Error| Error::NotWritable {
        path: path.into(),
        reason: error.to_string().into(),
    };
    super::disk::create_directory(path).map_err(not_writable)?;
    let file = File::create(path.join(LOCK)).map_err(not_writable)?;
    match FileLock::try_new(file) {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(Error::InUse {
            path: path.into(),
            reason: format!("it holds the file {LOCK}").into(),
        }),
        Err(TryLockError::Error(error)) => Err(not_writable(error)),
    }
}

/// Deletes obsolete files, makes the rest durable, and finds the segment in which the log
/// continues.
fn put_in_order(files: &dyn Files, found: &mut Found) -> io::Result<Head> {
    // Segments without an index file may have writes that were never synced.
    for scan in &found.unindexed {
        let name = segment::log_name(scan.number);
        if scan.is_missing {
            files.create(&name)?;
        } else {
            make_durable(files.open(&name)?.as_ref(), scan, found.synced)?;
        }
    }

    for name in &found.useless {
        files.remove(name)?;
    }

    // Continue the last segment if it is open and the log is intact, or else begin a new one.
    let mut complete = std::mem::take(&mut found.unindexed);
    let goes_on = |scan: &mut Scan| scan.number + 1 == found.next && !scan.is_complete();
    let last = complete.pop_if(|scan| !found.replay.is_damaged() && goes_on(scan));
    let (number, file, end, steps) = match last {
        Some(scan) => {
            let file = files.open(&segment::log_name(scan.number))?;
            (scan.number, file, scan.end, scan.steps)
        }
        None => {
            let file = files.create(&segment::log_name(found.next))?;
            (found.next, file, 0, Vec::new())
        }
    };
    files.sync()?;

    let segment = Segment::new(&found.descriptors, number, Some(file), end);
    found.replay.index.add(Arc::clone(&segment));
    let mut head = Head::new(segment, steps, found);
    for Scan { number, steps, .. } in complete {
        if let Some(segment) = found.replay.index.view.segments.get(&number).cloned() {
            let steps = steps.into();
            head.complete.push(Complete { segment, steps });
        }
    }
    Ok(head)
}

/// Cuts off the torn end of a segment. Data after the position `synced` is written again: after a
/// failed sync, the operating system may return data that is not on the disk.
fn make_durable(file: &dyn LogFile, scan: &Scan, synced: Position) -> io::Result<()> {
    file.truncate(scan.end.into())?;
    let from = match synced.segment {
        number if number == scan.number => synced.offset.min(scan.end),
        number if number < scan.number => 0,
        _ => scan.end,
    };
    let doubtful = files::read(file, from.into(), (scan.end - from) as usize)?;
    file.write_at(&doubtful, from.into())?;
    file.sync()
}
