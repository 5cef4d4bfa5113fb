//! Finds this node's records of some keyspaces and a prefix, among all others. Listings of keys and
//! backups both fill their pages with it.
//!
//! A search begins as a *walk* over the records, which decodes only those of matching keys. That is
//! the cheapest way while many records match. Once most do not, it goes on in the store's key index,
//! and reads the record of each key that it finds there. A partition with many pages of matches is
//! walked all the same, since each of these pages would have to sort all of them.

use std::ops::ControlFlow;

use dynamokv_coordinator::ReplicaError;
use dynamokv_ring::{PartitionId, Placement};
use dynamokv_storage::{KeyIndexSnapshot, ObjectKey};

use crate::requests::data_path::DataPath;

/// The number of records that a walk skips in the time that it takes to decode one, or to find one
/// by the index.
pub(super) const SKIPS_PER_DECODE: usize = 4;
/// A record of so many bytes costs a walk as much as two small ones.
const SKIP_BYTES: usize = 1 << 10;
/// A walk passes so many records before it judges how many match.
const SKIPS_ON_TRIAL: usize = 16;

/// A partition with more matches in the index is walked.
pub(super) const MATCHES_MAX: usize = 8_192;

/// The two ways in which a page is filled.
pub(super) trait Search {
    /// Walks the records after a key. With `may_seek`, it stops once they are sparse.
    fn walk(
        &mut self,
        partitions: &[PartitionId],
        after: Option<&ObjectKey>,
        may_seek: bool,
    ) -> Result<Option<Stop>, ReplicaError>;

    /// Reads the records after a key that the index names in a partition, and breaks if the page is
    /// full. Returns `None`, and has read nothing, if the partition must be walked.
    fn seek(
        &mut self,
        index: &KeyIndexSnapshot<'_>,
        partition: PartitionId,
        after: &ObjectKey,
    ) -> Result<Option<ControlFlow<()>>, ReplicaError>;
}

/// Why a walk has ended before its last record.
pub(super) enum Stop {
    Full,
    /// Few records match. The index takes over after this key.
    Sparse(ObjectKey),
}

/// Counts the records that a search has met and not taken. Large ones count several times.
#[derive(Clone, Copy, Default)]
pub(super) struct Skips(pub(super) usize);

impl Skips {
    pub(super) fn add(&mut self, bytes: usize) {
        self.0 += 1 + bytes / SKIP_BYTES;
    }

    /// Returns whether the index would have found so many records for less.
    pub(super) fn outweigh(self, taken: usize) -> bool {
        self.0 > SKIPS_ON_TRIAL + SKIPS_PER_DECODE * taken
    }
}

/// Searches ascending partitions after a key, until the page is full.
///
/// # Errors
/// The failure of the store.
pub(super) fn run(
    search: &mut impl Search,
    core: &DataPath,
    ring: &dyn Placement,
    partitions: &[PartitionId],
    after: Option<&ObjectKey>,
) -> Result<(), ReplicaError> {
    let has_index = || core.store.has_key_index(ring.partitions());
    let Some(Stop::Sparse(reached)) = search.walk(partitions, after, has_index())? else {
        return Ok(());
    };

    let reached_partition = ring.partition_of(reached.token());
    let rest = &partitions[partitions.partition_point(|id| *id < reached_partition)..];
    // The index may have become unusable since the walk began.
    let Some(index) = core.store.key_index(ring.partitions()) else {
        return search.walk(rest, Some(&reached), false).map(drop);
    };

    for &id in rest {
        let is_full = match search.seek(&index, id, &reached)? {
            Some(flow) => flow.is_break(),
            None => {
                // The seek may have found the index damaged.
                if !has_index() {
                    core.keyspaces.index_now.notify_one();
                }
                search.walk(&[id], Some(&reached), false)?.is_some()
            }
        };
        if is_full {
            break;
        }
    }
    Ok(())
}
