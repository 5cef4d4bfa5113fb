//! The tokio driver on an in-memory network, with paused time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_gossip::{
    Config, Event, Gossip, GossipHandle, GossipTransport, LocalNode, Message, Refusal,
    TransportError, spawn,
};
use dynamokv_ring::NodeId;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn address(id: u64) -> String {
    format!("node{id}:1")
}

fn machine(id: u64, seeds: &[u64], now: std::time::Instant) -> Gossip {
    let local = LocalNode::new(NodeId(id), 1, address(id));
    let seeds = seeds.iter().map(|seed| address(*seed)).collect();
    Gossip::new(Config::new("test"), local, seeds, id, now).unwrap()
}

/// The nodes by address. An unused address refuses connections.
#[derive(Clone, Default)]
struct Network {
    nodes: Arc<Mutex<BTreeMap<String, GossipHandle>>>,
    panics: Arc<Mutex<bool>>,
    exchanges: Arc<Mutex<u64>>,
    /// Every third message is lost.
    lossy: Arc<Mutex<bool>>,
    /// Messages that are sent meanwhile never get a response.
    partitioned: Arc<Mutex<bool>>,
}

impl GossipTransport for Network {
    async fn exchange(
        &self,
        to_address: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        let number = {
            let mut exchanges = self.exchanges.lock();
            *exchanges += 1;
            *exchanges
        };
        if *self.partitioned.lock() {
            return std::future::pending().await;
        }
        // Some nodes are closer than others.
        let distance = to_address.bytes().map(u64::from).sum::<u64>() % 7;
        sleep(Duration::from_millis(1 + distance)).await;
        assert!(!*self.panics.lock(), "a bug in the transport");
        if *self.lossy.lock() && number % 3 == 0 {
            return Ok(None);
        }
        let to = self.nodes.lock().get(to_address).cloned();
        let to = to.ok_or_else(|| TransportError::Unreachable {
            reason: "connection refused".to_owned(),
        })?;
        to.receive(message)
            .map_err(|error| TransportError::Refused(error.refusal()))
    }
}

impl Network {
    fn start(&self, gossip: Gossip) -> (GossipHandle, JoinHandle<()>) {
        let address = gossip.local().profile.address.clone();
        let (handle, task) = spawn(gossip, Arc::new(self.clone()));
        self.nodes.lock().insert(address, handle.clone());
        (handle, task)
    }

    fn start_all(&self, count: u64) -> Vec<(GossipHandle, JoinHandle<()>)> {
        let now = Instant::now().into_std();
        (1..=count)
            .map(|id| self.start(machine(id, &[1], now)))
            .collect()
    }
}

async fn until(limit: Duration, holds: impl Fn() -> bool) {
    let all = async {
        while !holds() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(limit, all).await.expect("in time");
}

fn live(handle: &GossipHandle) -> usize {
    handle.with(|gossip| gossip.live_count())
}

fn all_see(nodes: &[(GossipHandle, JoinHandle<()>)], count: usize) -> bool {
    nodes.iter().all(|(node, _)| live(node) == count)
}

/// Starts nodes and waits until they have met.
async fn cluster(count: usize) -> (Network, Vec<(GossipHandle, JoinHandle<()>)>) {
    let network = Network::default();
    let nodes = network.start_all(count as u64);
    until(20 * SECOND, || all_see(&nodes, count)).await;
    (network, nodes)
}

#[tokio::test(start_paused = true)]
async fn urgent_exchanges_spread_news_at_network_speed() {
    let (_network, nodes) = cluster(6).await;

    let mut events = nodes[5].0.events();
    let mut version = nodes[5].0.version();
    version.mark_unchanged();
    let kicked = Instant::now();
    nodes[0]
        .0
        .with(|gossip| gossip.set_kv("colour", "red"))
        .unwrap();
    nodes[0].0.gossip_now();
    let known =
        |node: &GossipHandle| node.with(|gossip| gossip.kv(NodeId(1), "colour") == Some("red"));
    until(SECOND, || nodes.iter().all(|(node, _)| known(node))).await;
    assert!(
        kicked.elapsed() < Duration::from_millis(50),
        "{:?}",
        kicked.elapsed()
    );
    assert_eq!(events.recv().await, Ok(Event::StateChanged(NodeId(1))));
    assert!(version.has_changed().unwrap());
}

#[tokio::test(start_paused = true)]
async fn overlapping_urgent_exchanges_end() {
    let (network, nodes) = cluster(6).await;
    let before = *network.exchanges.lock();
    for _ in 0..5 {
        nodes[0].0.gossip_now();
        sleep(Duration::from_millis(1)).await;
    }
    sleep(SECOND).await;
    let exchanges = *network.exchanges.lock() - before;
    // Five calls, each to five nodes and once more to those that were busy, with two messages each;
    // and a round or two.
    assert!(
        exchanges < 150,
        "{exchanges} messages: urgent exchanges cause further ones"
    );
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_noticed_and_a_stop_is_announced() {
    let (network, nodes) = cluster(4).await;

    let stopping = Instant::now();
    nodes[3].0.stop().await;
    assert!(stopping.elapsed() < 2 * SECOND);
    until(SECOND, || nodes[3].1.is_finished()).await;
    for (node, _) in &nodes[..3] {
        assert!(!node.with(|gossip| gossip.is_live(NodeId(4))));
    }

    network.nodes.lock().remove(&address(3));
    nodes[2].1.abort();
    until(30 * SECOND, || all_see(&nodes[..2], 2)).await;
}

#[tokio::test(start_paused = true)]
async fn timeouts_from_a_partition_do_not_convict_a_node_that_has_answered_since() {
    let (network, nodes) = cluster(5).await;
    *network.partitioned.lock() = true;
    until(60 * SECOND, || all_see(&nodes, 1)).await;
    *network.partitioned.lock() = false;
    let node = &nodes[0].0;
    let now = Instant::now().into_std();
    for id in 2..=5 {
        node.with(|gossip| gossip.report_success(NodeId(id), now));
    }
    let before = node.metrics();
    sleep(10 * SECOND).await;
    let after = node.metrics();
    assert!(after.exchanges_failed > before.exchanges_failed);
    assert_eq!(after.downs, before.downs);
}

#[tokio::test(start_paused = true)]
async fn exchanges_that_a_partition_has_swallowed_do_not_hide_its_end() {
    for halves in 0..12 {
        let (network, nodes) = cluster(2).await;
        *network.partitioned.lock() = true;
        until(60 * SECOND, || all_see(&nodes, 1)).await;
        sleep(halves * SECOND / 2).await;

        *network.partitioned.lock() = false;
        let interval = nodes[0].0.with(|gossip| gossip.config().interval);
        until(2 * SECOND + interval * 3 / 2, || all_see(&nodes, 2)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_swallowed_exchange_does_not_keep_news_from_a_live_node() {
    let (network, nodes) = cluster(2).await;
    let interval = nodes[0].0.with(|gossip| gossip.config().interval);
    *network.partitioned.lock() = true;
    sleep(interval * 3 / 2).await;
    *network.partitioned.lock() = false;

    let [sender, receiver] = [&nodes[0].0, &nodes[1].0];
    sender
        .with(|gossip| gossip.set_kv("colour", "red"))
        .unwrap();
    let is_known = || receiver.with(|gossip| gossip.kv(NodeId(1), "colour").is_some());
    until(2 * SECOND + interval, is_known).await;
    assert!(all_see(&nodes, 2));
}

#[tokio::test(start_paused = true)]
async fn a_panicking_transport_does_not_end_the_loop() {
    let (network, nodes) = cluster(2).await;
    *network.panics.lock() = true;
    until(60 * SECOND, || all_see(&nodes, 1)).await;
    *network.panics.lock() = false;
    until(60 * SECOND, || all_see(&nodes, 2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_node_is_told_why() {
    let network = Network::default();
    let now = Instant::now().into_std();
    let (first, _first_task) = network.start(machine(1, &[], now));
    let config = Config::new("other");
    let stranger = Gossip::new(
        config,
        LocalNode::new(NodeId(2), 1, address(2)),
        vec![address(1)],
        2,
        now,
    );
    let stranger = GossipHandle::new(stranger.unwrap());
    let mut events = stranger.events();
    let _task = tokio::spawn(dynamokv_gossip::run(stranger, Arc::new(network.clone())));
    let refused = Event::Refused {
        address: address(1),
        refusal: Refusal::WrongClusterName,
    };
    assert_eq!(
        timeout(5 * SECOND, events.recv()).await.unwrap(),
        Ok(refused)
    );
    assert_eq!(live(&first), 1);
}

#[tokio::test(start_paused = true)]
async fn a_stop_is_known_before_the_loop_ends_despite_loss() {
    let (network, nodes) = cluster(5).await;
    *network.lossy.lock() = true;
    nodes[4].0.stop().await;
    for (node, _) in &nodes[..4] {
        assert!(!node.with(|gossip| gossip.is_live(NodeId(5))));
    }
    assert_eq!(nodes[4].0.with(|gossip| gossip.up_to_date_peers()), 4);
}

/// Returns at once, as UDP does. Each message of the exchange takes 10 ms.
struct Datagrams(Network);

impl GossipTransport for Datagrams {
    async fn exchange(
        &self,
        to_address: &str,
        mut message: Message,
    ) -> Result<Option<Message>, TransportError> {
        let nodes = self.0.nodes.clone();
        let mut to = to_address.to_owned();
        tokio::spawn(async move {
            loop {
                sleep(Duration::from_millis(10)).await;
                let receiver = nodes.lock().get(&to).cloned();
                to = message.header().address.clone();
                match receiver.and_then(|node| node.receive(message).unwrap()) {
                    Some(response) => message = response,
                    None => break,
                }
            }
        });
        Ok(None)
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_is_seen_at_any_moment_of_the_first_exchanges() {
    for millis in (0..1_200).step_by(5) {
        let network = Network::default();
        let [seed, web] = [1, 2].map(|id| {
            let gossip = machine(id, &[1], Instant::now().into_std());
            let (handle, _) = spawn(gossip, Arc::new(Datagrams(network.clone())));
            network.nodes.lock().insert(address(id), handle.clone());
            handle
        });

        sleep(Duration::from_millis(millis)).await;
        web.stop().await;
        network.nodes.lock().remove(&address(2));
        sleep(SECOND / 10).await;
        assert_eq!(live(&seed), 1, "stopped after {millis} ms");
        seed.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_without_peers_ends() {
    let (network, nodes) = cluster(2).await;
    network.nodes.lock().clear();
    let stopping = Instant::now();
    nodes[1].0.stop().await;
    assert!(stopping.elapsed() <= 2 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn snapshots_and_metrics_follow_the_view() {
    let network = Network::default();
    let nodes = network.start_all(4);
    let mut view = nodes[0].0.snapshots();
    let whole = view.wait_for(|view| view.members.values().filter(|seen| seen.live).count() == 4);
    let whole = timeout(20 * SECOND, whole).await.unwrap().unwrap().clone();
    assert!(whole.left.is_empty());

    network.nodes.lock().remove(&address(4));
    nodes[3].1.abort();
    let down = view.wait_for(|view| !view.members[&NodeId(4)].live);
    timeout(30 * SECOND, down).await.unwrap().unwrap();
    assert!(whole.members[&NodeId(4)].live, "a snapshot does not change");

    let metrics = nodes[0].0.metrics();
    assert!(metrics.rounds > 3);
    assert!(metrics.messages_sent > metrics.rounds);
    assert!(metrics.bytes_sent > 50 * metrics.messages_sent);
    assert!(metrics.bytes_received > 50 * metrics.messages_received);
    assert_eq!((metrics.ups, metrics.downs), (3, 1));
    assert!(
        metrics.exchanges_failed > 0,
        "connections to node 4 were refused"
    );
    assert_eq!(metrics.phi.len(), 3);
    assert!(metrics.phi.values().all(|phi| *phi >= 0.0));
}
