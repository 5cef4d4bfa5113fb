//! The file `SYNCED` beside the database, which has the sequence number up to which the log was
//! synced. A damaged log reads like a shorter one, so only this file shows that synced writes are
//! missing.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::engine::mark::{BYTES, FILE, decode, encode};

/// Interval between syncs of the file itself. In between the operating system has its content, so a
/// power loss sets it back by at most this time.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// The file `SYNCED` of an open database.
pub(super) struct Mark {
    noted: Mutex<Noted>,
}

struct Noted {
    file: File,
    sequence: u64,
    synced_at: Instant,
}

/// Content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// There is no file: the database is new, or was written by an older release.
    Nothing,
    /// All writes up to this sequence number were synced.
    Synced(u64),
    /// The file is unreadable, so it is unknown which writes were synced.
    Damaged,
}

impl Found {
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        match File::open(directory.join(FILE)) {
            Ok(file) => Self::read_from(&file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::Nothing),
            Err(error) => Err(error),
        }
    }

    fn read_from(file: &File) -> io::Result<Self> {
        let mut bytes = Vec::with_capacity(BYTES);
        file.take(BYTES as u64 + 1).read_to_end(&mut bytes)?;
        Ok(match bytes.as_slice() {
            // Created, but not written to yet.
            [] => Self::Nothing,
            bytes => decode(bytes).map_or(Self::Damaged, Self::Synced),
        })
    }

    /// Returns whether synced writes are missing in a database whose newest write is `newest`, as
    /// far as is known.
    pub(super) fn is_beyond(self, newest: u64) -> bool {
        match self {
            Self::Nothing => false,
            Self::Synced(sequence) => sequence > newest,
            Self::Damaged => true,
        }
    }
}

impl Mark {
    /// Opens the file for writing. Its content stays until [`note`](Self::note) replaces it.
    pub(super) fn keep(directory: &Path) -> io::Result<Self> {
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(directory.join(FILE))?;
        Ok(Self {
            noted: Mutex::new(Noted {
                file,
                sequence: 0,
                synced_at: Instant::now(),
            }),
        })
    }

    /// Stores that all writes up to this sequence number are on disk.
    pub(super) fn note(&self, sequence: u64) -> io::Result<()> {
        let mut noted = self.noted.lock();
        // Two syncs may end in reverse order.
        if sequence <= noted.sequence {
            return Ok(());
        }
        overwrite(&noted.file, &encode(sequence))?;
        if noted.sequence == 0 || noted.synced_at.elapsed() >= SYNC_EVERY {
            noted.file.sync_data()?;
            noted.synced_at = Instant::now();
        }
        noted.sequence = sequence;
        Ok(())
    }
}

#[cfg(unix)]
fn overwrite(file: &File, bytes: &[u8]) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, bytes, 0)
}

#[cfg(not(unix))]
fn overwrite(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    io::Seek::rewind(&mut file)?;
    io::Write::write_all(&mut file, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_is_found_again_and_each_damaged_byte_of_it_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let found = || Found::read(directory.path()).unwrap();
        assert_eq!(found(), Found::Nothing);
        let mark = Mark::keep(directory.path()).unwrap();
        assert_eq!(found(), Found::Nothing);
        mark.note(1_500).unwrap();
        mark.note(1_499).unwrap();
        assert_eq!(found(), Found::Synced(1_500));
        assert!(found().is_beyond(1_499) && !found().is_beyond(1_500));

        // The old content stays until it is replaced.
        drop(Mark::keep(directory.path()).unwrap());
        assert_eq!(found(), Found::Synced(1_500));
        let path = directory.path().join(FILE);
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(found(), Found::Damaged, "byte {at}");
        }
        std::fs::write(&path, [&whole[..], b"x"].concat()).unwrap();
        assert_eq!(found(), Found::Damaged);
    }
}
