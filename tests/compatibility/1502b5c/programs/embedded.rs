//! A node in this process, and a client of it.

use std::time::{Duration, Instant};

use dynamokv::{EngineKind, Node, NodeConfig};
use dynamokv_client::{Client, ClientConfig, Error, Result};
use tokio::time::{sleep, timeout};

/// Long enough for a loaded machine.
const WAIT: Duration = Duration::from_secs(60);

/// Runs a program on an empty node.
///
/// A node closes its connections after a stall, which leaves the outcome of an addition unknown.
/// An addition cannot be retried, so the program then begins again on a new node.
pub async fn run(program: impl AsyncFn(Client) -> Result<()>) {
    for _ in 0..20 {
        let node = start().await;
        let attempt = async { program(connect(&node).await?).await };

        match timeout(5 * WAIT, attempt).await.expect("the program hangs") {
            Err(error) if is_transient(&error) => eprintln!("beginning again: {error}"),
            result => return result.unwrap(),
        }
    }
    panic!("each attempt has ended with a transient error");
}

fn is_transient(error: &Error) -> bool {
    matches!(
        error,
        Error::NotApplied(_) | Error::Unknown(_) | Error::Overloaded(_)
    )
}

async fn start() -> Node {
    let mut config = NodeConfig::default();
    config.listen = "127.0.0.1:0".to_owned();
    config.engine = EngineKind::Memory;
    config.single = true;

    let node = Node::builder(config).start().await.unwrap();
    assert!(node.wait_until_stable(2 * WAIT).await);
    node
}

async fn connect(node: &Node) -> Result<Client> {
    let mut config = ClientConfig::default();
    config.timeout = WAIT;
    config.attempt_timeout = WAIT / 2;
    config.connect_timeout = WAIT / 2;
    let client = Client::connect_with(config, [node.address()]).await?;

    // A new cluster refuses counters, sets and maps until their switch is on.
    let began = Instant::now();
    loop {
        match client.set("probe").add(["member"]).await {
            Err(_) if began.elapsed() < WAIT => sleep(Duration::from_millis(50)).await,
            result => return result.map(|_| client),
        }
    }
}
