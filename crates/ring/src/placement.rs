//! The interface of all rings: from a token (the hash of a key) to its partition, and to the
//! *owners*, the nodes that store its replicas.

use alloc::vec::Vec;
use core::fmt;
use core::iter::Map;
use core::ops::Range;

use crate::members;
use crate::{Member, NodeId, Token, TokenRange};

/// A contiguous range of tokens that is placed, moved and repaired as a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct PartitionId(pub u32);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Maps keys to the nodes that store them. A placement is immutable; a membership change creates a
/// new one.
///
/// Partitions are numbered `0..partitions()` in the order of their tokens, and cover every token
/// exactly once. Share a placement as `Arc<dyn Placement>` (or `Arc<PartitionRing>`) and replace
/// the `Arc` after a change, so that readers need no lock.
pub trait Placement: Send + Sync {
    /// Returns the desired number of replicas of a partition (N). Lists are shorter only if there
    /// are fewer members.
    fn replication_factor(&self) -> usize;

    /// Returns the number of partitions.
    fn partitions(&self) -> u32;

    /// Returns the partition of a token.
    fn partition_of(&self, token: Token) -> PartitionId;

    /// Returns the tokens of a partition. For an id of `partitions()` or greater, it returns the
    /// range of the last partition, so check ids of other nodes.
    fn range_of(&self, partition: PartitionId) -> TokenRange;

    /// Returns the preference list of a partition: min(N, members) distinct nodes, the best first.
    /// It is empty without members, and for an id of `partitions()` or greater. Does not allocate.
    fn owners_of(&self, partition: PartitionId) -> &[NodeId];

    /// Returns every member once: the owners of the partition first, and then the others in the
    /// order in which they become fallbacks for unreachable owners. Allocates; O(members x log
    /// members).
    fn ranking_of(&self, partition: PartitionId) -> Vec<NodeId>;

    /// Returns the members ordered by id.
    fn members(&self) -> &[Member];

    /// Returns a stable hash of everything that the placement depends on. Equal placements have the
    /// same fingerprint on every machine and in every release; different ones have the same one
    /// only by chance (2^-64).
    fn fingerprint(&self) -> u64;

    /// Returns the preference list of a token, as [`owners_of`](Self::owners_of).
    fn owners(&self, token: Token) -> &[NodeId] {
        self.owners_of(self.partition_of(token))
    }

    /// Returns the ranking of a token, as [`ranking_of`](Self::ranking_of).
    fn ranking(&self, token: Token) -> Vec<NodeId> {
        self.ranking_of(self.partition_of(token))
    }

    /// Returns all partitions in order.
    fn partition_ids(&self) -> Map<Range<u32>, fn(u32) -> PartitionId> {
        (0..self.partitions()).map(PartitionId)
    }

    /// Returns the member with this id. O(log members).
    fn member(&self, id: NodeId) -> Option<&Member> {
        members::find(self.members(), id)
    }

    /// Returns whether the node is a member. O(log members).
    fn contains(&self, id: NodeId) -> bool {
        self.member(id).is_some()
    }

    /// Returns whether the node is in the preference list of the partition. O(N).
    fn owns(&self, id: NodeId, partition: PartitionId) -> bool {
        self.owners_of(partition).contains(&id)
    }
}
