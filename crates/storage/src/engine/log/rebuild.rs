//! Handles damage in the log: records what an opening found to be lost, and deletes damaged entries
//! on request.
//!
//! A lost value has a known key. A *hole* is a damaged part of the log whose keys are unknown. Both
//! are recorded as *steps*, the entries of a record in the log.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::read::LogSnapshot;
use super::step::{Content, Extent, Step};
use super::{Core, Files, LogEngine, LogOptions, Upkeep};
use crate::engine::{EVERYTHING, Engine, Family, Loss};
use crate::{Error, Result};

impl Core {
    /// Records durably what the opening found to be lost: these values, and unknown keys if the log
    /// `has_holes`. Later openings report it too, until there is a new write.
    ///
    /// Each key of `values` has the place of its lost value in the log, and that of the last
    /// readable one before it, if there is one.
    ///
    /// No store opens with a damaged entry of [`Family::META`]. So that one goes back to its older
    /// value, which counts as a loss of unknown keys.
    pub(super) fn record_losses(
        &mut self,
        values: &BTreeMap<(Family, Bytes), (Extent, Option<Extent>)>,
        mut has_holes: bool,
    ) -> Result<()> {
        self.has_lost = true;

        // A lost meta entry goes back to its older value, if that is readable.
        let snapshot = LogSnapshot::of(self);
        let older = values.iter().map(|((family, key), (_, older))| {
            let older = older.filter(|_| *family == Family::META)?;
            snapshot.read(family, key, older).ok()
        });
        let older: Vec<Option<Bytes>> = older.collect();
        drop(snapshot);

        // Make a step for each lost value. A lost meta entry also counts as a hole.
        let mut steps = Vec::new();
        for (((family, key), (extent, _)), older) in values.iter().zip(&older) {
            let is_meta = *family == Family::META;
            let segment = extent.at.segment;
            let family = family.as_str();
            if is_meta
                && let Some(damaged) = self.index.get_mut().damaged.get(&(segment, extent.nth))
            {
                let Loss { file, reason, .. } = &damaged.loss;
                self.holes.push(Loss::new(file, reason, None));
                has_holes = true;
            }
            let put = |value| Step::Put { family, key, value };
            steps.push(match older {
                Some(older) => put(Content::Bytes(older)),
                None if is_meta => Step::Delete { family, key },
                None => put(Content::LostIn(segment)),
            });
        }
        self.holes.dedup_by(|one, other| one.file == other.file);
        steps.extend(has_holes.then_some(Step::Loss));

        // Write the steps, and make them durable.
        let mut head = self.head.lock();
        self.append(&mut head, steps.into_iter());
        let has_format_8 = head.has_format_8;
        drop(head);
        if has_format_8 {
            // This format of the files has *manifests*, which list the overwritten and deleted puts
            // by their numbers. The numbers after a hole have changed, so a new manifest is needed.
            // `retire`, which deletes empty segments, writes one.
            self.retire(&self.stats(u64::MAX))?;
        }
        self.sync()?;

        // The damaged segments get an index file of their readable records.
        self.write_indexes()?;
        self.sync_directory()
    }
}

impl LogEngine {
    /// Deletes the entries of the log in `path` that cannot be read. No process may have the log
    /// open. Afterwards the log reports that
    /// [synced writes are missing](Engine::lost_synced_writes), so that the store can fetch them
    /// from other replicas. An older version of a lost entry never appears again. O(data).
    ///
    /// # Errors
    /// [`Error::Corrupted`] if entries of [`Family::META`] are damaged, which have no other copy:
    /// empty the directory, or restore it from a snapshot. Otherwise the errors of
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
        let mut damaged = Vec::new();
        let snapshot = LogSnapshot::of(&self.core);
        for family in self.families() {
            for (key, value) in snapshot.view.tables.table(&family)?.range(EVERYTHING) {
                match snapshot.read(&family, &key, *value) {
                    Ok(_) => {}
                    Err(Error::Corrupted { .. }) if family != Family::META => {
                        tracing::error!(%family, key = %key.escape_ascii(), "damaged entry deleted");
                        damaged.push((family.clone(), key));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if damaged.is_empty() {
            return Ok(());
        }
        let deletions = damaged.iter().map(|(family, key)| Step::Delete {
            family: family.as_str(),
            key,
        });
        let core = &self.core;
        core.append(&mut core.head.lock(), deletions.chain([Step::Loss]));
        core.sync()
    }
}

/// Returns the options without the background thread.
fn without_thread(options: &LogOptions) -> LogOptions {
    LogOptions {
        upkeep: Upkeep::Manual,
        ..options.clone()
    }
}
