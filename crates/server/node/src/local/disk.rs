//! Measures the free space for the data directory.

use std::path::{self, Path};

use crate::NodeConfig;
use crate::local::config::EngineKind;

impl NodeConfig {
    /// Returns the free bytes on the disk of the data directory, which need not exist yet. Returns
    /// `None` if the data is in memory, or if the system does not report them.
    #[doc(hidden)]
    pub fn disk_free_bytes(&self) -> Option<u64> {
        if self.engine == EngineKind::Memory {
            return None;
        }

        let directory = path::absolute(&self.data_dir).ok()?;
        free_bytes(directory.ancestors().find(|directory| directory.exists())?)
    }
}

#[cfg(unix)]
fn free_bytes(directory: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    (disk.f_blocks > 0).then(|| disk.f_bavail.saturating_mul(disk.f_frsize))
}

#[cfg(not(unix))]
fn free_bytes(_: &Path) -> Option<u64> {
    None
}
