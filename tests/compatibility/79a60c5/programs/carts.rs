//! A shop embeds a node, and merges the siblings of a cart through the client.

use std::time::Duration;

use dynamokv::{EngineKind, Node, NodeConfig};
use dynamokv_client::{Client, ClientConfig};

/// Long enough for a loaded machine.
const WAIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut config = NodeConfig::default();
    config.listen = "127.0.0.1:0".to_owned();
    config.engine = EngineKind::Memory;
    config.bootstrap = true;
    config.replicas = 1;
    config.read_quorum = 1;
    config.write_quorum = 1;
    let node = Node::builder(config).start().await?;
    assert!(node.settled(WAIT).await);

    let patient = ClientConfig {
        timeout: WAIT,
        attempt_timeout: WAIT / 2,
        connect_timeout: WAIT / 2,
        ..ClientConfig::default()
    };
    let carts = Client::connect_with(patient, [node.address()])
        .await?
        .in_keyspace("carts");

    let empty = carts.get("ann").await?;
    carts.put_with("ann", "milk", &empty.context).await?;
    carts.put_with("ann", "eggs", &empty.context).await?;
    let both = carts.get("ann").await?;
    assert_eq!(both.values.len(), 2);

    carts.put_with("ann", "eggs, milk", &both.context).await?;
    assert_eq!(carts.get("ann").await?.one().unwrap().bytes, "eggs, milk");
    Ok(())
}
