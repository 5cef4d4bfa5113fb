//! A router has stored keys on five servers, and must find them there again.

use dynamokv_ring::{Member, NodeId, PartitionRing, Placement, Token, TokenRing};

/// Returns the owners of twelve keys, one digit for each.
fn places(ring: &impl Placement) -> String {
    let owners = (0..12).flat_map(|key| ring.owners(Token::of(b"files", &[key])));
    owners.map(|owner| owner.0.to_string()).collect()
}

#[test]
fn main() {
    let servers = || (1..=5).map(|id| Member::new(NodeId(id)));
    let equal = PartitionRing::new(256, 2, servers()).unwrap();
    let classic = TokenRing::new(128, 2, servers()).unwrap();

    assert_eq!(places(&equal), "321332313431252324535332");
    assert_eq!(places(&classic), "431435355423423212155423");
}
