//! A checked ring refuses weights that are too small, and otherwise places keys as any ring does.

use dynamokv_ring::{Error, Member, NodeId, Placement, Token, TokenRing};

fn servers(weights: [u32; 3]) -> impl Iterator<Item = Member> {
    (1..)
        .zip(weights)
        .map(|(id, weight)| Member::new(NodeId(id)).with_weight(weight.try_into().unwrap()))
}

#[test]
fn main() {
    let refused = TokenRing::checked(128, 2, servers([1, 2, 4]));
    assert!(matches!(refused, Err(Error::SmallWeights { .. })));

    let checked = TokenRing::checked(128, 2, servers([100, 200, 400])).unwrap();
    let plain = TokenRing::new(128, 2, servers([100, 200, 400])).unwrap();
    for key in 0..24 {
        let token = Token::of(b"", &[key]);
        assert_eq!(checked.owners(token), plain.owners(token));
    }
}
