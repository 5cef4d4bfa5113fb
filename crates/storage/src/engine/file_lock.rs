//! A lock that keeps other processes out of a directory.

use std::fs::{File, TryLockError};

/// An exclusive lock on a file or directory, until this is dropped.
#[derive(Debug)]
pub(super) struct FileLock(File);

impl FileLock {
    pub(super) fn try_new(file: File) -> Result<Self, TryLockError> {
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is being started shares the descriptor.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_keeps_no_lock() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = || FileLock::try_new(file.reopen().unwrap());

        let first = lock().unwrap();
        let _inherited = first.0.try_clone().unwrap();
        assert!(matches!(lock(), Err(TryLockError::WouldBlock)));

        drop(first);
        assert!(lock().is_ok());
    }
}
