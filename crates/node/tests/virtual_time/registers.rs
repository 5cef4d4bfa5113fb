//! A linearizable write has a known outcome if no node fails and no other client writes its key.

use std::time::Duration;

use dynamokv::Parts;
use dynamokv::storage::ObjectKey;
use dynamokv::vclock::CausalContext;
use tokio::time::sleep;

use crate::network::{Network, members, put, set_keyspace};

async fn cluster(network: &Network) -> [Parts<Network>; 3] {
    let nodes = members(3, network).await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    nodes
}

fn keys() -> impl Iterator<Item = ObjectKey> {
    (0..200).map(|number| ObjectKey::new("locks", number.to_string()).unwrap())
}

/// Writes through the first node, with 300 ms between the phases. Many such writes in a row meet
/// several sweeps.
async fn put_slowly(network: &Network, nodes: &[Parts<Network>], key: &ObjectKey) {
    let delay = Duration::from_millis(300);
    let slow = nodes.iter().map(|node| (node.id(), delay));
    network.delays.lock().extend(slow);
    put(&nodes[0], key, Some("v"), CausalContext::new()).await;
    network.delays.lock().clear();
}

/// Between the phases of its first write, a key has no value, like one that may be forgotten.
#[tokio::test(start_paused = true)]
async fn a_key_is_not_forgotten_while_it_is_created() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    for key in keys() {
        put_slowly(&network, &nodes, &key).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_does_not_outbid_a_write_until_its_time_is_over() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    // The owners become voters, so that two are a quorum.
    sleep(Duration::from_secs(30)).await;
    for key in keys() {
        network.apart.lock().insert(nodes[2].id());
        put(&nodes[1], &key, Some("missed"), CausalContext::new()).await;
        network.apart.lock().clear();
        put_slowly(&network, &nodes, &key).await;
    }
}
