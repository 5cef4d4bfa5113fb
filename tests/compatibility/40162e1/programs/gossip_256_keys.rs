//! A node has a key for each of 256 shards. It gives one up, and takes it again days later.

use dynamokv_ring::NodeId;

use super::peers::Peers;

#[test]
fn main() {
    let mut peers = Peers::met(2);
    for shard in 0..256 {
        peers.nodes[1]
            .set_kv(format!("shard{shard}"), "mine")
            .unwrap();
    }
    peers.nodes[1].set_kv("shard7", "").unwrap();
    peers.run(72 * 60, |_, _| true);

    peers.nodes[1].set_kv("shard7", "again").unwrap();
    peers.run(5, |_, _| true);
    assert_eq!(peers.nodes[0].kv(NodeId(1), "shard7"), Some("again"));
}
