//! Saves in the store how far the transfer of each partition has come, so that a restart resumes
//! there.
//!
//! Each partition has one metadata entry: the name of the membership change, a newline, and the
//! encoded `Positions`. The name keeps a later change from using the progress of an earlier one.

use std::fmt::Display;

use dynamokv_ring::PartitionId;
use dynamokv_storage::{Batch, Error, ObjectStore};

use crate::Positions;

/// Returns how far the transfer of a partition has come, if it belongs to this change. Unreadable
/// progress counts as none, and the transfer starts from the beginning.
pub fn load(store: &ObjectStore, change: impl Display, partition: PartitionId) -> Positions {
    let kept = store.meta_get(&entry(partition)).unwrap_or_else(|error| {
        tracing::warn!(%partition, %error, "progress of the transfer not loaded");
        None
    });

    let prefix = format!("{change}\n");
    let of_change = kept.filter(|bytes| bytes.starts_with(prefix.as_bytes()));
    let positions = of_change.and_then(|bytes| Positions::decode(&bytes.slice(prefix.len()..)));
    positions.unwrap_or_default()
}

/// Saves how far the transfers of some partitions have come. Not synced: after a loss the last
/// pages are fetched again.
pub(super) fn save(
    store: &ObjectStore,
    change: impl Display,
    reached: impl IntoIterator<Item = (PartitionId, Positions)>,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    for (partition, positions) in reached {
        let value = [format!("{change}\n").as_bytes(), &positions.encode()].concat();
        ObjectStore::stage_meta(&mut batch, &entry(partition), value);
    }

    store.write(batch)?;
    Ok(())
}

/// Deletes the progress of transfers after their change has finished.
pub fn delete(
    store: &ObjectStore,
    partitions: impl IntoIterator<Item = PartitionId>,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    for partition in partitions {
        ObjectStore::stage_meta_removal(&mut batch, &entry(partition));
    }

    store.write(batch)?;
    Ok(())
}

fn entry(partition: PartitionId) -> String {
    format!("transfer/{}", partition.0)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dynamokv_ring::NodeId;
    use dynamokv_storage::{Family, MemoryEngine, StoreOptions};

    use super::*;
    use crate::Position;

    #[test]
    fn transfer_progress_belongs_to_one_change_and_partition() {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        let store = ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap();
        let one = PartitionId(1);
        let other = PartitionId(2);
        let positions = Positions([(NodeId(3), Position::Complete)].into());
        let none = Positions::default();

        save(&store, "7/01", [(one, positions.clone())]).unwrap();
        assert_eq!(load(&store, "7/01", one), positions);
        assert_eq!(load(&store, "7/0", one), none, "another change");
        assert_eq!(load(&store, "7/01", other), none, "another partition");

        // The positions that follow have their golden bytes in `dynamokv_handoff`.
        let stored = store.meta_get("transfer/1").unwrap().unwrap();
        assert_eq!(stored, [&b"7/01\n"[..], &positions.encode()].concat());

        delete(&store, [one, other]).unwrap();
        assert_eq!(load(&store, "7/01", one), none);
    }
}
