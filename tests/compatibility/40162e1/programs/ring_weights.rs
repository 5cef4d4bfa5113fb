//! Servers are weighted by their cores. Their keys must stay where they are.

use dynamokv_ring::{Member, NodeId, Placement, Token, TokenRing};

/// Returns the owners of 24 keys, one digit for each.
fn places(vnodes: u32, cores: [u32; 3]) -> String {
    let server =
        |(id, cores): (u64, u32)| Member::new(NodeId(id)).with_weight(cores.try_into().unwrap());
    let ring = TokenRing::new(vnodes, 1, (1..).zip(cores).map(server)).unwrap();

    let owners = (0..24).flat_map(|key| ring.owners(Token::of(b"", &[key])));
    owners.map(|owner| owner.0.to_string()).collect()
}

#[test]
fn main() {
    assert_eq!(places(1024, [8, 16, 32]), "213133313331131233122132");
    assert_eq!(places(6400, [1, 1, 1]), "221111111131321211133122");
    assert_eq!(places(128, [1, 2, 4]), "322322213223232232333232");
}
