//! A backup that is being written: it has a plan and progress files, but no manifest yet.
//!
//! The *plan* is the manifest without any data. A *shard* is one of 16 equal parts of the ring, and
//! has its own progress file. The *base* of a differential backup is the full backup from which it
//! differs. `create` drives these steps.

use crate::manifest::{self, MANIFEST, PLAN, PRUNED};
use crate::write::Progress;
use crate::{Backup, Error, Location, Manifest, Result, SHARDS, Shard, ShardWriter};

/// A backup without its manifest. Dropping it leaves files from which it can be continued.
#[derive(Debug)]
pub struct Draft {
    pub(crate) location: Location,
    pub(crate) manifest: Manifest,
    pub(crate) base: Option<Backup>,
    /// A random part of the file names, so that two commands that continue one backup do not
    /// overwrite each other's records.
    pub(crate) run: String,
    /// The progress of each shard when the draft was opened.
    pub(crate) progress: Vec<Progress>,
}

impl Draft {
    /// Writes the plan of a backup into a new directory of `parent`.
    pub(crate) async fn begin(
        parent: &Location,
        mut manifest: Manifest,
        base: Option<Backup>,
        random: u32,
    ) -> Result<Self> {
        manifest.base = base.as_ref().map(|base| base.manifest.as_base());
        let location = parent.child(&manifest.name);
        manifest::save(&location, PLAN, manifest.format(), &manifest).await?;
        let progress = vec![Progress::default(); SHARDS as usize];
        Ok(Self::new(location, (manifest, progress), base, random))
    }

    pub(crate) fn new(
        location: Location,
        (manifest, progress): (Manifest, Vec<Progress>),
        base: Option<Backup>,
        random: u32,
    ) -> Self {
        Self {
            location,
            manifest,
            base,
            run: format!("{random:08x}"),
            progress,
        }
    }

    /// Returns what will be its manifest, without the shards.
    pub fn plan(&self) -> &Manifest {
        &self.manifest
    }

    /// Opens a shard where it was left. Call it once for each.
    ///
    /// # Errors
    /// A file of the base cannot be read.
    ///
    /// # Panics
    /// If `number` is not below [`SHARDS`].
    pub async fn shard(&self, number: u32, now_ms: u64) -> Result<ShardWriter<'_>> {
        ShardWriter::open(self, number, now_ms).await
    }

    /// Writes the manifest, unless another command has done so. Returns the one that is stored.
    ///
    /// # Errors
    /// A file cannot be written, or files were deleted meanwhile.
    pub async fn finish(self, shards: [Shard; SHARDS as usize], now_ms: u64) -> Result<Manifest> {
        let backup = self
            .write_manifest(shards.into(), now_ms, async |_| Ok(()))
            .await?;
        // The backup is complete even in a location that allows no deletes.
        let _ = Self::tidy(&backup.location).await;
        Ok(backup.manifest().clone())
    }

    /// Checks the files, writes the manifest, and returns the backup without its base. If `verify`
    /// finds damage, the backup is marked for deletion by the next prune instead.
    pub(crate) async fn write_manifest(
        self,
        shards: Vec<Shard>,
        now_ms: u64,
        verify: impl AsyncFnOnce(&Backup) -> Result<()>,
    ) -> Result<Backup> {
        let mut manifest = self.manifest;
        manifest.shards = shards;
        manifest.ended_ms = now_ms;
        let mut backup = Backup {
            location: self.location,
            manifest: manifest.into(),
            base: None,
        };

        let verified = verify(&backup).await;
        if let Err(Error::Damaged { .. }) = verified {
            backup.location.put(PRUNED, Default::default()).await?;
        }
        verified?;

        // A prune may have deleted files of this backup or its base meanwhile.
        for part in self.base.iter().chain([&backup]) {
            part.check_files().await?;
        }

        // Two commands can resume the same backup. A manifest that exists already is kept.
        if let Some(other) = manifest::load::<Manifest>(&backup.location, MANIFEST).await? {
            backup.manifest = other.into();
        } else {
            let own = backup.manifest();
            manifest::save_copy(&backup.location, own).await?;
            manifest::save(&backup.location, MANIFEST, own.format(), own).await?;
        }
        Ok(backup)
    }

    /// Deletes the plan and the progress of a backup that has its manifest.
    pub(crate) async fn tidy(location: &Location) -> Result<()> {
        let progress = (0..SHARDS).map(Progress::file_name);
        location
            .delete(progress.chain([PLAN.to_owned()]).collect())
            .await
    }
}
