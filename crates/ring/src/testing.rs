//! The conformance suite of [`Placement`].

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::{PartitionId, Placement};

/// Checks the rules of [`Placement`] in each partition.
///
/// # Panics
/// With the rule that is broken.
pub fn check_placement(placement: &dyn Placement) {
    let members = Vec::from_iter(placement.members().iter().map(|member| member.id));
    assert!(
        members.is_sorted_by(|a, b| a < b),
        "members must be distinct, and sorted by id"
    );

    let mut next = Some(0);
    for partition in placement.partition_ids() {
        let range = placement.range_of(partition);
        let follows = Some(range.first.0) == next && range.first <= range.last;
        assert!(
            follows,
            "partition {partition} must begin where the last one ends"
        );
        next = range.last.0.checked_add(1);

        let owners = placement.owners_of(partition);
        let wanted = placement.replication_factor().min(members.len());
        assert_eq!(
            owners.len(),
            wanted,
            "partition {partition} must have min(N, members) owners"
        );

        let ranking = placement.ranking_of(partition);
        let is_whole = ranking.len() == members.len()
            && BTreeSet::from_iter(&ranking).into_iter().eq(&members);
        assert!(
            is_whole,
            "the ranking of {partition} must have each member once"
        );
        assert!(
            ranking.starts_with(owners),
            "the ranking of {partition} must begin with its owners"
        );

        for edge in [range.first, range.last] {
            let is_within = placement.partition_of(edge) == partition
                && placement.owners(edge) == owners
                && placement.ranking(edge) == ranking;
            assert!(is_within, "the tokens of {partition} must lead to it");
        }
    }

    assert_eq!(next, None, "the partitions must cover all tokens");
    let beyond = PartitionId(placement.partitions());
    assert!(
        placement.owners_of(beyond).is_empty(),
        "an unknown partition must have no owners"
    );
}
