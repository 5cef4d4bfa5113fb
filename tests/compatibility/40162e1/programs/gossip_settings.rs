//! A program that embeds a node reads its keyspaces.

use super::embedded::Embedded;

#[tokio::test]
async fn main() {
    let (embedded, result) = Embedded::after(&[("keyspace/carts", "strict")]).await;
    result.unwrap();

    let gossip = embedded.node.parts().gossip();
    let keyspaces = gossip.with(|gossip| gossip.settings().keyspaces());
    assert!(keyspaces["carts"].strict);
}
