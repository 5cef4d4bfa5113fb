//! A node that lacks the required feature is kept out for one generation.

use std::time::Instant;

use crate::support::{Cluster, SECOND, address, exchange, local, machine, machine_of};
use dynamokv_gossip_core::{Error, Gossip, KEY_FEATURES, Refusal};
use dynamokv_ring::NodeId;

fn with_features(mut node: Gossip, features: &str) -> Gossip {
    node.set_kv(KEY_FEATURES, features).unwrap();
    node
}

#[test]
fn an_outdated_node_counts_as_down_and_sees_the_others_as_down() {
    let mut cluster = Cluster::of(3, 1);
    for (id, features) in [(1, "a,b"), (2, "a,b"), (3, "a,bb")] {
        cluster.node(id).set_kv(KEY_FEATURES, features).unwrap();
    }
    cluster.run(SECOND * 20);
    assert!(cluster.all(|node| node.live_count() == 3));

    for id in [1, 2] {
        cluster.node(id).require_feature("b");
        assert!(!cluster.node(id).is_live(NodeId(3)));
    }
    cluster.run(SECOND * 60);
    for _ in 0..60 {
        cluster.run(SECOND);
        let live = [1, 2, 3].map(|id| cluster.node(id).live_count());
        assert_eq!(live, [2, 2, 1]);
    }
}

#[test]
fn the_next_start_of_an_outdated_node_is_heard() {
    let now = Instant::now();
    let mut new = with_features(machine(1, &[], now), "b");
    new.require_feature("b");

    let mut old = with_features(machine(2, &[1], now), "a");
    exchange(&mut old, &mut new, now);
    let errors = exchange(&mut old, &mut new, now);
    assert_eq!(errors, [Error::Outdated { id: NodeId(2) }]);
    assert_eq!(errors[0].refusal(), Refusal::FormatTooOld);
    let outdated = new.outdated().map(|state| state.profile.address.clone());
    assert_eq!(Vec::from_iter(outdated), [address(2)]);

    let generation = old.local().generation + 1;
    let mut upgraded = with_features(machine_of(local(2, generation), &[1], now), "b");
    assert_eq!(exchange(&mut upgraded, &mut new, now), []);
    assert!(new.is_live(NodeId(2)) && new.outdated().count() == 0);
}
