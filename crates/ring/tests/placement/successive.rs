//! Rings that are computed from the previous one.

use dynamokv_ring::{Balance, Error, Member, NodeId, PartitionRing, Placement, diff};
use proptest::prelude::*;
use std::num::NonZeroU32;

use crate::common::{mixed_members, owned};

/// Several memberships, one after the other, and the number of replicas in each.
fn histories() -> impl Strategy<Value = Vec<(usize, Vec<Member>)>> {
    let step = (1usize..=5, mixed_members(0..24));
    // The same ids return with other weights and in other zones.
    let ids = |members: Vec<Member>| {
        let small = |member: Member| Member {
            id: NodeId(member.id.0 % 40),
            ..member
        };
        let mut members: Vec<Member> = members.into_iter().map(small).collect();
        members.sort_by_key(|member| member.id);
        members.dedup_by_key(|member| member.id);
        members
    };
    prop::collection::vec(
        step.prop_map(move |(replicas, members)| (replicas, ids(members))),
        1..6,
    )
}

fn empty(bits: u32) -> PartitionRing {
    PartitionRing::new(1 << bits, 1, []).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn after_any_changes_every_member_holds_its_share(history in histories(), bits in 0u32..=8) {
        let mut ring = empty(bits);
        for (replicas, members) in history {
            ring = ring.next(replicas, members).unwrap();
            let partitions = f64::from(ring.partitions());
            let copies = replicas.min(ring.members().len()) as f64;
            for node in Balance::of(&ring).nodes {
                let held = (node.owned * partitions).round();
                let share = node.feasible * partitions;
                prop_assert!((held - share).abs() < 1.001, "{} for {}", held, share);
                let first = (node.primary * partitions).round();
                let part = held / copies;
                prop_assert!((first - part).abs() < 1.0, "{} for {}", first, part);
            }
        }
    }

    #[test]
    fn the_order_of_the_members_does_not_matter(
        history in histories(),
        bits in 0u32..=7,
    ) {
        let mut ring = empty(bits);
        let mut mirror = empty(bits);
        for (replicas, members) in history {
            ring = ring.next(replicas, members.clone()).unwrap();
            mirror = mirror.next(replicas, members.into_iter().rev()).unwrap();
            prop_assert_eq!(&ring, &mirror);
        }
    }

    #[test]
    fn an_unchanged_membership_moves_nothing(history in histories(), bits in 0u32..=7) {
        let mut ring = empty(bits);
        for (replicas, members) in history {
            ring = ring.next(replicas, members.clone()).unwrap();
            prop_assert_eq!(&ring.next(replicas, members).unwrap(), &ring);
        }
    }

    #[test]
    fn tables_round_trip_and_other_bytes_are_refused(
        members in mixed_members(0..12),
        bits in 0u32..=5,
        replicas in 1usize..=4,
        damage in (any::<prop::sample::Index>(), 1u8..),
        other in prop::collection::vec(any::<u8>(), 0..80),
    ) {
        let ring = empty(bits).next(replicas, members.clone()).unwrap();
        let read = |table: &[u8]| {
            PartitionRing::from_table(1 << bits, replicas, members.clone(), table, ring.fingerprint())
        };
        let refused = Err(Error::Table { fingerprint: ring.fingerprint() });
        let mut table = ring.to_table();
        prop_assert_eq!(read(&table), Ok(ring.clone()));
        if other != table {
            prop_assert_eq!(read(&other), refused.clone());
        }
        let longer: Vec<u8> = table.iter().chain([&0]).copied().collect();
        prop_assert_eq!(read(&longer), refused.clone());
        if !table.is_empty() {
            prop_assert_eq!(read(&table[1..]), refused.clone());
            let at = damage.0.index(table.len());
            table[at] ^= damage.1;
            prop_assert_eq!(read(&table), refused);
        }
    }

    #[test]
    fn a_join_or_leave_moves_little(
        members in mixed_members(2..40),
        replicas in 1usize..=5,
        at: prop::sample::Index,
    ) {
        let one = at.get(&members).id;
        let rest: Vec<Member> = members.iter().filter(|member| member.id != one).cloned().collect();
        for (before, after) in [(&members, &rest), (&rest, &members)] {
            let current = empty(9).next(replicas, before.clone()).unwrap();
            let next = current.next(replicas, after.clone()).unwrap();
            let moved = diff(&current, &next).unwrap().len();
            let least = least_moves(&current, &next);
            prop_assert!(moved >= least, "{} for {}", moved, least);
            // The lower bound ignores which member can take a partition from which, so it is loose
            // for uneven weights in uneven zones.
            prop_assert!(moved <= 2 * least + 16, "{} for {}", moved, least);
        }
    }
}

/// Returns the least number of moves from `current` to any table with the same rounded shares.
fn least_moves(current: &PartitionRing, next: &PartitionRing) -> usize {
    let partitions = f64::from(next.partitions());
    let copies = next.replication_factor().min(next.members().len());
    let mut wanted = 0;
    let mut kept = 0;
    for node in Balance::of(next).nodes {
        let held = owned(current, node.id);
        let share = node.feasible * partitions;
        wanted += ((share - 1e-3).floor() as usize).saturating_sub(held);
        kept += held.min((share + 1e-3).ceil() as usize);
    }
    wanted.max((copies * next.partitions() as usize).saturating_sub(kept))
}

/// The numbers for which the placement was chosen, at sizes that are fast enough for a test.
#[test]
fn a_join_and_a_leave_move_the_least_with_any_weights_and_zones() {
    for (nodes, bits) in [(4, 6), (10, 10), (100, 14)] {
        for weights in [&[100][..], &[100, 200, 400]] {
            for zones in [1, 3] {
                let members = |numbers: std::ops::Range<usize>| {
                    let member = |number: usize| {
                        let weight =
                            NonZeroU32::new(weights[number / zones % weights.len()]).unwrap();
                        let zone = (number % zones).to_string();
                        Member::new(NodeId(number as u64))
                            .with_weight(weight)
                            .with_zone(zone)
                    };
                    numbers.map(member).collect::<Vec<_>>()
                };
                let ring = empty(bits).next(3, members(0..nodes)).unwrap();
                let moves = |next: &PartitionRing| diff(&ring, next).unwrap().len();
                let join = ring.next(3, members(0..nodes + 1)).unwrap();
                let newcomer = owned(&join, NodeId(nodes as u64));
                assert!(
                    moves(&join) * 100 <= newcomer * 103,
                    "{} for {newcomer}",
                    moves(&join)
                );
                let leave = ring.next(3, members(1..nodes)).unwrap();
                let leaver = owned(&ring, NodeId(0));
                assert!(
                    moves(&leave) * 100 <= leaver * 103,
                    "{} for {leaver}",
                    moves(&leave)
                );
            }
        }
    }
}

#[test]
fn balance_and_movement_stay_the_same_through_a_long_history() {
    let mut ring = empty(10)
        .next(3, (0..20).map(|id| Member::new(NodeId(id))))
        .unwrap();
    let mut moved = 0;
    let mut least = 0;
    for turn in 0..200u64 {
        // The oldest node leaves and a new one joins; now and then only one of the two.
        let leaves = turn % 3 != 0 || ring.members().len() > 22;
        let joins = turn % 5 != 0 || ring.members().len() < 18;
        let members = ring.members().iter().skip(usize::from(leaves)).cloned();
        let members: Vec<Member> = members
            .chain(joins.then(|| Member::new(NodeId(100 + turn))))
            .collect();
        let next = ring.next(3, members).unwrap();
        moved += diff(&ring, &next).unwrap().len();
        least += least_moves(&ring, &next);
        assert!(Balance::of(&next).excess() < 1.01);
        ring = next;
    }
    assert!(moved * 100 <= least * 102, "{moved} for {least}");
}
