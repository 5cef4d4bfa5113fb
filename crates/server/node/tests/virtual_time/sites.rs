//! Two sites with two copies in each: quorums of two never wait for the far site.

use std::collections::BTreeSet;

use dynamokv_client::{Client, Context, Options};
use dynamokv_testkit::by_tier;
use tokio::time::Instant;

use super::client::{ToNodes, connect};
use super::cluster::{Network, Node, ROUND_TRIP, members, site_of};

/// Returns a client in each site, with R = W = `quorum`.
async fn clients(nodes: &[Node], quorum: u32) -> Vec<Client<ToNodes>> {
    let mut clients = Vec::new();
    for site in BTreeSet::from_iter(nodes.iter().map(|node| site_of(node.id()))) {
        let client = connect(nodes, Some(site)).await;
        clients.push(client.with_zone(site).with(Options {
            r: Some(quorum),
            w: Some(quorum),
            ..Options::default()
        }));
    }
    clients
}

fn keys() -> usize {
    by_tier(10, 50)
}

/// Runs a request for each key from each site, and returns how many have waited for the far site.
async fn far_waits(
    clients: &[Client<ToNodes>],
    request: impl AsyncFn(&Client<ToNodes>, String),
) -> usize {
    let mut waits = 0;
    for (site, client) in clients.iter().enumerate() {
        for number in 0..keys() {
            let start = Instant::now();
            request(client, format!("{site} {number}")).await;
            waits += usize::from(start.elapsed() >= ROUND_TRIP / 2);
        }
    }
    waits
}

async fn write(client: &Client<ToNodes>, key: String) {
    client.put_with(key, "v", &Context::new()).await.unwrap();
}

async fn read(client: &Client<ToNodes>, key: String) {
    let found = client.get(key).await.unwrap();
    assert_eq!(found.value().unwrap().unwrap().bytes, "v");
}

/// Starts clusters with two and with three nodes in each site.
async fn clusters() -> [Vec<Node>; 2] {
    [
        members::<4>(4, &Network::of_two_sites()).await.into(),
        members::<6>(4, &Network::of_two_sites()).await.into(),
    ]
}

#[tokio::test(start_paused = true)]
async fn no_write_of_two_copies_waits_for_the_far_site() {
    for nodes in clusters().await {
        assert_eq!(far_waits(&clients(&nodes, 2).await, write).await, 0);
        assert_eq!(
            far_waits(&clients(&nodes, 3).await, write).await,
            2 * keys()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_read_of_two_copies_waits_for_the_far_site() {
    for nodes in clusters().await {
        far_waits(&clients(&nodes, 4).await, write).await;
        assert_eq!(far_waits(&clients(&nodes, 3).await, read).await, 2 * keys());
        assert_eq!(far_waits(&clients(&nodes, 2).await, read).await, 0);
    }
}
