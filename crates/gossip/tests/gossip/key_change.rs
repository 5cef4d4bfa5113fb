//! The shared key of a running cluster changes, over UDP on the loopback interface.

use std::time::Duration;

use dynamokv_gossip::{Discovery, Keyring, Problem, Result, UdpTransport, Update};

use crate::discovery::{ANY, advance_in_small_steps, node, until};

const OLD: [u8; 32] = [1; 32];
const NEW: [u8; 32] = [2; 32];
const STEPS: [fn(&Keyring) -> Result<()>; 3] = [
    |keys| keys.add(NEW),
    |keys| keys.set_primary(NEW),
    |keys| keys.remove(OLD),
];

async fn start(name: &str, keys: &Keyring, seed: Option<&Discovery>) -> Discovery {
    let udp = UdpTransport::bind(ANY).await.unwrap();
    let seed = seed.map_or(udp.address().to_string(), Discovery::address);
    let builder = node("c", name).seed(seed);
    builder.start(udp.with_keyring(keys.clone())).unwrap()
}

/// Sets a value on each node, and waits until each has it from all others.
async fn exchange(nodes: &[Discovery], value: &str) {
    for node in nodes {
        node.set("k", value).unwrap();
    }

    let has_all = |node: &Discovery| {
        let peers = node.peers();
        let informed = peers.iter().filter(|peer| peer.value("k") == Some(value));
        informed.count() == nodes.len() - 1
    };
    let spread = async {
        while !nodes.iter().all(has_all) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(60), spread).await;
    assert!(in_time.is_ok(), "the group is split at {value}");
}

#[tokio::test(start_paused = true)]
async fn the_group_never_splits_while_its_key_changes() {
    advance_in_small_steps();
    let keyrings = [OLD; 3].map(Keyring::new);
    let mut nodes = Vec::new();
    for (name, keys) in ["web", "db", "mail"].into_iter().zip(&keyrings) {
        nodes.push(start(name, keys, nodes.first()).await);
    }
    exchange(&nodes, "the start").await;

    for (number, step) in STEPS.iter().enumerate() {
        for (index, keys) in keyrings.iter().enumerate() {
            step(keys).unwrap();
            exchange(&nodes, &format!("step {number} of node {index}")).await;
        }
    }

    // A node with one key joins, as after a restart.
    let udp = UdpTransport::bind(ANY).await.unwrap();
    let late = node("c", "late").seed(nodes[0].address());
    nodes.push(late.start(udp.with_key(NEW)).unwrap());
    exchange(&nodes, "the end").await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_key_is_refused() {
    advance_in_small_steps();
    let keys = Keyring::new(OLD);
    let seed = start("seed", &keys, None).await;
    for step in STEPS {
        step(&keys).unwrap();
    }

    // This node could read a response, so only the seed can be the one that refuses.
    let stale_keys = Keyring::new(OLD);
    stale_keys.add(NEW).unwrap();
    let stale = start("stale", &stale_keys, Some(&seed)).await;
    let is_alone = |update: &_| matches!(update, Update::Problem(Problem::NoSeedAnswers { .. }));
    until(&mut stale.updates(), is_alone).await;
    assert_eq!(seed.handle().metrics().messages_received, 0);

    stale_keys.set_primary(NEW).unwrap();
    exchange(&[seed, stale], "the new key").await;
}
