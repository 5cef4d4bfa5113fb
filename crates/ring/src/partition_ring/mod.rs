//! The default ring: a fixed number of equal partitions, and a table of their *owners*, the nodes
//! that store their replicas.

mod assign;
mod even;
mod primaries;
mod quotas;
mod rebalance;
pub(crate) mod rendezvous;
mod step;
mod table_bytes;

use alloc::vec::Vec;
use core::fmt;

use crate::fingerprint::{self, Scheme};
use crate::placement::{PartitionId, Placement};
use crate::spread::Spread;
use crate::{Error, Member, NodeId, Result, Token, TokenRange, members, shares};
use assign::VACANT;
use rendezvous::RendezvousNode;

/// The default placement: equal partitions, each with N owners (strategy 3 of the Dynamo paper,
/// section 6.2).
///
/// The partition of a token is given by its highest bits, and the preference list of a partition is
/// a slice of a table. So a look-up is a shift and a load. Building the ring takes O(partitions x N
/// x log N), since not all pairs of nodes and partitions are compared. The table takes 8 bytes a
/// replica, and each member about 90 bytes.
///
/// ```
/// # use dynamokv_ring::{Member, NodeId, PartitionRing, Placement, Token};
/// let members = (1..=5).map(|id| Member::new(NodeId(id)).with_zone(format!("rack {}", id % 3)));
/// let ring = PartitionRing::new(256, 3, members)?;
/// let zones: std::collections::BTreeSet<_> =
///     ring.owners(Token(42)).iter().filter_map(|&id| ring.member(id)).map(|member| &member.zone).collect();
/// assert_eq!(zones.len(), 3);
/// # Ok::<(), dynamokv_ring::Error>(())
/// ```
///
/// # How owners are chosen
/// The table depends only on the members (ids, weights, zones), N and the number of partitions, and
/// is computed in integers. Nodes with the same view have the same ring, without any coordination.
///
/// 1. Each member has a share of the replicas: by weight, as far as the zones and one copy of a
///    partition a node allow.
/// 2. Weighted rendezvous hashing ranks the members for each partition. The draws of a node are
///    stratified over the partitions, with one draw in each Q-th of the distribution. This removes
///    most of the imbalance of plain rendezvous hashing and causes no extra movement, since a draw
///    still depends only on one node and one partition.
/// 3. In a fixed pseudo-random order, each partition takes the first N members of its ranking whose
///    zone may take another copy and that have less than their share plus a slack. Zones take
///    precedence over this limit: if the zones that must be used have only full nodes left, the
///    least full one is taken.
/// 4. The first owner in the ranking that is first for less than its share of partitions (plus 4 %)
///    comes to the front.
///
/// Zones are used in rounds: no zone gets a second copy before all have one or have no node left.
///
/// # Balance and movement
/// The slack trades balance against movement. It depends on the number of partitions only: 4 % for
/// up to 16,384, and 9 % for larger rings with many hundreds of nodes. The example `placement`
/// measured this table with N = 3, weights equal or 1:2:4, and one or three zones. The peak is the
/// greatest part that a node holds, divided by its feasible share; the replicas moved by a join or
/// a leave are divided by the least possible number.
///
/// | nodes | partitions | peak | peak of first owners | join | leave |
/// |--:|--:|--:|--:|--:|--:|
/// | 3 | 64 | 1.00 | 1.08 | 1.00 | 1.00 |
/// | 10 | 1,024 | 1.05 | 1.05 | 1.00 to 1.07 | 1.00 to 1.08 |
/// | 100 | 16,384 | 1.04 | 1.05 | 1.02 to 1.04 | 1.01 to 1.07 |
/// | 1,000 | 65,536 | 1.09 | 1.07 to 1.10 | 1.00 to 1.10 | 1.01 to 1.04 |
///
/// [`next`](Self::next) avoids this trade-off: its peak is 1.01, and joins and leaves are at 1.00
/// at all sizes. In return, its table depends on the previous one. [`TokenRing`](crate::TokenRing)
/// with 128 tokens a node moves the least and has peaks of 1.06 to 1.30. The number of partitions is
/// fixed when the cluster is created. With N = 3, 256 are enough for 100 nodes.
///
/// Sources: Thaler and Ravishankar, "Using name-based mappings to increase hit rates" (1998), for
/// rendezvous hashing; Mirrokni et al., "Consistent hashing with bounded loads" (2018), for the
/// limit on the load.
#[derive(Clone, PartialEq, Eq)]
pub struct PartitionRing {
    /// log2 of the number of partitions.
    bits: u32,
    replicas: usize,
    members: Vec<Member>,
    /// In the order of `members`.
    rendezvous: Vec<RendezvousNode>,
    /// The preference lists of all partitions, each with `copies` nodes.
    table: Vec<NodeId>,
    /// The number of owners of a partition: min(N, members).
    copies: usize,
    fingerprint: u64,
}

impl PartitionRing {
    /// Greatest number of partitions.
    pub const PARTITIONS_MAX: u32 = 1 << 16;

    /// Places `replicas` copies of each of `partitions` partitions on the members, whose order does
    /// not matter. Without members, no partition has an owner.
    ///
    /// # Errors
    /// [`Error::Partitions`] unless `partitions` is a power of two of at most
    /// [`Self::PARTITIONS_MAX`], [`Error::Replicas`] unless `replicas` is in 1..=16,
    /// [`Error::DuplicateMember`] for a duplicate id.
    pub fn new(
        partitions: u32,
        replicas: usize,
        members: impl IntoIterator<Item = Member>,
    ) -> Result<Self> {
        let input = RingInput::new(partitions, replicas, members)?;
        let owners = assign::assign(&input.rendezvous, &input.spread, &input.shares, input.bits);
        let fingerprint =
            fingerprint::of_members(Scheme::Partitions, partitions, replicas, &input.members);
        Ok(input.into_ring(replicas, &owners, fingerprint))
    }

    /// Returns the ring after a membership change: `replicas` copies on `members`, which may differ
    /// from the present ones in any way. The result depends only on this ring and the arguments;
    /// the order of the members does not matter.
    ///
    /// Every member holds its share by weight and zone, exact to one partition
    /// ([`Balance::excess`](crate::Balance::excess)), with about the fewest moves possible. Since
    /// the result depends on the present table, all nodes must go through the same changes, or get
    /// the table from one that did: [`to_table`](Self::to_table). Begin with an empty ring, without
    /// members. A ring of [`new`](Self::new) works too; the first change then also corrects its
    /// imbalance.
    ///
    /// ```
    /// # use dynamokv_ring::{Member, NodeId, PartitionRing, Placement, diff};
    /// let empty = PartitionRing::new(1024, 3, [])?;
    /// let ten = empty.next(3, (1..=10).map(|id| Member::new(NodeId(id))))?;
    /// let eleven = ten.next(3, (1..=11).map(|id| Member::new(NodeId(id))))?;
    /// // Only the replicas of the new node move: an eleventh of all.
    /// assert_eq!(diff(&ten, &eleven)?.len(), 3 * 1024 / 11);
    /// # Ok::<(), dynamokv_ring::Error>(())
    /// ```
    ///
    /// O(partitions x N x log members) expected, plus O(members + N x partitions of a node) for
    /// each replica that moves.
    ///
    /// # Errors
    /// [`Error::Replicas`] unless `replicas` is in 1..=16, [`Error::DuplicateMember`] for a
    /// duplicate id.
    pub fn next(&self, replicas: usize, members: impl IntoIterator<Item = Member>) -> Result<Self> {
        let input = RingInput::new(self.partitions(), replicas, members)?;
        let number = |&owner: &NodeId| number_of(&input.members, owner);
        let previous: Vec<u32> = self.table.iter().map(number).collect();
        let owners = rebalance::rebalance(
            previous.chunks_exact(self.copies.max(1)),
            &input.rendezvous,
            &input.spread,
            &input.shares,
            self.bits,
        );
        Ok(input.into_successor(replicas, &owners))
    }

    /// Returns the heap memory in bytes, without the names of the zones.
    pub fn heap_bytes(&self) -> usize {
        size_of_val(&self.table[..])
            + size_of_val(&self.members[..])
            + size_of_val(&self.rendezvous[..])
    }
}

/// Returns the number of a member: its position in the order of ids.
fn number_of(members: &[Member], id: NodeId) -> u32 {
    let found = members.binary_search_by_key(&id, |member| member.id);
    found.map_or(VACANT, |number| number as u32)
}

/// Everything about the members that a table is computed from.
struct RingInput {
    bits: u32,
    members: Vec<Member>,
    spread: Spread,
    shares: Vec<u64>,
    rendezvous: Vec<RendezvousNode>,
}

impl RingInput {
    fn new(
        partitions: u32,
        replicas: usize,
        members: impl IntoIterator<Item = Member>,
    ) -> Result<Self> {
        if !partitions.is_power_of_two() || partitions > PartitionRing::PARTITIONS_MAX {
            return Err(Error::Partitions { given: partitions });
        }
        members::check_replicas(replicas)?;
        let members = members::in_order(members)?;
        let bits = partitions.trailing_zeros();
        let spread = Spread::new(&members, replicas);
        let shares = shares::shares(&members, &spread, bits);
        let rendezvous = members
            .iter()
            .zip(shares::rates(&members, &spread, &shares, bits))
            .map(|(member, rate)| RendezvousNode::new(member.id, rate, bits))
            .collect();
        Ok(RingInput {
            bits,
            members,
            spread,
            shares,
            rendezvous,
        })
    }

    /// Creates the ring of a table that depends on the previous ones.
    fn into_successor(self, replicas: usize, owners: &[u32]) -> PartitionRing {
        let fingerprint = fingerprint::of_table(1 << self.bits, replicas, &self.members, owners);
        self.into_ring(replicas, owners, fingerprint)
    }

    /// Creates the ring with these owners, given by member number.
    fn into_ring(self, replicas: usize, owners: &[u32], fingerprint: u64) -> PartitionRing {
        PartitionRing {
            bits: self.bits,
            replicas,
            table: owners
                .iter()
                .map(|&owner| self.members[owner as usize].id)
                .collect(),
            copies: self.spread.copies,
            fingerprint,
            members: self.members,
            rendezvous: self.rendezvous,
        }
    }
}

impl Placement for PartitionRing {
    fn replication_factor(&self) -> usize {
        self.replicas
    }

    fn partitions(&self) -> u32 {
        1 << self.bits
    }

    #[inline]
    fn partition_of(&self, token: Token) -> PartitionId {
        // Two shifts, since a single one by 64 bits (a ring with one partition) would overflow.
        PartitionId(((token.0 >> 1) >> (u64::BITS - 1 - self.bits)) as u32)
    }

    fn range_of(&self, partition: PartitionId) -> TokenRange {
        let number = u64::from(partition.0.min(self.partitions() - 1));
        let rest = u64::MAX.checked_shr(self.bits).unwrap_or(0);
        let first = number.checked_shl(u64::BITS - self.bits).unwrap_or(0);
        TokenRange {
            first: Token(first),
            last: Token(first | rest),
        }
    }

    #[inline]
    fn owners_of(&self, partition: PartitionId) -> &[NodeId] {
        let start = partition.0 as usize * self.copies;
        self.table
            .get(start..start + self.copies)
            .unwrap_or_default()
    }

    fn ranking_of(&self, partition: PartitionId) -> Vec<NodeId> {
        let owners = self.owners_of(partition);
        let mut others: Vec<(u64, NodeId)> = self
            .members
            .iter()
            .zip(&self.rendezvous)
            .filter(|(member, _)| !owners.contains(&member.id))
            .map(|(member, node)| (node.cost(partition.0), member.id))
            .collect();
        others.sort_unstable();
        let others = others.into_iter().map(|(_, id)| id);
        owners.iter().copied().chain(others).collect()
    }

    fn members(&self) -> &[Member] {
        &self.members
    }

    fn fingerprint(&self) -> u64 {
        self.fingerprint
    }
}

impl fmt::Debug for PartitionRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartitionRing")
            .field("partitions", &self.partitions())
            .field("replicas", &self.replicas)
            .field("members", &self.members)
            .field("fingerprint", &format_args!("{:016x}", self.fingerprint))
            .finish_non_exhaustive()
    }
}
