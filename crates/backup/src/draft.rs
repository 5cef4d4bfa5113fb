//! A backup that is being written.

use std::time::{Duration, UNIX_EPOCH};

use crate::manifest::{self, MANIFEST, PLAN};
use crate::write::Progress;
use crate::{Backup, Manifest, Place, Result, SHARDS, Shard, ShardWriter};

/// A backup without its manifest. Dropping it leaves files from which it can be continued.
#[derive(Debug)]
pub struct Draft {
    pub(crate) place: Place,
    pub(crate) manifest: Manifest,
    pub(crate) base: Option<Backup>,
    pub(crate) run: String,
    /// Of each shard, when the draft was opened.
    pub(crate) progress: Vec<Progress>,
}

impl Draft {
    /// Names the backup, and writes its plan into a new folder of `parent`.
    pub(crate) async fn begin(
        parent: &Place,
        mut manifest: Manifest,
        base: Option<Backup>,
        random: u32,
    ) -> Result<Self> {
        let time = UNIX_EPOCH + Duration::from_millis(manifest.began_ms);
        let time = humantime::format_rfc3339_seconds(time).to_string();
        manifest.name = format!("{}-{:06x}", time.replace(['-', ':'], ""), random >> 8);
        manifest.base = base.as_ref().map(|base| base.manifest.as_base());
        let place = parent.child(&manifest.name);
        manifest::save(&place, PLAN, &manifest).await?;
        let progress = vec![Progress::default(); SHARDS as usize];
        Ok(Self::new(place, (manifest, progress), base, random))
    }

    pub(crate) fn new(
        place: Place,
        (manifest, progress): (Manifest, Vec<Progress>),
        base: Option<Backup>,
        random: u32,
    ) -> Self {
        Self {
            place,
            manifest,
            base,
            run: format!("{random:08x}"),
            progress,
        }
    }

    /// What will be its manifest, without the shards.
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

    /// Writes the manifest, unless another command has done so. Returns the one that holds.
    ///
    /// # Errors
    /// A file cannot be written, or files were deleted meanwhile.
    pub async fn finish(self, shards: [Shard; SHARDS as usize], now_ms: u64) -> Result<Manifest> {
        let mut manifest = self.manifest;
        manifest.shards = shards.into();
        manifest.ended_ms = now_ms;
        let backup = Backup {
            place: self.place,
            manifest: manifest.into(),
            base: None,
        };
        for part in self.base.iter().chain([&backup]) {
            part.check_files().await?;
        }
        let other = manifest::load(&backup.place, MANIFEST).await?;
        if other.is_none() {
            manifest::save(&backup.place, MANIFEST, backup.manifest()).await?;
        }
        let drafted = (0..SHARDS)
            .map(Progress::file_name)
            .chain([PLAN.to_owned()]);
        backup.place.delete(drafted.collect()).await?;
        Ok(other.unwrap_or_else(|| backup.manifest().clone()))
    }
}
