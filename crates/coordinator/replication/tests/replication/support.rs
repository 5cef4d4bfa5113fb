//! Nodes that keep sets of numbers, on a network that can fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_replication::batch::{Stream, each};
use dynamokv_replication::{
    Config, Coordinator, FixedMembership, Found, Hinted, InProcess, Key, Membership, MemoryStore,
    NodeId, Read, ReplicaError, Transport, Write, outbox,
};
use parking_lot::Mutex;

pub(crate) type Set = BTreeSet<u32>;
pub(crate) type Node = Coordinator<Hinted<MemoryStore<u64, Set>>, FixedMembership, Network>;

pub(crate) const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// What happens to the calls to a node.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    Down,
    /// The call is never answered, whatever its timeout.
    Silent,
    /// The call is carried out, but its answer is lost.
    AnswerLost,
    Slow(Duration),
    /// The address is that of another node.
    Astray(NodeId),
}

#[derive(Clone, Default)]
pub(crate) struct Network {
    pub(crate) nodes: InProcess<u64, Set>,
    pub(crate) faults: Arc<Mutex<BTreeMap<NodeId, Fault>>>,
    pub(crate) calls: Arc<Mutex<usize>>,
    /// The length of each list of requests.
    pub(crate) lists: Arc<Mutex<Vec<usize>>>,
}

impl Network {
    pub(crate) fn fail(&self, node: &Node, fault: Fault) {
        self.faults.lock().insert(node.id(), fault);
    }

    pub(crate) fn heal(&self) {
        self.faults.lock().clear();
    }

    async fn call<R, F: Future<Output = Result<R, ReplicaError>>>(
        &self,
        mut to: NodeId,
        call: impl FnOnce(NodeId) -> F,
    ) -> Result<R, ReplicaError> {
        *self.calls.lock() += 1;
        let fault = self.faults.lock().get(&to).copied();
        match fault {
            None => {}
            Some(Fault::Astray(other)) => to = other,
            Some(Fault::Down) => return Err(ReplicaError::Unreachable("down".into())),
            Some(Fault::Silent) => std::future::pending().await,
            Some(Fault::AnswerLost) => {
                return call(to).await.and(Err(ReplicaError::Lost("".into())));
            }
            Some(Fault::Slow(delay)) => tokio::time::sleep(delay).await,
        }
        call(to).await
    }
}

impl Transport<u64, Set> for Network {
    async fn write(
        &self,
        to: NodeId,
        write: Write<u64, Set>,
        limit: Duration,
    ) -> Result<(), ReplicaError> {
        self.call(to, |to| self.nodes.write(to, write, limit)).await
    }

    async fn read(
        &self,
        to: NodeId,
        read: Read<u64>,
        limit: Duration,
    ) -> Result<Found<Set>, ReplicaError> {
        self.call(to, |to| self.nodes.read(to, read, limit)).await
    }

    fn write_all(
        &self,
        to: NodeId,
        writes: impl ExactSizeIterator<Item = (Write<u64, Set>, Duration)>,
    ) -> impl Stream<Item = (usize, Result<(), ReplicaError>)> + Send {
        self.lists.lock().push(writes.len());
        each(writes.map(move |(write, limit)| self.write(to, write, limit)))
    }

    fn read_all(
        &self,
        to: NodeId,
        reads: impl ExactSizeIterator<Item = (Read<u64>, Duration)>,
    ) -> impl Stream<Item = (usize, Result<Found<Set>, ReplicaError>)> + Send {
        self.lists.lock().push(reads.len());
        each(reads.map(move |(read, limit)| self.read(to, read, limit)))
    }
}

pub(crate) fn members(at: usize, size: usize) -> FixedMembership {
    // Placing the partitions takes longer than most tests.
    static MADE: Mutex<BTreeMap<(usize, usize), FixedMembership>> = Mutex::new(BTreeMap::new());

    let make = || FixedMembership::new(NAMES[at], NAMES[..size].iter().copied(), 3).unwrap();
    MADE.lock().entry((at, size)).or_insert_with(make).clone()
}

pub(crate) fn start(
    network: &Network,
    (config, members): (Config, FixedMembership),
    store: MemoryStore<u64, Set>,
    hints: impl outbox::Store<(u64, Set)> + 'static,
) -> Node {
    let node = dynamokv_replication::testing::start(config, members, network.clone(), store, hints)
        .unwrap();
    network.nodes.attach(&node);
    node
}

/// A cluster with N = 3.
pub(crate) fn cluster(size: usize, config: &Config) -> (Network, Vec<Node>) {
    let network = Network::default();
    let node = |at| {
        let store = MemoryStore::new();
        let hints = outbox::MemoryStore::new();
        start(&network, (config.clone(), members(at, size)), store, hints)
    };
    let nodes = (0..size).map(node).collect();
    (network, nodes)
}

/// The owners of a key, and the other nodes.
pub(crate) fn owners(nodes: &[Node], key: u64) -> (Vec<&Node>, Vec<&Node>) {
    let view = members(0, nodes.len()).view();
    nodes
        .iter()
        .partition(|node| view.stores(node.id(), key.token()))
}

pub(crate) fn stored(node: &Node, key: u64) -> Option<Set> {
    node.store().to_map().remove(&key)
}

/// Waits until no operation is in progress.
pub(crate) async fn quiet(nodes: &[Node]) {
    until(|| nodes.iter().all(|node| node.drain().is_empty())).await;
}

/// Waits until no operation is in progress, and no hint is left.
pub(crate) async fn settled(nodes: &[Node]) {
    until(|| {
        nodes
            .iter()
            .all(|node| node.drain().is_empty() && node.hints_waiting() == 0)
    })
    .await;
}

/// The time is paused.
pub(crate) async fn until(holds: impl Fn() -> bool) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "the condition did not come"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
