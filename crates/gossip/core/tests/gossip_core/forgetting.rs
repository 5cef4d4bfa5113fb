//! Deleted keys and dead nodes go for good, under churn and faults in virtual time.

use std::collections::{BTreeMap, BTreeSet};

use crate::support::*;
use crate::tier::by_tier;
use dynamokv_gossip_core::{Event, Gossip, NodeId, Refusal};

const FORGET_S: u32 = 64;

fn start(cluster: &mut Cluster, id: u64, generation: u64) {
    let mut node = machine_of(local(id, generation), &[1], cluster.now);
    node.set_forget_after(FORGET_S * SECOND).unwrap();
    cluster.add(node);
}

/// Returns the heap of a node and its traffic in 100 s, in bytes, some time after `visitors`
/// short-lived nodes and ten times as many deleted keys.
fn after_churn(visitors: u64) -> (i64, u64) {
    let mut cluster = Cluster::new(1);
    (1..=3).for_each(|id| start(&mut cluster, id, 1));
    cluster.node(1).set_kv("port", "80").unwrap();
    for visitor in 0..visitors {
        let now = cluster.now;
        let mut node = machine(10 + visitor, &[1], now);
        let mut message = syn_of(&mut node, address(1), now);
        message = cluster.node(1).handle(now, message).unwrap().unwrap();
        message = node.handle(now, message).unwrap().unwrap();
        cluster.node(1).handle(now, message).unwrap();
        assert!(cluster.node(1).is_live(node.id()));
        for key in (0..10).map(|job| format!("job{visitor}-{job}")) {
            cluster.node(1).set_kv(&key, "running").unwrap();
            cluster.node(1).set_kv(&key, "").unwrap();
        }
        cluster.run(SECOND / 2);
        cluster.events.clear();
    }
    cluster.run(4 * FORGET_S * SECOND);
    assert!(cluster.all(|node| node.members().count() == 3));
    assert!(cluster.all(|node| node.kv(NodeId(1), "port") == Some("80")));
    cluster.sent.clear();
    cluster.run(100 * SECOND);
    let node = cluster.nodes.remove(&NodeId(1));
    let heap = -allocation_counter::measure(|| drop(node)).bytes_current;
    (heap, cluster.sent[&NodeId(1)].1)
}

fn churn_leaves_nothing(visitors: u64) {
    let fresh = after_churn(0);
    let used = after_churn(visitors);
    println!("bytes of heap and of traffic: fresh {fresh:?}, used {used:?}");
    // The collection and 64 addresses stay, and heartbeats are greater numbers.
    assert!(used.0 <= fresh.0 + 128 + 64 * 40 && used.1 <= fresh.1 + fresh.1 / 10);
}

#[test]
fn a_node_is_as_new_after_churn() {
    churn_leaves_nothing(by_tier(200, 1_000));
}

#[test]
#[ignore = "not checked: takes minutes; `make verify-all` runs it"]
fn a_node_is_as_new_after_100_000_nodes_and_a_million_keys() {
    churn_leaves_nothing(100_000);
}

fn entries(node: &Gossip, of: u64) -> Option<BTreeMap<String, String>> {
    let entries = node.member(NodeId(of))?.entries();
    Some(entries.map(|(k, v)| (k.into(), v.into())).collect())
}

/// Node 1 sets keys, each once, and deletes them. Node 5 dies. The oracle is a map.
#[test]
fn nothing_returns_under_loss_partitions_pauses_and_restarts() {
    for seed in 0..by_tier(2, 20) {
        let mut cluster = Cluster::new(seed);
        cluster.loss = 15;
        cluster.doubled = 10;
        cluster.refuses = false;
        (1..=5).for_each(|id| start(&mut cluster, id, 1));
        cluster.run(20 * SECOND);
        cluster.crash(5);
        let mut oracle = BTreeMap::new();
        // The oldest key that each node was seen to have, since it last learned of node 1.
        let mut oldest: BTreeMap<u64, String> = BTreeMap::new();
        for second in 0..400 {
            for job in 0..cluster.below(30) {
                let key = format!("{second:03}-{job:02}");
                cluster.node(1).set_kv(&key, "v").unwrap();
                oracle.insert(key, "v".to_owned());
                while oracle.len() > 200 {
                    let (key, _) = oracle.pop_first().unwrap();
                    cluster.node(1).set_kv(key, "").unwrap();
                }
            }
            let id = 2 + cluster.below(3);
            match cluster.below(60) {
                0 => drop(cluster.island.insert(NodeId(id), 1)),
                1 => cluster.island.clear(),
                2 => drop(cluster.paused.insert(NodeId(id), cluster.now + 90 * SECOND)),
                3 => {
                    start(&mut cluster, id, 2 + second);
                    oldest.remove(&id);
                }
                _ => {}
            }
            cluster.run(SECOND);
            for (at, event) in std::mem::take(&mut cluster.events) {
                let is_back = event == Event::Joined(NodeId(5)) && second > FORGET_S.into();
                assert!(!is_back, "seed {seed}: a dead node returned at {at}");
                if event == Event::Forgotten(NodeId(1)) {
                    oldest.remove(&at.0);
                }
            }
            for id in 2..=4 {
                let known = cluster.node(id).member(NodeId(1));
                if let Some((key, _)) = known.and_then(|state| state.entries().min()) {
                    let key = key.to_owned();
                    let before = oldest.insert(id, key.clone());
                    assert!(before <= Some(key), "seed {seed}: a deleted key returned");
                }
            }
        }
        cluster.island.clear();
        cluster.run(4 * FORGET_S * SECOND);
        let agrees = |node: &Gossip| {
            entries(node, 1).as_ref() == Some(&oracle) && node.members().count() == 4
        };
        assert!(cluster.all(agrees), "seed {seed}");
    }
}

#[test]
fn groups_that_forgot_each_other_meet_again_without_their_seed() {
    for seed in 0..by_tier(3, 10) {
        let mut cluster = Cluster::new(seed);
        (1..=5).for_each(|id| start(&mut cluster, id, 1));
        cluster.run(20 * SECOND);
        cluster.crash(1);
        cluster.island.extend([(NodeId(4), 1), (NodeId(5), 1)]);
        cluster.run(3 * FORGET_S * SECOND);
        assert!(cluster.all(|node| node.members().count() == 2));

        cluster.island.clear();
        cluster.run(60 * SECOND);
        assert!(cluster.all(|node| node.live_count() == 4), "seed {seed}");
    }
}

#[test]
fn an_address_is_given_up_after_a_stop_or_a_refusal_by_another_cluster() {
    let mut cluster = Cluster::new(1);
    (1..=4).for_each(|id| start(&mut cluster, id, 1));
    cluster.run(20 * SECOND);
    cluster.node(2).announce_stop();
    cluster.run(5 * SECOND);
    (2..=4).for_each(|id| cluster.crash(id));
    cluster.run(2 * FORGET_S * SECOND);

    let now = cluster.now;
    let node = cluster.node(1);
    node.refused(&address(3), Refusal::WrongClusterName);
    let sent = (1..500).flat_map(|round| node.tick(now + round * SECOND));
    let contacted: BTreeSet<String> = sent.map(|outgoing| outgoing.to).collect();
    assert_eq!(contacted, BTreeSet::from([address(4)]));
}
