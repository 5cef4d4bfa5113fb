//! Two sites whose seed was retired lose their link for 26 hours, and find each other again.

use dynamokv_ring::NodeId;

use super::peers::Peers;

#[test]
fn main() {
    let mut peers = Peers::met(3);
    assert!(peers.nodes[1].is_live(NodeId(2)));

    peers.run(26 * 60, |_, _| false);
    assert!(!peers.nodes[1].is_live(NodeId(2)));

    peers.run(24 * 60, |from, to| from != 0 && to != 0);
    assert!(peers.nodes[1].is_live(NodeId(2)));
}
