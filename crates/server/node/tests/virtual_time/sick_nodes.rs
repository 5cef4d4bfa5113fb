//! One of five nodes is sick: requests go around it, and readiness tells the truth.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::ring::NodeId;
use dynamokv_api::{Get, Increment, Probe, Request, Response, Store, Trusted, Write};
use dynamokv_testkit::by_tier;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::client::connect;
use super::cluster::{Network, Node, SYNC_EVERY, members, set_keyspace, until};

const SICK: NodeId = NodeId(5);

/// Far more than a healthy request takes in virtual time, and less than any timeout.
const DELAYED: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Unplugged,
    CannotCallOut,
    CutFromTwo,
    SlowDisk,
}

impl Fault {
    const ALL: [Self; 4] = [
        Self::Unplugged,
        Self::CannotCallOut,
        Self::CutFromTwo,
        Self::SlowDisk,
    ];

    fn begin(self, network: &Network, [.., sick]: &[Node; 5]) {
        let outward = |peer| (SICK, NodeId(peer));
        let both_ways = |peer| [outward(peer), (NodeId(peer), SICK)];
        let mut links = network.mute_links.lock();
        match self {
            Self::Unplugged => links.extend((1..=4).flat_map(both_ways)),
            Self::CannotCallOut => links.extend((1..=4).map(outward)),
            Self::CutFromTwo => links.extend((1..=2).flat_map(both_ways)),
            Self::SlowDisk => sick.0.sync_every(Duration::from_secs(3)),
        }
    }
}

fn heal(network: &Network, [.., sick]: &[Node; 5]) {
    network.mute_links.lock().clear();
    sick.0.sync_every(SYNC_EVERY);
}

async fn cluster() -> (Network, [Node; 5]) {
    let network = Network::with_majorities();
    let nodes = members(3, &network).await;
    set_keyspace(&nodes, "counts", "linearizable").await;
    until(async || nodes.iter().all(|node| node.partitions_without_vote() == 0)).await;
    (network, nodes)
}

async fn passes(node: &Node, probe: Probe, keyspace: &str) -> bool {
    let store = node.service();
    let answer = store.send::<Response>(&Trusted, probe.request(keyspace));
    answer.await.is_ok()
}

/// Sends 100 requests a second for 20 s, and checks that none fails, and that after 5 s hardly any
/// is delayed.
async fn check_load(doors: &[Arc<impl Store>], fault: Fault) {
    let mut sent = Vec::new();
    for number in 0..2_000 {
        let key = (number / 4).to_string();
        let request = match number % 4 {
            0 => Request::new("", key, Write::put("v")),
            1 => Request::new("", key, Get::default()),
            2 => Request::new("counts", key, Write::increment(Increment::by(1))),
            _ => Request::new("counts", key, Get::default()),
        };

        let door = Arc::clone(&doors[number / 4 % doors.len()]);
        sent.push(tokio::spawn(async move {
            let began = Instant::now();
            let outcome = door.send::<Response>(&Trusted, request).await;
            assert!(outcome.is_ok(), "{fault:?}, request {number}: {outcome:?}");
            began.elapsed()
        }));
        sleep(Duration::from_millis(10)).await;
    }

    let times = try_join_all(sent).await.unwrap();
    let later = times.iter().enumerate().skip(500);
    let delayed: Vec<_> = later.clone().filter(|(_, it)| **it > DELAYED).collect();
    assert!(delayed.len() * 100 < later.len(), "{fault:?}: {delayed:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
async fn healthy_nodes_go_around_a_sick_one() {
    for fault in Fault::ALL {
        let (network, nodes) = cluster().await;
        let doors: Vec<_> = nodes[..4].iter().map(|node| node.service()).collect();
        fault.begin(&network, &nodes);
        check_load(&doors, fault).await;
        assert!(nodes[..4].iter().all(|node| node.is_ready()), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
async fn a_gateway_goes_around_a_sick_node_that_it_reaches() {
    for fault in Fault::ALL {
        let (network, nodes) = cluster().await;
        let gateway = Arc::new(connect(&nodes, None).await);

        fault.begin(&network, &nodes);
        check_load(&[Arc::clone(&gateway)], fault).await;
        assert_eq!(gateway.stats().nodes_avoided, 1, "{fault:?}");

        heal(&network, &nodes);
        until(async || gateway.stats().nodes_avoided == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_clients_fails_its_probes_while_it_is_sick() {
    for fault in Fault::ALL.into_iter().step_by(by_tier(2, 1)) {
        let (network, nodes) = cluster().await;
        let [healthy, .., sick] = &nodes;
        assert!(passes(sick, Probe::Health, "").await);

        fault.begin(&network, &nodes);
        until(async || !passes(sick, Probe::Health, "").await).await;
        let serves = matches!(fault, Fault::CutFromTwo | Fault::SlowDisk);
        until(async || sick.is_ready() == serves).await;

        // The gossip of the others may still arrive, and must not revive it.
        sleep(Duration::from_secs(by_tier(3, 10))).await;
        for _ in 0..by_tier(5, 50) {
            assert_eq!(sick.is_ready(), serves, "{fault:?}");
            assert_eq!(passes(sick, Probe::Keyspace, "counts").await, serves);
            assert!(passes(healthy, Probe::Health, "").await, "{fault:?}");
            sleep(Duration::from_millis(200)).await;
        }

        heal(&network, &nodes);
        until(async || passes(sick, Probe::Health, "").await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn both_sides_of_a_partition_are_ready_and_healthy() {
    let (network, nodes) = cluster().await;
    network.apart.lock().extend([NodeId(1), NodeId(2)]);
    sleep(Duration::from_secs(30)).await;
    for node in &nodes {
        assert!(node.is_ready() && passes(node, Probe::Health, "").await);
    }
}
