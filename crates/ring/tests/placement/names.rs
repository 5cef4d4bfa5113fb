//! Members with names are placed as their ids are.

use std::num::NonZeroU32;

use dynamokv_ring::{Error, Member, NamedMember, NamedRing, NodeId, PartitionRing, Placement};
use dynamokv_ring::{Token, TokenRing};
use proptest::prelude::*;

/// Two names with the same XXH3-64.
const COLLIDING: [&str; 2] = [
    "35920a0730b9aad4fedf68440966276f212a67cd5c16f93106e9710fa1c16c18",
    "23968c178a122e60a9a1dcb580b4d2523209d0953ff8dcf50eb993426b457130",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn look_ups_return_the_names_of_the_ids_that_the_ring_chooses(
        nodes in prop::collection::btree_map(".{0,12}", (1u32..400, 0u8..3), 0..12),
        key: Vec<u8>,
    ) {
        let named: Vec<NamedMember> = nodes
            .iter()
            .map(|(name, &(weight, zone))| {
                NamedMember::new(name).with_weight(weight).with_zone(zone.to_string())
            })
            .collect();
        let by_id = named.iter().map(|member| {
            Member::new(NodeId::from_name(&member.name))
                .with_weight(NonZeroU32::new(member.weight).unwrap())
                .with_zone(member.zone.clone())
        });
        let oracle = PartitionRing::new(64, 3, by_id).unwrap();
        let name = |id| nodes.keys().find(|name| NodeId::from_name(name) == id).unwrap().as_str();
        let ranking: Vec<&str> = oracle.ranking(Token::of(b"", &key)).into_iter().map(name).collect();

        let ring = NamedRing::new(64, 3, named.clone()).unwrap();
        prop_assert_eq!(ring.owner(&key), ranking.first().copied());
        prop_assert!(ring.owners(&key).eq(ranking.iter().copied().take(3)));
        prop_assert_eq!(ring.ranking(&key), ranking);
        let mut members: Vec<NamedMember> = ring.members().collect();
        members.sort();
        prop_assert_eq!(members, named);
    }

    #[test]
    fn a_new_member_of_a_token_ring_moves_only_its_own_keys(
        nodes in prop::collection::btree_map("[a-z]{1,8}", 10u32..400, 1..8),
        weight in 10u32..400,
    ) {
        let ring = |members: Vec<(String, u32)>| {
            NamedRing::with_placement(members, |all| TokenRing::new(16, 1, all)).unwrap()
        };
        let before = ring(nodes.clone().into_iter().collect());
        let after = ring(nodes.into_iter().chain([("NEW".to_owned(), weight)]).collect());
        for key in (0..200_u32).map(u32::to_le_bytes) {
            prop_assert!([before.owner(key), Some("NEW")].contains(&after.owner(key)));
        }
    }
}

#[test]
fn members_that_cannot_be_told_apart_or_have_no_weight_are_refused() {
    let name = "ash".to_owned();
    assert_eq!(
        NamedRing::new(8, 1, ["ash", "birch", "ash"]),
        Err(Error::DuplicateName { name: name.clone() })
    );
    assert_eq!(
        NamedRing::new(8, 1, [("ash", 0)]),
        Err(Error::ZeroWeight { name })
    );

    let [first, second] = COLLIDING.map(str::to_owned);
    let present = NamedRing::new(8, 1, [&first]).unwrap();
    let replaced = present.next(1, [&second]);
    let collision = Err(Error::NameCollision { first, second });
    assert_eq!(NamedRing::new(8, 1, COLLIDING), collision);
    assert_eq!(replaced, collision);
}
