//! The classic consistent hashing ring, in which each node has many tokens (virtual nodes).

mod given;

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use xxhash_rust::xxh3::xxh3_64;

use crate::fingerprint::{self, Scheme};
use crate::placement::{PartitionId, Placement};
use crate::spread::{Picks, Spread};
use crate::{Error, Member, NodeId, Result, Token, TokenRange, members};

/// The classic consistent hashing ring (Karger et al. 1997; strategy 1 of the Dynamo paper). Each
/// node has random tokens, and a key belongs to the nodes of the next tokens clockwise from its
/// own. Owners are in distinct zones if there are enough: nodes of zones that have their copies are
/// skipped.
///
/// Choose it to agree with another system, such as ketama: see [`from_tokens`](Self::from_tokens).
/// A change moves exactly the least possible within one zone, and
/// [`diff_ranges`](crate::diff_ranges) lists it. But good balance takes many tokens, and the ranges
/// are uneven and change with the members. A partition is the range between two neighbouring
/// tokens. The one that would wrap around counts as two.
///
/// A look-up is O(1) expected and does not allocate. Building takes O(tokens x log tokens)
/// expected, and more if some zone is so small that its tokens are far apart.
///
/// ```
/// # use dynamokv_ring::{Member, NodeId, Placement, Token, TokenRing};
/// let ring = TokenRing::checked(128, 3, (1..=5).map(|id| Member::new(NodeId(id))))?;
/// assert_eq!(ring.owners(Token(42)).len(), 3);
/// # Ok::<(), dynamokv_ring::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct TokenRing {
    vnodes: u32,
    replicas: usize,
    members: Vec<Member>,
    /// The tokens of all members, in order.
    tokens: Vec<VirtualNode>,
    /// The last token of each partition.
    ends: Vec<Token>,
    /// For each slice of the tokens, the first partition that ends in or after it. A search stays
    /// within one slice.
    slices: Vec<u32>,
    /// log2 of the number of slices: at least 1. There are at least as many slices as partitions,
    /// and at most twice as many.
    slice_bits: u32,
    /// The preference lists of all partitions, each with `copies` nodes.
    table: Vec<NodeId>,
    copies: usize,
    fingerprint: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct VirtualNode {
    token: Token,
    /// Number of the member.
    member: u32,
}

impl TokenRing {
    /// Greatest number of tokens of all members together.
    pub const TOKENS_MAX: u64 = 1 << 22;

    /// Creates a ring with `vnodes` tokens for each ordinary node (weight 100), and a proportional
    /// number, at least one, for the others. The order of the members does not matter. Without
    /// members, no partition has an owner.
    ///
    /// The tokens of a member depend on its own weight alone, so that a join moves no key between
    /// the others. Weights such as 1, 2 and 4 are therefore not scaled up, and their few tokens give
    /// shares by chance. Prefer [`checked`](Self::checked), which refuses them.
    ///
    /// # Errors
    /// [`Error::Tokens`] if `vnodes` is 0 or there are more than [`Self::TOKENS_MAX`] tokens,
    /// [`Error::Replicas`] unless `replicas` is in 1..=16, [`Error::DuplicateMember`] for a
    /// duplicate id.
    pub fn new(
        vnodes: u32,
        replicas: usize,
        members: impl IntoIterator<Item = Member>,
    ) -> Result<Self> {
        members::check_replicas(replicas)?;
        let members = members::in_order(members)?;
        let total = members.iter().fold(0u64, |total, member| {
            total.saturating_add(count(vnodes, member))
        });
        if vnodes == 0 || total > Self::TOKENS_MAX {
            return Err(Error::Tokens {
                vnodes,
                tokens: total,
            });
        }

        let tokens = tokens(vnodes, &members);
        let fingerprint = fingerprint::of_members(Scheme::Tokens, vnodes, replicas, &members);
        Ok(Self::build(vnodes, replicas, members, tokens, fingerprint))
    }

    /// Creates the same ring as [`new`](Self::new), unless a weight is too small for its share.
    ///
    /// # Errors
    /// Those of `new`. [`Error::SmallWeights`] if one of several members has a weight below 100 and
    /// fewer than 64 tokens.
    pub fn checked(
        vnodes: u32,
        replicas: usize,
        members: impl IntoIterator<Item = Member>,
    ) -> Result<Self> {
        /// With so many tokens, a share deviates by about an eighth.
        const TOKENS_MIN: u64 = 64;

        let ring = Self::new(vnodes, replicas, members)?;
        if let Some(lightest) = ring.members.iter().min_by_key(|member| member.weight)
            && ring.members.len() > 1
            && lightest.weight < Member::ORDINARY_WEIGHT
            && count(vnodes, lightest) < TOKENS_MIN
        {
            let weight = lightest.weight.get();
            return Err(Error::SmallWeights { weight });
        }
        Ok(ring)
    }

    /// Returns the heap memory in bytes, without the names of the zones.
    pub fn heap_bytes(&self) -> usize {
        size_of_val(&self.members[..])
            + size_of_val(&self.tokens[..])
            + size_of_val(&self.ends[..])
            + size_of_val(&self.slices[..])
            + size_of_val(&self.table[..])
    }

    /// Returns the number of tokens of an ordinary node, or 0 if the tokens were
    /// [given](Self::from_tokens).
    pub fn vnodes(&self) -> u32 {
        self.vnodes
    }

    /// Computes the owners of all ranges. The members must be ordered by id, and the tokens must be
    /// distinct and ascend.
    fn build(
        vnodes: u32,
        replicas: usize,
        members: Vec<Member>,
        tokens: Vec<VirtualNode>,
        fingerprint: u64,
    ) -> Self {
        let spread = Spread::new(&members, replicas);
        let mut ends: Vec<Token> = tokens.iter().map(|vnode| vnode.token).collect();

        // The owners of a range are the first members, clockwise, that the zones admit.
        let mut table = Vec::with_capacity((tokens.len() + 1) * spread.copies);
        let mut picks = Picks::new(&spread);
        for start in 0..tokens.len() {
            picks.clear();
            for vnode in clockwise(&tokens, start) {
                if picks.is_complete() {
                    break;
                }
                if picks.admits(vnode.member) {
                    picks.add(vnode.member);
                }
            }
            table.extend(
                picks
                    .chosen()
                    .iter()
                    .map(|&owner| members[owner as usize].id),
            );
        }

        if ends.last() != Some(&Token::MAX) {
            // The second half of the range that wraps around has the owners of the first partition.
            ends.push(Token::MAX);
            table.extend_from_within(..spread.copies);
        }

        let slice_bits = ends.len().next_power_of_two().trailing_zeros().max(1);
        TokenRing {
            vnodes,
            replicas,
            slices: slices(&ends, slice_bits),
            slice_bits,
            ends,
            table,
            copies: spread.copies,
            fingerprint,
            tokens,
            members,
        }
    }
}

/// Returns the number of tokens of a member.
fn count(vnodes: u32, member: &Member) -> u64 {
    let ordinary = u64::from(Member::ORDINARY_WEIGHT.get());
    let scaled = u64::from(vnodes) * u64::from(member.weight.get());
    ((scaled + ordinary / 2) / ordinary).max(1)
}

/// Returns the tokens of all members in order. If two are equal, the member with the lower id keeps
/// it.
fn tokens(vnodes: u32, members: &[Member]) -> Vec<VirtualNode> {
    let mut tokens: Vec<VirtualNode> = members
        .iter()
        .zip(0..)
        .flat_map(|(member, number)| {
            (0..count(vnodes, member)).map(move |index| VirtualNode {
                token: virtual_token(member.id, index),
                member: number,
            })
        })
        .collect();
    tokens.sort_unstable();
    tokens.dedup_by_key(|vnode| vnode.token);
    tokens
}

/// Hashes the id and the index, 8 bytes each, little-endian, with XXH3-64.
fn virtual_token(id: NodeId, index: u64) -> Token {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&id.0.to_le_bytes());
    bytes[8..].copy_from_slice(&index.to_le_bytes());
    Token(xxh3_64(&bytes))
}

/// Returns the first partition that ends in or after each of 2^bits slices of the tokens, and the
/// last partition as a sentinel.
fn slices(ends: &[Token], bits: u32) -> Vec<u32> {
    let mut partition = 0;
    let first_token = |slice: u64| Token(slice << (u64::BITS - bits));
    let mut slices: Vec<u32> = (0..1 << bits)
        .map(|slice| {
            while ends[partition] < first_token(slice) {
                partition += 1;
            }
            partition as u32
        })
        .collect();
    slices.push(ends.len() as u32 - 1);
    slices
}

/// Returns all virtual nodes once, clockwise from a position.
fn clockwise(tokens: &[VirtualNode], start: usize) -> impl Iterator<Item = &VirtualNode> {
    let (before, after) = tokens.split_at(start);
    after.iter().chain(before)
}

impl Placement for TokenRing {
    fn replication_factor(&self) -> usize {
        self.replicas
    }

    fn partitions(&self) -> u32 {
        self.ends.len() as u32
    }

    fn partition_of(&self, token: Token) -> PartitionId {
        let slice = (token.0 >> (u64::BITS - self.slice_bits)) as usize;
        let from = self.slices[slice] as usize;
        let to = self.slices[slice + 1] as usize;
        PartitionId((from + self.ends[from..to].partition_point(|&end| end < token)) as u32)
    }

    fn range_of(&self, partition: PartitionId) -> TokenRange {
        let place = (partition.0 as usize).min(self.ends.len() - 1);
        let before = place.checked_sub(1).map(|place| self.ends[place]);
        TokenRange {
            first: before.map_or(Token::MIN, |end| Token(end.0 + 1)),
            last: self.ends[place],
        }
    }

    fn owners_of(&self, partition: PartitionId) -> &[NodeId] {
        let start = partition.0 as usize * self.copies;
        self.table
            .get(start..start + self.copies)
            .unwrap_or_default()
    }

    fn ranking_of(&self, partition: PartitionId) -> Vec<NodeId> {
        let mut ranking = self.owners_of(partition).to_vec();
        let mut ranked = vec![false; self.members.len()];
        for owner in &ranking {
            if let Ok(number) = self.members.binary_search_by_key(owner, |member| member.id) {
                ranked[number] = true;
            }
        }
        let start = (partition.0 as usize).min(self.tokens.len());
        for vnode in clockwise(&self.tokens, start) {
            if ranking.len() == self.members.len() {
                break;
            }
            let ranked = &mut ranked[vnode.member as usize];
            if !*ranked {
                *ranked = true;
                ranking.push(self.members[vnode.member as usize].id);
            }
        }
        ranking
    }

    fn members(&self) -> &[Member] {
        &self.members
    }

    fn fingerprint(&self) -> u64 {
        self.fingerprint
    }
}

impl fmt::Debug for TokenRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenRing")
            .field("vnodes", &self.vnodes)
            .field("replicas", &self.replicas)
            .field("members", &self.members)
            .field("fingerprint", &format_args!("{:016x}", self.fingerprint))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::num::NonZeroU32;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn owners_and_ranking_are_those_of_a_linear_scan(
            nodes in prop::collection::btree_map(any::<u64>(), (1u32..300, 0u8..4), 0..12),
            vnodes in 1u32..12,
            replicas in 1usize..=5,
            token: u64,
        ) {
            let members: Vec<Member> = nodes
                .into_iter()
                .filter_map(|(id, (weight, zone))| {
                    let weight = NonZeroU32::new(weight)?;
                    Some(Member::new(NodeId(id)).with_weight(weight).with_zone(zone.to_string()))
                })
                .collect();
            let ring = TokenRing::new(vnodes, replicas, members.clone())
                .map_err(|error| TestCaseError::fail(error.to_string()))?;
            let edges: Vec<u64> = tokens(vnodes, &members)
                .into_iter()
                .flat_map(|vnode| [vnode.token.0.wrapping_sub(1), vnode.token.0, vnode.token.0.wrapping_add(1)])
                .collect();
            for token in edges.into_iter().chain([token, 0, u64::MAX]).map(Token) {
                let around = scan(vnodes, &members, token);
                let owners = distinct_zones(&members, &around, replicas);
                prop_assert_eq!(ring.owners(token), &owners[..], "token {}", token);
                let rest = around.into_iter().filter(|id| !owners.contains(id));
                let ranking: Vec<NodeId> = owners.iter().copied().chain(rest).collect();
                prop_assert_eq!(ring.ranking(token), ranking, "token {}", token);
            }
        }
    }

    /// Returns every member once, in the clockwise order of their nearest tokens.
    fn scan(vnodes: u32, members: &[Member], token: Token) -> Vec<NodeId> {
        let nearest = |member: &Member| {
            let tokens = (0..count(vnodes, member)).map(|index| virtual_token(member.id, index));
            tokens.map(|other| other.0.wrapping_sub(token.0)).min()
        };
        let mut around: Vec<_> = members
            .iter()
            .map(|member| (nearest(member), member.id))
            .collect();
        around.sort_unstable();
        around.into_iter().map(|(_, id)| id).collect()
    }

    /// Chooses the owners in rounds over the zones, and returns them in the order of the scan.
    fn distinct_zones(members: &[Member], around: &[NodeId], replicas: usize) -> Vec<NodeId> {
        let mut rounds: Vec<(usize, usize, NodeId)> = Vec::new();
        for (place, &id) in around.iter().enumerate() {
            let zone = members::find(members, id).map(|member| &member.zone);
            let before = around[..place].iter();
            let round = before
                .filter(|&&other| members::find(members, other).map(|member| &member.zone) == zone)
                .count();
            rounds.push((round, place, id));
        }
        rounds.sort_unstable();
        rounds.truncate(replicas);
        rounds.sort_unstable_by_key(|&(_, place, _)| place);
        rounds.into_iter().map(|(_, _, id)| id).collect()
    }
}
