//! Limits the file descriptors that *segments*, the files of the log, hold. The files that were
//! opened first are closed, and a segment opens its file again when it is read.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::files::Files;
use super::segment::Segment;

/// The default limit of open segments.
const OPEN_MAX: usize = 128;

/// The open segments that may be closed, in the order in which they were opened.
pub(super) struct Descriptors {
    pub(super) files: Arc<dyn Files>,
    open: Mutex<VecDeque<Weak<Segment>>>,
    open_max: AtomicUsize,
}

impl Descriptors {
    pub(super) fn new(files: Arc<dyn Files>) -> Arc<Self> {
        Arc::new(Self {
            files,
            open: Mutex::default(),
            open_max: AtomicUsize::new(OPEN_MAX),
        })
    }

    pub(super) fn set_limit(&self, open_max: usize) {
        self.open_max.store(open_max, Ordering::Relaxed);
        self.close_beyond(open_max);
    }

    /// Notes an open segment that may be closed from now on.
    pub(super) fn add(&self, segment: &Arc<Segment>) {
        self.open.lock().push_back(Arc::downgrade(segment));
        self.close_beyond(self.open_max.load(Ordering::Relaxed));
    }

    /// Runs work that opens a file. If the process has no descriptor left, closes the segments and
    /// runs it again.
    pub(super) fn open<R>(&self, work: impl Fn(&dyn Files) -> io::Result<R>) -> io::Result<R> {
        match work(self.files.as_ref()) {
            Err(error) if is_exhausted(&error) => {
                self.close_beyond(0);
                work(self.files.as_ref())
            }
            done => done,
        }
    }

    fn close_beyond(&self, count: usize) {
        let mut open = self.open.lock();
        let excess = open.len().saturating_sub(count);
        let closed: Vec<_> = open.drain(..excess).collect();
        drop(open);
        for segment in closed.iter().filter_map(Weak::upgrade) {
            segment.close();
        }
    }
}

/// Returns whether the process or the system has no descriptor left, which says nothing about the
/// disk.
pub(super) fn is_exhausted(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    cfg!(unix) && matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}
