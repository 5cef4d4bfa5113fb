//! Chooses the *owners* of each partition: the nodes that store its replicas. The first is its
//! *primary*.
//!
//! [Rendezvous hashing](super::rendezvous) gives each node a pseudo-random *cost* for each
//! partition. The cheapest nodes own the partition, unless they are *full*: they already hold their
//! fair share of replicas, plus a few percent of *slack*. The ring has `2^bits` partitions.
//!
//! Members are named by their *number*, which is their position in the order of ids. `Picks`
//! collects the owners of one partition, and *admits* a member only if its zone may take another
//! copy.

use super::rendezvous::{Permutation, RendezvousNode};
use crate::shares::SHARE_BITS;
use crate::spread::{Picks, Spread};
use alloc::vec;
use alloc::vec::Vec;

/// Returns the owners of all partitions, by member number, for a ring without a previous one.
pub(super) fn assign(
    rendezvous: &[RendezvousNode],
    spread: &Spread,
    shares: &[u64],
    bits: u32,
) -> Vec<u32> {
    let copies = spread.copies;
    let mut owners = vec![0; copies << bits];
    if copies == 0 {
        return owners;
    }

    let candidates = Candidates::cheapest(rendezvous, CANDIDATES_PER_COPY * copies, bits);
    let mut replicas = Loads::with_slack(shares, 1, slack_percent(bits));
    let mut primaries = Loads::with_slack(shares, copies as u64, SLACK_PERCENT);
    let mut picks = Picks::new(spread);

    for partition in order(bits) {
        picks.clear();
        candidates.pick(partition, &mut picks, &replicas);
        complete(&mut picks, rendezvous, partition, &replicas);
        let list = &mut owners[partition as usize * copies..][..copies];
        list.copy_from_slice(picks.chosen());
        for &owner in list.iter() {
            replicas.add(owner);
        }

        // The first owner that is not yet the primary of too many partitions moves to the front.
        let first = primaries.first_below_limit(list);
        list[..=first].rotate_right(1);
        primaries.add(list[0]);
    }

    owners
}

/// Fills the [`VACANT`] positions of all lists. No member gets more than its quota as long as
/// another one can take the replica.
pub(super) fn fill(
    owners: &mut [u32],
    rendezvous: &[RendezvousNode],
    spread: &Spread,
    quotas: &[u32],
    bits: u32,
) {
    let copies = spread.copies;
    let mut loads = Loads::new(quotas.to_vec());
    let mut vacancies = 0;
    for &owner in owners.iter() {
        if owner == VACANT {
            vacancies += 1;
        } else {
            loads.add(owner);
        }
    }

    // The result does not depend on the candidates. They are worth their cost only if there are
    // many vacancies.
    let candidates = (vacancies > owners.len() / PREPARED_PART)
        .then(|| Candidates::cheapest(rendezvous, CANDIDATES_PER_COPY * copies, bits));

    let mut picks = Picks::new(spread);
    for partition in order(bits) {
        let list = &mut owners[partition as usize * copies..][..copies];
        if !list.contains(&VACANT) {
            continue;
        }

        picks.clear();
        for &owner in list.iter().filter(|&&owner| owner != VACANT) {
            picks.add(owner);
        }
        let kept = picks.chosen().len();
        if let Some(candidates) = &candidates {
            candidates.pick(partition, &mut picks, &loads);
        }
        complete(&mut picks, rendezvous, partition, &loads);

        let vacant = list.iter_mut().filter(|owner| **owner == VACANT);
        for (place, &owner) in vacant.zip(&picks.chosen()[kept..]) {
            *place = owner;
            loads.add(owner);
        }
    }
}

/// Returns the slack for a ring of 2^`bits` partitions. The number of partitions of a cluster never
/// changes, so no membership change crosses this limit.
fn slack_percent(bits: u32) -> u64 {
    if bits > BITS_OF_MANY {
        SLACK_PERCENT_OF_MANY
    } else {
        SLACK_PERCENT
    }
}

/// Returns the fixed pseudo-random order in which partitions choose their owners.
fn order(bits: u32) -> impl Iterator<Item = u32> {
    let order = Permutation::new(ORDER_SEED, bits);
    (0..1 << bits).map(move |turn| order.apply(turn))
}

/// Completes a list for which the candidates were not enough: with the cheapest member that is not
/// full, or else with the least full one, since copies and zones take precedence over balance.
fn complete(picks: &mut Picks<'_>, rendezvous: &[RendezvousNode], partition: u32, loads: &Loads) {
    let cost = |member: u32| (rendezvous[member as usize].cost(partition), member);
    let members = 0..rendezvous.len() as u32;
    while !picks.is_complete() {
        let eligible = || members.clone().filter(|&member| picks.admits(member));
        let cheapest = eligible()
            .filter(|&member| loads.is_below_limit(member))
            .min_by_key(|&member| cost(member));
        let emptiest = || eligible().min_by_key(|&member| (loads.fullness(member), cost(member)));
        let Some(member) = cheapest.or_else(emptiest) else {
            break;
        };
        picks.add(member);
    }
}

/// How many replicas each member has, and how many it may have.
struct Loads {
    taken: Vec<u32>,
    limits: Vec<u32>,
}

impl Loads {
    fn new(limits: Vec<u32>) -> Self {
        Loads {
            taken: vec![0; limits.len()],
            limits,
        }
    }

    /// Sets the limit of each member to its share, divided by `part`, plus some percent.
    fn with_slack(shares: &[u64], part: u64, percent: u64) -> Self {
        let bound = |&share: &u64| {
            let scaled = u128::from(share) * u128::from(100 + percent);
            scaled.div_ceil(u128::from(part * 100) << SHARE_BITS) as u32
        };
        Loads::new(shares.iter().map(bound).collect())
    }

    fn is_below_limit(&self, member: u32) -> bool {
        self.taken[member as usize] < self.limits[member as usize]
    }

    fn add(&mut self, member: u32) {
        self.taken[member as usize] += 1;
    }

    /// Returns the used part of the limit, as a number to compare.
    fn fullness(&self, member: u32) -> u64 {
        let taken = self.taken[member as usize];
        let limit = self.limits[member as usize];
        (u64::from(taken) << 32) / u64::from(limit.max(1))
    }

    /// Returns the position of the first member in the list that is below its limit, or else of the
    /// least full one.
    fn first_below_limit(&self, list: &[u32]) -> usize {
        let place = list.iter().position(|&member| self.is_below_limit(member));
        let emptiest = || (0..list.len()).min_by_key(|&place| self.fullness(list[place]));
        place.or_else(emptiest).unwrap_or(0)
    }
}

/// The cheapest members of each partition, the cheapest first.
struct Candidates {
    entries: Vec<Candidate>,
    /// Index of the first entry of each partition, and one more for the end.
    starts: Vec<u32>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    cost: u64,
    member: u32,
}

impl Candidates {
    /// Returns on average at least about `wanted` candidates for each partition, without computing
    /// all costs: O(partitions x wanted).
    fn cheapest(rendezvous: &[RendezvousNode], wanted: usize, bits: u32) -> Self {
        let limit = cost_limit(rendezvous, wanted);
        let found: Vec<(u32, Candidate)> = rendezvous
            .iter()
            .zip(0..)
            .flat_map(|(node, member)| {
                node.within(limit)
                    .map(move |(partition, cost)| (partition, Candidate { cost, member }))
            })
            .collect();
        // Group the candidates by partition with a counting sort, and then sort each group by cost.
        let mut starts = vec![0u32; (1 << bits) + 1];
        for (partition, _) in &found {
            starts[*partition as usize + 1] += 1;
        }
        for partition in 0..1 << bits {
            starts[partition + 1] += starts[partition];
        }
        let mut next = starts.clone();
        let mut entries = vec![Candidate::default(); found.len()];
        for (partition, candidate) in found {
            let slot = &mut next[partition as usize];
            entries[*slot as usize] = candidate;
            *slot += 1;
        }
        for bounds in starts.windows(2) {
            entries[bounds[0] as usize..bounds[1] as usize].sort_unstable();
        }
        Candidates { entries, starts }
    }

    /// Adds candidates that are admitted and not full, the cheapest first.
    fn pick(&self, partition: u32, picks: &mut Picks<'_>, loads: &Loads) {
        for candidate in self.of(partition) {
            if loads.is_below_limit(candidate.member) && picks.admits(candidate.member) {
                picks.add(candidate.member);
            }
        }
    }

    fn of(&self, partition: u32) -> &[Candidate] {
        let start = self.starts[partition as usize];
        let end = self.starts[partition as usize + 1];
        &self.entries[start as usize..end as usize]
    }
}

/// Returns a cost that on average at least about `wanted` members of a partition do not exceed. It
/// is computed in floats, whose last digits may differ between machines; only the speed depends on
/// them, not the result.
fn cost_limit(rendezvous: &[RendezvousNode], wanted: usize) -> u64 {
    if rendezvous.len() <= 2 * wanted {
        return u64::MAX;
    }
    let mut limit = 1u64;
    let within = |limit: u64| {
        let fractions = rendezvous.iter().map(|node| node.fraction_within(limit));
        fractions.sum::<f64>()
    };
    while limit < u64::MAX / 2 && within(limit) < wanted as f64 {
        limit += limit.div_ceil(8);
    }
    limit
}

/// Marks a position in a list that has no owner yet.
pub(super) const VACANT: u32 = u32::MAX;
/// Percentage by which a node may exceed its share of replicas, and of first positions.
const SLACK_PERCENT: u64 = 4;
/// The same for rings with many hundreds of nodes, where a tight limit moves a lot of data.
const SLACK_PERCENT_OF_MANY: u64 = 9;
/// log2 of the number of partitions above which the second percentage is used.
const BITS_OF_MANY: u32 = 14;
/// Seed of the order in which partitions choose.
const ORDER_SEED: u64 = 0x6479_6e61_6d6f_6b76;
const CANDIDATES_PER_COPY: usize = 5;
/// If more than one in this many positions is vacant, candidates are computed.
const PREPARED_PART: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shares;
    use crate::{Member, NodeId};
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::num::NonZeroU32;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn owners_are_those_of_a_search_through_all_costs(
            nodes in prop::collection::vec((1u32..500, 0u8..6), 1..90),
            replicas in 1usize..=4,
            bits in 0u32..=7,
        ) {
            let members: Vec<Member> = (0u64..)
                .zip(nodes)
                .filter_map(|(id, (weight, zone))| {
                    let weight = NonZeroU32::new(weight)?;
                    Some(Member::new(NodeId(id)).with_weight(weight).with_zone(zone.to_string()))
                })
                .collect();
            let spread = Spread::new(&members, replicas);
            let shares = shares::shares(&members, &spread, bits);
            let rendezvous: Vec<RendezvousNode> = members
                .iter()
                .zip(shares::rates(&members, &spread, &shares, bits))
                .map(|(member, rate)| RendezvousNode::new(member.id, rate, bits))
                .collect();
            let table = assign(&rendezvous, &spread, &shares, bits);
            let naive = naive(&rendezvous, &spread, &shares, bits);
            for (partition, expected) in naive {
                let mut list = table[partition as usize * spread.copies..][..spread.copies].to_vec();
                // The order of the owners depends on the balance of first positions.
                list.sort_unstable();
                prop_assert_eq!(list, expected, "partition {}", partition);
            }
        }
    }

    /// The same rule in its simplest form. Returns the sorted owners of each partition.
    fn naive(
        rendezvous: &[RendezvousNode],
        spread: &Spread,
        shares: &[u64],
        bits: u32,
    ) -> BTreeMap<u32, Vec<u32>> {
        let bound = |member: u32| {
            let share = shares[member as usize] as f64 / f64::from(1 << SHARE_BITS);
            // A share is exact in a float, and its limit is compared exactly in hundredths.
            (share * (100 + slack_percent(bits)) as f64 / 100.0).ceil() as usize
        };
        let order = Permutation::new(ORDER_SEED, bits);
        let mut taken = vec![0usize; rendezvous.len()];
        let mut lists = BTreeMap::new();
        for turn in 0..1 << bits {
            let partition = order.apply(turn);
            let mut by_cost: Vec<u32> = (0..rendezvous.len() as u32).collect();
            by_cost.sort_by_key(|&member| (rendezvous[member as usize].cost(partition), member));
            let mut list: Vec<u32> = Vec::new();
            let admitted = |list: &[u32], member: u32| {
                let in_zone = |zone: usize| {
                    list.iter()
                        .filter(|&&other| spread.zone_of[other as usize] as usize == zone)
                        .count()
                };
                let beyond = (0..spread.sizes.len())
                    .filter(|&zone| in_zone(zone) > spread.even as usize)
                    .count();
                let here = in_zone(spread.zone_of[member as usize] as usize);
                !list.contains(&member)
                    && (here < spread.even as usize
                        || here == spread.even as usize && beyond < spread.extras as usize)
            };
            for &member in &by_cost {
                if taken[member as usize] < bound(member) && admitted(&list, member) {
                    list.push(member);
                }
            }
            while list.len() < spread.copies {
                let emptiest = by_cost
                    .iter()
                    .copied()
                    .filter(|&member| admitted(&list, member))
                    .min_by(|&a, &b| {
                        let of_a = taken[a as usize] * bound(b);
                        let of_b = taken[b as usize] * bound(a);
                        of_a.cmp(&of_b)
                    });
                list.extend(emptiest);
            }
            for &owner in &list {
                taken[owner as usize] += 1;
            }
            list.sort_unstable();
            lists.insert(partition, list);
        }
        lists
    }
}
