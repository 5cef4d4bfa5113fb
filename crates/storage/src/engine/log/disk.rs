//! The log engine's traits for files, implemented on the real file system.
//!
//! A read first tries the page cache. One that must wait for the disk runs in `waiting::run`, which
//! tells the program that the thread blocks.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::Poll;

use super::files::{Files, LogFile};
use crate::engine::free_space;
use crate::waiting::{self, Forecast};

pub(super) use crate::engine::directory::{create_directory, sync_directory};

/// A directory of the operating system.
pub(super) struct Directory {
    path: PathBuf,
    /// Stays open, so that a sync needs no free descriptor.
    handle: fs::File,
    reads: Arc<Reads>,
}

impl Directory {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.into(),
            handle: fs::File::open(path)?,
            reads: Arc::default(),
        })
    }

    fn file(&self, file: fs::File) -> Arc<dyn LogFile> {
        Arc::new(DiskFile(file, Arc::clone(&self.reads)))
    }
}

impl Files for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name()));
        let names = names.filter_map(|name| name.map(|name| name.into_string().ok()).transpose());
        names.collect()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let mut options = fs::OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(true);
        Ok(self.file(file.open(self.path.join(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let mut options = fs::OpenOptions::new();
        let file = options.read(true).write(true).open(self.path.join(name));
        // A directory without write permission can still be opened for reading.
        let file = match file {
            Err(error) if is_read_only(&error) => fs::File::open(self.path.join(name)),
            file => file,
        };
        Ok(self.file(file?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.sync_all()
    }

    fn free_bytes(&self) -> Option<u64> {
        free_space::free_bytes(&self.path)
    }

    fn link(&self, name: &str, to: &Path) -> io::Result<()> {
        let from = self.path.join(name);
        let to = to.join(name);
        if fs::hard_link(&from, &to).is_ok() {
            return Ok(());
        }
        // A hard link fails across file systems, for example.
        fs::copy(from, &to)?;
        fs::File::open(to)?.sync_all()
    }
}

fn is_read_only(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
    )
}

/// Tells the reads of a file system that wait for the disk from those that the page cache answers.
#[derive(Default)]
struct Reads {
    /// The kernel or the file system cannot read without waiting.
    #[cfg(target_os = "linux")]
    lacks_nowait: std::sync::atomic::AtomicBool,
    /// Guesses from earlier reads whether the next one will wait, where the system cannot tell.
    forecast: Forecast,
}

/// An open file, and what is known about the reads of its file system.
struct DiskFile(fs::File, Arc<Reads>);

impl DiskFile {
    /// Reads from the page cache, unless that lacks the bytes. Returns `None` if the system cannot
    /// tell.
    #[cfg(target_os = "linux")]
    fn read_cached(&self, bytes: &mut [u8], offset: u64) -> Option<Poll<usize>> {
        use std::sync::atomic::Ordering::Relaxed;

        use rustix::io::{Errno, ReadWriteFlags, preadv2};

        if self.1.lacks_nowait.load(Relaxed) {
            return None;
        }
        let buffers = &mut [io::IoSliceMut::new(bytes)];
        match preadv2(&self.0, buffers, offset, ReadWriteFlags::NOWAIT) {
            Ok(read @ 1..) => Some(Poll::Ready(read)),
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => {
                self.1.lacks_nowait.store(true, Relaxed);
                None
            }
            // Linux 5.9 and 5.10 return 0 also before the end of the file.
            Ok(0) | Err(_) => Some(Poll::Pending),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn read_cached(&self, _: &mut [u8], _: u64) -> Option<Poll<usize>> {
        None
    }

    #[cfg(unix)]
    fn read(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        std::os::unix::fs::FileExt::read_at(&self.0, bytes, offset)
    }

    #[cfg(windows)]
    fn read(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        std::os::windows::fs::FileExt::seek_read(&self.0, bytes, offset)
    }
}

impl LogFile for DiskFile {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        match self.read_cached(bytes, offset) {
            Some(Poll::Ready(read)) => Ok(read),
            Some(Poll::Pending) => waiting::run(|| self.read(bytes, offset)),
            None => self.1.forecast.run(|| self.read(bytes, offset)),
        }
    }

    fn try_read_at(&self, bytes: &mut [u8], offset: u64) -> Option<usize> {
        match self.read_cached(bytes, offset)? {
            Poll::Ready(read) => Some(read),
            Poll::Pending => None,
        }
    }

    #[cfg(unix)]
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        std::os::unix::fs::FileExt::write_all_at(&self.0, bytes, offset)
    }

    #[cfg(windows)]
    fn write_at(&self, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = std::os::windows::fs::FileExt::seek_write(&self.0, bytes, offset)?;
            bytes = &bytes[written..];
            offset += written as u64;
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }
}
