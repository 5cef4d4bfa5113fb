//! Turns the disk of a stopped node into one of a release before the catalog. The simulator links
//! to this file.

use std::sync::Arc;

use dynamokv::storage::engine::EVERYTHING;
use dynamokv::storage::{Batch, Engine, Family, MemoryEngine, ObjectStore, Result, StoreOptions};

const FORMAT_ENTRY: &[u8] = b"store/format";

/// Takes the catalog off a disk, and leaves it with data format 1 and this record of settings.
///
/// # Errors
/// The failure of the disk.
pub fn without_catalog(disk: &dyn Engine, record: &str) -> Result<()> {
    let mut batch = Batch::new();
    for entry in disk.snapshot().range(&Family::META, EVERYTHING)? {
        let (key, _) = entry?;
        let name = String::from_utf8_lossy(&key);
        if name.contains("catalog") || name.contains("key-index") {
            batch.delete(&Family::META, key);
        }
    }
    ObjectStore::stage_meta(&mut batch, "cluster/settings", record);

    // A new store has format 1, and so the entry for it with its checksum.
    let empty = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let new = ObjectStore::open(empty, StoreOptions::new(1, 1))?;
    if let Some(first_format) = new.engine().get(&Family::META, FORMAT_ENTRY)? {
        batch.put(&Family::META, FORMAT_ENTRY, first_format);
    }

    disk.write(batch)?;
    disk.sync()
}
