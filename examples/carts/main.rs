//! A web service whose copies share shopping carts. Each copy has a node in its own process, which
//! keeps the data in memory.
//!
//! The arguments are the address of the service, that of its node, and those of all nodes:
//!
//! ```sh
//! nodes="127.0.0.1:7071 127.0.0.1:7072 127.0.0.1:7073"
//! for n in 1 2 3; do cargo run --example carts 127.0.0.1:808$n 127.0.0.1:707$n $nodes & done
//! curl -X PUT localhost:8081/carts/ada/milk
//! curl localhost:8083/carts/ada
//! ```

mod routes;

use std::error::Error;
use std::time::Duration;

use dynamokv::{KeyspaceSettings, Node, StopSignal};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [address, own_node, all_nodes @ ..] = arguments.as_slice() else {
        return Err("usage: carts ADDRESS OWN-NODE NODE...".into());
    };

    let node = Node::embedded("carts")
        .listen(own_node)
        .seeds(all_nodes)
        .expect(all_nodes.len())
        .in_memory()
        .remove_after(Duration::from_secs(30))
        .keyspace("carts", KeyspaceSettings::default())
        .start()
        .await?;

    // The port opens once this copy has its data, so a rollout that waits for it loses no cart.
    node.wait_until_next_may_go(Duration::from_secs(300))
        .await?;

    let mut stop = StopSignal::new()?;
    let listener = TcpListener::bind(address).await?;
    println!("carts are served on {}", listener.local_addr()?);

    let service = axum::serve(listener, routes::routes(&node.client()))
        .with_graceful_shutdown(async move { drop(stop.received().await) });
    let served: Result<(), Box<dyn Error>> = tokio::select! {
        served = service => served.map_err(Into::into),
        reason = node.ended() => Err(reason.into()),
    };

    node.shutdown().await?;
    served
}
