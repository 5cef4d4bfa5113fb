//! What an owner knows of a whole partition: whether its own votes count, and which are outdated.
//!
//! An owner that may have lost data raises its *generation*, and tells a quorum before it votes
//! again. Every vote carries the generations that its sender knows, so a proposer notices a vote
//! from before the loss.
//!
//! Invariant: merging voter states never lowers a floor or a generation, and never makes a voter.

use std::collections::BTreeMap;

use dynamokv_ring::NodeId;
use prost::Message;

/// The state of one owner in one partition. Each vote carries it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct VoterState {
    /// The number of the partition.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Whether this owner has everything that it ever promised or accepted. Otherwise it is a
    /// *learner*, whose votes do not count until it has caught up with the other owners.
    #[prost(bool, tag = "2")]
    pub is_voter: bool,
    /// The ballot that is promised for all keys without a record. It is above the ballots of all
    /// deleted keys whose records were removed.
    #[prost(uint64, tag = "3")]
    pub floor: u64,
    /// For each node id, a number that grows whenever that node begins to catch up.
    #[prost(btree_map = "fixed64, uint64", tag = "4")]
    pub generations: BTreeMap<u64, u64>,
    /// The floor that its disk had at its start; `None` once it has caught up. Until then the owner
    /// is *unproven*: its disk may be an old copy.
    #[prost(uint64, optional, tag = "5")]
    pub unproven_floor: Option<u64>,
}

impl VoterState {
    /// Returns whether the votes of this owner count towards a majority.
    pub fn counts(&self) -> bool {
        self.is_voter && self.unproven_floor.is_none()
    }

    /// Orders owners by how recent their disks are known to be: learners lowest, then unproven
    /// voters by the floor at their start, which rises with time, then proven voters.
    pub(crate) fn rank(&self) -> Option<u64> {
        self.is_voter
            .then(|| self.unproven_floor.unwrap_or(u64::MAX))
    }

    /// The latest known generation of a node.
    pub fn generation(&self, node: NodeId) -> u64 {
        self.generations.get(&node.0).copied().unwrap_or_default()
    }

    /// Adds what another owner knows to the voter state of `me`. A later generation of `me` makes
    /// it a learner.
    pub fn merge(&mut self, me: NodeId, other: &Self) {
        self.is_voter &= other.generation(me) <= self.generation(me);
        self.floor = self.floor.max(other.floor);
        for (node, generation) in &other.generations {
            let known = self.generations.entry(*node).or_default();
            *known = (*known).max(*generation);
        }
    }
}
