//! Writes the entries of a snapshot into a store of any engine.

use std::mem;
use std::path::Path;

use dynamokv_storage::engine::EVERYTHING;
use dynamokv_storage::{Batch, Error as StorageError, Family, open_directory_read_only};

use super::{NO_NODE, refused};
use crate::local::engine;
use crate::{EngineKind, Error, NodeConfig};

/// A batch is written once it has this size, or [`BATCH_ENTRIES`].
const BATCH_BYTES: usize = 1 << 20;
const BATCH_ENTRIES: usize = 4_096;

/// Creates a synced store of the engine `kind` in `to`. O(data).
///
/// A damaged snapshot is refused, since the new engine would not know that entries are missing.
pub(super) fn convert(snapshot: &Path, to: &Path, kind: EngineKind) -> Result<(), Error> {
    let source = open_directory_read_only(snapshot)?;
    let mut families = source.families();
    families.retain(|family| Family::CLUSTER.contains(family));
    if !families.contains(&Family::META) {
        return Err(refused(snapshot, NO_NODE));
    }
    if source.lost_synced_writes() {
        return Err(damaged(snapshot, "synced writes are missing"));
    }

    let target = engine::open(&NodeConfig {
        data_dir: to.to_owned(),
        engine: kind,
        ..NodeConfig::default()
    })?;

    let entries = source.snapshot();
    let mut batch = Batch::new();
    let mut bytes = 0;
    for family in &families {
        for entry in entries.range(family, EVERYTHING)? {
            let (key, value) = entry.map_err(|error| match error {
                StorageError::Corrupted { .. } => damaged(snapshot, &error.to_string()),
                other => other.into(),
            })?;
            bytes += key.len() + value.len();
            batch.put(family, key, value);
            if bytes >= BATCH_BYTES || batch.len() >= BATCH_ENTRIES {
                target.write(mem::take(&mut batch))?;
                bytes = 0;
            }
        }
    }

    target.write(batch)?;
    Ok(target.sync()?)
}

fn damaged(snapshot: &Path, reason: &str) -> Error {
    let remedy = "run `dynamokv verify`, and take another snapshot or keep its engine";
    refused(snapshot, format!("it is damaged ({reason}): {remedy}"))
}
