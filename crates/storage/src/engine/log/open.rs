//! Opens a log: repairs what [`recover`](super::recover) found, and continues after its end.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::disk::Folder;
use super::files::{self, Files};
use super::head::{Complete, Head};
use super::keeper::Keeper;
use super::record::{Position, Step};
use super::recover::Found;
use super::segment::{self, Scan, Segment};
use super::{Core, Counters, LogEngine, LogOptions, NAME, Upkeep, failed};
use crate::engine::free_space::FreeSpaceGuard;
use crate::engine::{Family, draft};
use crate::{Error, Result};

/// Locked by the process that has the folder open.
const LOCK: &str = "LOCK";

impl LogEngine {
    /// Opens the log in the folder `path`, which is created if there is none.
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
        draft::go_on(path)?;
        let lock = lock(path)?;
        let files = Arc::new(Folder::open(path).map_err(|error| failed(path, &error))?);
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

    /// Opens the log in `path` for reading, with all its families. Changes nothing in the folder;
    /// writes fail. No other process should have it open.
    ///
    /// # Errors
    /// [`Error::NoStore`] if there is none, or [`Error::Engine`].
    pub fn open_read_only(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        if !Self::is_in(path) {
            return Err(Error::NoStore { path: path.into() });
        }
        let files = Arc::new(Folder::open(path).map_err(|error| failed(path, &error))?);
        let found = Found::read(files.as_ref(), []).map_err(|error| failed(path, &error))?;
        let Some(last) = found.index.segments.values().last().cloned() else {
            return Err(Error::NoStore { path: path.into() });
        };
        let head = Head::new(last, Vec::new(), found.oldest);
        let core = Core::new(
            path.into(),
            None,
            files,
            found,
            head,
            &LogOptions::default(),
        );
        *core.failure.lock() = Some(Error::Engine {
            engine: NAME,
            reason: format!("{} was opened to read only", path.display()).into(),
        });
        Ok(Self {
            core: Arc::new(core),
            keeper: None,
        })
    }

    /// Returns whether the folder has a log of this engine.
    #[must_use]
    pub fn is_in(path: impl AsRef<Path>) -> bool {
        let names = Folder::open(path.as_ref()).and_then(|folder| folder.list());
        let names = names.unwrap_or_default();
        names.iter().any(|name| {
            segment::number_of_log(name)
                .or(segment::number_of_index(name))
                .is_some()
        })
    }

    fn start(
        path: PathBuf,
        lock: Option<File>,
        files: Arc<dyn Files>,
        families: impl IntoIterator<Item = Family>,
        options: &LogOptions,
    ) -> Result<Self> {
        let families: Vec<Family> = families.into_iter().collect();
        let read = Found::read(files.as_ref(), families.iter().cloned());
        let mut found = read.map_err(|error| failed(&path, &error))?;
        if let Some(foreign) = found.index.tables.keep(&families) {
            return Err(Error::ForeignFamily {
                path: path.as_path().into(),
                family: foreign.as_str().into(),
            });
        }
        let head = put_in_order(files.as_ref(), &mut found);
        let head = head.map_err(|error| failed(&path, &error))?;
        let is_damaged = found.is_damaged;
        let core = Arc::new(Core::new(path, lock, files, found, head, options));
        if is_damaged {
            // Once the loss is durable, the damaged segments get an index file of their readable
            // records.
            core.note_loss()?;
            core.write_indexes()?;
        }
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
        lock: Option<File>,
        files: Arc<dyn Files>,
        found: Found,
        head: Head,
        options: &LogOptions,
    ) -> Self {
        let disk = Arc::clone(&files);
        Self {
            free_space: FreeSpaceGuard::new(NAME, &path, options.room_bytes_min, move || {
                disk.free_bytes()
            }),
            path,
            files,
            options: options.clone(),
            _lock: lock,
            index: RwLock::new(found.index),
            head: Mutex::new(head),
            turn: Mutex::default(),
            upkeep: Mutex::default(),
            failure: Mutex::default(),
            has_lost: found.is_damaged || found.was_damaged,
            counters: Counters::default(),
        }
    }

    /// Records durably that synced writes are missing. Later openings report it too, until there is
    /// a new write.
    pub(super) fn note_loss(&self) -> Result<()> {
        self.head.lock().note(Step::Loss);
        self.sync()
    }
}

fn lock(path: &Path) -> Result<File> {
    let not_writable = |error: io::Error| Error::NotWritable {
        path: path.into(),
        reason: error.to_string().into(),
    };
    super::disk::create_folder(path).map_err(not_writable)?;
    let lock = File::create(path.join(LOCK)).map_err(not_writable)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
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
    for scan in &found.unindexed {
        if let Some(segment) = found.index.segments.get(&scan.number) {
            make_durable(segment, scan, found.synced)?;
        } else {
            let file = files.create(&segment::log_name(scan.number))?;
            found.index.add(Segment::new(scan.number, file, 0));
        }
    }
    for name in &found.useless {
        files.remove(name)?;
    }
    let mut complete = std::mem::take(&mut found.unindexed);
    let goes_on = |scan: &mut Scan| scan.number + 1 == found.next && !scan.is_complete();
    let (number, steps) = match complete.pop_if(|scan| !found.is_damaged && goes_on(scan)) {
        Some(scan) => (scan.number, scan.steps),
        None => {
            let file = files.create(&segment::log_name(found.next))?;
            found.index.add(Segment::new(found.next, file, 0));
            (found.next, Vec::new())
        }
    };
    files.sync()?;
    let segments = &found.index.segments;
    let segment = segments.get(&number).ok_or(io::ErrorKind::NotFound)?;
    let mut head = Head::new(Arc::clone(segment), steps, found.oldest);
    for Scan { number, steps, .. } in complete {
        if let Some(segment) = segments.get(&number).cloned() {
            head.complete.push(Complete { segment, steps });
        }
    }
    Ok(head)
}

/// Cuts off the torn end of a segment. Data after the last mark is written again: after a failed
/// sync, the operating system may return data that is not on the disk.
fn make_durable(segment: &Segment, scan: &Scan, synced: Position) -> io::Result<()> {
    let file = segment.file.as_ref();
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
