//! Detects whether RocksDB recovers from a full disk. It normally resumes by itself once there is
//! space. If it has not for a long time, the engine must be opened again.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::engine::free_space::FreeSpaceGuard;

/// Longest wait for RocksDB to resume. It checks every five seconds whether there is space, and
/// then needs time to write.
const LONG: Duration = Duration::from_secs(30);

/// Test file, written and deleted to find out whether there is space.
const TRIAL: &str = "room";
const TRIAL_BYTES: usize = 64 << 10;

/// Since when there has been space, while the store waits for RocksDB to resume.
#[derive(Default)]
pub(super) struct Resume(Mutex<Option<Instant>>);

impl Resume {
    /// Returns whether there has been space for so long that RocksDB will not resume by itself.
    /// Call it repeatedly.
    pub(super) fn is_overdue(&self, free_space: &FreeSpaceGuard) -> bool {
        let mut since = self.0.lock();
        if free_space.check_for(0).is_err() {
            *since = None;
            return false;
        }
        if since.get_or_insert_with(Instant::now).elapsed() < LONG {
            return false;
        }
        let is_there = can_be_taken(free_space);
        if !is_there {
            *since = None;
        }
        is_there
    }

    /// Notes that RocksDB writes again.
    pub(super) fn done(&self) {
        *self.0.lock() = None;
    }
}

/// Returns whether this process can write as many bytes as must stay free. A quota does not show in
/// the free space of the disk.
fn can_be_taken(free_space: &FreeSpaceGuard) -> bool {
    let path = free_space.path.join(TRIAL);
    let taken = File::create(&path).and_then(|mut file| {
        (0..free_space.bytes_min)
            .step_by(TRIAL_BYTES)
            .try_for_each(|_| file.write_all(&[0; TRIAL_BYTES]))
    });
    // The next test overwrites the file.
    let _ = std::fs::remove_file(path);
    !taken.is_err_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded
        )
    })
}
