//! The ranges that move between two placements are those of a look-up of each token.

use std::collections::BTreeSet;

use dynamokv_ring::{NodeId, Placement, Token, diff_ranges};
use proptest::prelude::*;

use crate::common::{mixed_members, placements};

/// Returns both ends of each partition.
fn edges(ring: &dyn Placement) -> impl Iterator<Item = Token> {
    let ranges = ring.partition_ids().map(|id| ring.range_of(id));
    ranges.flat_map(|range| [range.first, range.last])
}

fn check(current: &dyn Placement, next: &dyn Placement) {
    let moves = diff_ranges(current, next);

    for pair in moves.windows(2) {
        assert!(pair[0].range.last < pair[1].range.first);
        let touch = pair[0].range.last.0 + 1 == pair[1].range.first.0;
        assert!(!touch || pair[0].before != pair[1].before || pair[0].after != pair[1].after);
    }

    let ends = moves.iter().map(|step| step.range);
    let ends = ends.flat_map(|range| [range.first, range.last]);
    let tokens = edges(current).chain(edges(next)).chain(ends);
    let around = |Token(token)| [token.wrapping_sub(1), token, token.wrapping_add(1)];
    for token in tokens.flat_map(around).map(Token) {
        let before: BTreeSet<NodeId> = current.owners(token).iter().copied().collect();
        let after: BTreeSet<NodeId> = next.owners(token).iter().copied().collect();
        let found = moves.iter().find(|step| step.range.contains(token));
        assert_eq!(found.is_some(), before != after, "{token}");

        if let Some(step) = found {
            assert_eq!(step.before, current.owners(token));
            assert_eq!(step.after, next.owners(token));
            assert_eq!(BTreeSet::from_iter(step.added()), &after - &before);
            assert_eq!(BTreeSet::from_iter(step.removed()), &before - &after);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn exactly_the_tokens_with_other_owners_move(
        members in mixed_members(0..7),
        leaving in 0usize..3,
        joining in 0usize..3,
        bits in prop::array::uniform2(0u32..=4),
        replicas in prop::array::uniform2(1usize..=3),
    ) {
        let before = &members[joining.min(members.len())..];
        let after = &members[..members.len().saturating_sub(leaving)];
        let rings_after = placements(bits[1], replicas[1], after);
        for current in placements(bits[0], replicas[0], before) {
            for next in &rings_after {
                check(&*current, &**next);
            }
        }
    }
}
