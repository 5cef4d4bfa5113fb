//! Deletes entries that are damaged.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::{Files, LogEngine, LogOptions, Upkeep};
use crate::engine::{Batch, EVERYTHING, Engine, Family};
use crate::{Error, Result};

impl LogEngine {
    /// Deletes the entries of the log in `path` that cannot be read. No process may have the log
    /// open. Afterwards the log reports that
    /// [synced writes are missing](Engine::lost_synced_writes), so that the store can fetch them
    /// from other replicas. An older version of a lost entry never appears again. O(data).
    ///
    /// # Errors
    /// [`Error::Corrupted`] if entries of [`Family::META`] are damaged, which have no other copy:
    /// empty the folder, or restore it from a snapshot. Otherwise the errors of
    /// [`open`](Self::open) and of a write.
    pub fn rebuild(
        path: impl AsRef<Path>,
        families: impl IntoIterator<Item = Family>,
        options: &LogOptions,
    ) -> Result<()> {
        Self::open(path, families, &without_thread(options))?.delete_damaged()
    }

    /// As [`rebuild`](Self::rebuild), for a log in `files`.
    ///
    /// # Errors
    /// Those of [`rebuild`](Self::rebuild).
    pub fn rebuild_on(
        files: Arc<dyn Files>,
        families: impl IntoIterator<Item = Family>,
        options: &LogOptions,
    ) -> Result<()> {
        Self::open_on(files, families, &without_thread(options))?.delete_damaged()
    }

    fn delete_damaged(&self) -> Result<()> {
        let mut lost = Batch::new();
        for family in self.families() {
            for key in self.damaged_keys(&family)? {
                tracing::error!(%family, key = %key.escape_ascii(), "damaged entry deleted");
                lost.delete(&family, key);
            }
        }
        if lost.is_empty() && !self.lost_synced_writes() {
            return Ok(());
        }
        self.write(lost)?;
        self.core.note_loss()
    }

    fn damaged_keys(&self, family: &Family) -> Result<Vec<Bytes>> {
        let index = self.core.index.read().clone();
        let mut damaged = Vec::new();
        for (key, value) in index.tables.table(family)?.range(EVERYTHING) {
            match self.core.read(index.segment(*value)?, *value) {
                Ok(_) => {}
                Err(Error::Corrupted { .. }) if *family != Family::META => {
                    damaged.push(key);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(damaged)
    }
}

/// Returns the options without the background thread.
fn without_thread(options: &LogOptions) -> LogOptions {
    LogOptions {
        upkeep: Upkeep::Manual,
        ..options.clone()
    }
}
