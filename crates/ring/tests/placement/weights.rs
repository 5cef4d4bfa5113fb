//! Small weights give their shares, or are refused.

use dynamokv_ring::{Balance, Error, NamedRing, Placement, Result, TokenRing};

#[test]
fn equal_partitions_give_the_shares_on_any_scale() {
    for unit in [1, 100] {
        let stateless = NamedRing::new(1024, 1, members(unit)).unwrap();
        assert_shares(&stateless);
        assert_shares(&stateless.next(1, members(unit)).unwrap());
    }
}

#[test]
fn a_checked_token_ring_gives_the_shares_or_refuses_the_weights() {
    for vnodes in [1, 16, 100, 128, 1000] {
        let refused = classic(vnodes, members(1)).unwrap_err();
        assert_eq!(refused, Error::SmallWeights { weight: 1 });
        assert!(refused.to_string().contains("multiply all weights by 100"));
    }
    assert_shares(&classic(128, members(100)).unwrap());
    assert_shares(&classic(10_000, members(1)).unwrap());
}

#[test]
fn an_ordinary_member_does_not_excuse_small_weights() {
    let mixed = [("a", 1), ("b", 2), ("c", 4), ("d", 100)];
    let refused = classic(128, mixed).unwrap_err();
    assert_eq!(refused, Error::SmallWeights { weight: 1 });

    let scaled = classic(128, mixed.map(|(name, weight)| (name, 100 * weight))).unwrap();
    for load in Balance::of(scaled.placement()).nodes {
        assert!((0.8..1.2).contains(&(load.owned / load.share)), "{load:?}");
    }
}

#[test]
fn a_checked_token_ring_takes_light_members_whose_shares_are_right() {
    classic(128, [("alone", 1)]).unwrap();
    classic(128, [("half", 50), ("ordinary", 100)]).unwrap();
    classic(1024, [("small", 8), ("large", 32)]).unwrap();
}

fn members(unit: u32) -> [(&'static str, u32); 3] {
    [("one", unit), ("two", 2 * unit), ("four", 4 * unit)]
}

fn classic<const N: usize>(vnodes: u32, members: [(&str, u32); N]) -> Result<NamedRing<TokenRing>> {
    NamedRing::with_placement(members, |all| TokenRing::checked(vnodes, 1, all))
}

fn assert_shares(ring: &NamedRing<impl Placement>) {
    for (name, fair) in members(1000) {
        let keys = (0..7000_u32).filter(|key| ring.owner(key.to_le_bytes()) == Some(name));
        let share = keys.count() as u32;
        assert!(share.abs_diff(fair) <= fair / 5, "{name}: {share} keys");
    }
}
