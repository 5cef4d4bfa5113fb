//! Reads a complete backup. A differential one is merged with its *base*, the full backup from
//! which it differs.
//!
//! A *salvage* is a read that skips damaged files instead of failing.
//!
//! A *shard* is one of 16 equal parts of the ring, and has files of its own.

use std::cmp::Ordering;
use std::sync::Arc;

use dynamokv_proto::pb::Record;

use crate::file::{self, Files, Kind};
use crate::{Error, Location, Manifest, Result, SHARDS};

/// A backup that has its manifest, and its base if it needs one. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Backup {
    pub(crate) location: Location,
    pub(crate) manifest: Arc<Manifest>,
    pub(crate) base: Option<Box<Backup>>,
}

impl Backup {
    /// Returns its manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the records of a shard, as they were in the cluster.
    pub fn records(&self, shard: u32) -> Records {
        Records {
            own: self.files(shard, Kind::Data),
            base: self.base.as_ref().map(|base| base.files(shard, Kind::Data)),
        }
    }

    /// Reads and checks every file, also those of the base. `passed` gets the share that is done.
    ///
    /// # Errors
    /// [`Error::Damaged`] names the first file that is not as it was written.
    pub async fn verify(&self, passed: impl FnMut(f64)) -> Result<()> {
        self.read_files(Kind::ALL, passed).await
    }

    /// As [`verify`](Self::verify), for some kinds of files.
    pub(crate) async fn read_files(
        &self,
        kinds: &[Kind],
        mut passed: impl FnMut(f64),
    ) -> Result<()> {
        let files = self.with_base().flat_map(|backup| {
            let names = (0..SHARDS).flat_map(|shard| backup.names(kinds, shard));
            names.map(move |name| (backup, name))
        });
        let files: Vec<_> = files.collect();
        for (done, (backup, name)) in (1..).zip(&files) {
            file::load(&backup.location, &backup.manifest.name, name).await?;
            passed(f64::from(done) / files.len() as f64);
        }
        Ok(())
    }

    /// Checks that its files and those of the base exist and have their size, without reading them.
    ///
    /// # Errors
    /// [`Error::Damaged`] names what is missing or cut.
    pub async fn check_files(&self) -> Result<()> {
        for backup in self.with_base() {
            let location = &backup.location;
            let manifest = &backup.manifest;
            let present = location.list().await?.files;
            for (number, shard) in (0..).zip(&manifest.shards) {
                let size = |name: String| {
                    let size = present.get(&name);
                    size.ok_or_else(|| location.damaged(&name, "is missing"))
                };
                let bytes: u64 = backup
                    .names(Kind::counted(manifest), number)
                    .map(size)
                    .sum::<Result<_>>()?;
                if bytes != shard.stored_bytes {
                    let reason = format!("have {bytes} bytes, not {}", shard.stored_bytes);
                    return Err(location.damaged(&format!("{number:02}-*.zst"), reason));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn files(&self, shard: u32, kind: Kind) -> Files {
        Files::new(&self.location, &self.manifest, shard, kind)
    }

    fn with_base(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.base.as_deref())
    }

    fn names(&self, kinds: &[Kind], shard: u32) -> impl Iterator<Item = String> {
        kinds
            .iter()
            .flat_map(move |kind| kind.names(&self.manifest, shard))
    }
}

/// What a backup has of a key.
pub(crate) enum Entry {
    Whole(Record),
    /// The record is in a damaged file, or may be. Only the key is right.
    Lost(Record),
}

/// The records of a shard. It holds one file of the backup in memory, and one of the base.
#[derive(Debug)]
pub struct Records {
    own: Files,
    base: Option<Files>,
}

impl Records {
    /// Returns the next record; `None` at the end.
    ///
    /// # Errors
    /// A file cannot be read, or is damaged.
    pub async fn next(&mut self) -> Result<Option<Record>> {
        // Only a salvage has lost entries.
        let entry = self.next_entry().await?;
        Ok(entry.map(|(Entry::Whole(record) | Entry::Lost(record))| record))
    }

    /// Makes this read a salvage, which continues beyond files that cannot be read.
    pub(crate) fn salvage(&mut self) {
        for files in self.base.iter_mut().chain([&mut self.own]) {
            files.salvages = true;
        }
    }

    /// Returns why files were skipped whose keys are not known.
    pub(crate) fn into_gaps(self) -> impl Iterator<Item = Error> {
        self.base
            .into_iter()
            .chain([self.own])
            .flat_map(|files| files.gaps)
    }

    /// Returns the next entry of the merge of the backup and its base.
    pub(crate) async fn next_entry(&mut self) -> Result<Option<Entry>> {
        let entry = |record, is_lost| {
            if is_lost {
                Entry::Lost(record)
            } else {
                Entry::Whole(record)
            }
        };

        loop {
            // Both are sorted by position. For equal keys, the differential backup wins.
            if let Some(base) = &mut self.base {
                let order = match (base.peek().await?, self.own.peek().await?) {
                    (Some(old), Some(new)) => old.cmp(new),
                    (None, Some(_)) => Ordering::Greater,
                    (_, None) => Ordering::Less,
                };

                // A skipped file may have replaced or deleted the record of the base.
                let is_lost = base.lacks_values || self.own.follows_gap;
                match order {
                    Ordering::Less => {
                        return Ok(base.next().await?.map(|record| entry(record, is_lost)));
                    }
                    Ordering::Equal => drop(base.next().await?),
                    Ordering::Greater => {}
                }
            }

            let Some(record) = self.own.next().await? else {
                return Ok(None);
            };
            // An empty record says that the key was gone when the differential backup was made.
            let has_vanished = record.state.is_empty() && record.values.is_empty();
            if !has_vanished {
                return Ok(Some(entry(record, self.own.lacks_values)));
            }
        }
    }
}
