//! Priorities of writes on a nearly full disk. A *claim* says how much of the reserved space a
//! batch may use.

/// How much of a nearly full disk a [`Batch`](super::Batch) may take. The least claim comes first.
///
/// Deleting is writing, so an engine keeps a reserve, its `free_space_bytes_min`. Each kind of
/// batch leaves free space for the next stage of a delete: a tombstone is written, then confirmed,
/// and then deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Claim {
    /// Adds or changes data. Leaves the whole reserve.
    #[default]
    Write,
    /// Deletes values, but may take more space than it frees. Leaves half of the reserve.
    Tombstone,
    /// Prepares a deletion, and adds a few bytes at most. Leaves 7/16 of the reserve.
    Preparation,
    /// Frees more space than it takes, once the engine has compacted. Leaves 5/16 of the reserve,
    /// which that compaction needs.
    Deletion,
    /// Has only entries of [`Family::META`](super::Family::META). They are small and always
    /// accepted, so that a store can be opened and closed, and take part in membership changes.
    Meta,
}

/// Bytes that a tombstone may add besides its key: a dot, an index entry and a confirmation.
const TOMBSTONE_BYTES: usize = 128;

impl Claim {
    /// The claim of a tombstone that replaces `freed_bytes` of values under a key of `key_bytes`.
    #[must_use]
    pub fn of_tombstone(key_bytes: usize, freed_bytes: usize) -> Self {
        if freed_bytes >= key_bytes + TOMBSTONE_BYTES {
            Self::Deletion
        } else {
            Self::Tombstone
        }
    }

    /// The bytes of a reserve that must stay free.
    pub(super) fn leaves(self, reserve_bytes: u64) -> u64 {
        match self {
            Self::Write => reserve_bytes,
            Self::Tombstone => reserve_bytes / 2,
            Self::Preparation => reserve_bytes / 16 * 7,
            Self::Deletion => reserve_bytes / 16 * 5,
            Self::Meta => 0,
        }
    }
}
