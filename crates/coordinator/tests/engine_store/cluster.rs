//! Nodes on simulated disks, in a network that can be partitioned.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::engine_store::{self, FAMILIES, ValueStore};
use dynamokv_coordinator::replication::*;
use dynamokv_coordinator::storage::FaultEngine;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) type Set = BTreeSet<u32>;
pub(crate) type Node = Coordinator<Hinted<Tracked<ValueStore<u64, Set>>>, FixedMembership, Link>;

pub(crate) const NAMES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];

/// The network as one run of one node uses it.
pub(crate) struct Link {
    me: NodeId,
    nodes: InProcess<u64, Set>,
    cut_off: Arc<Mutex<BTreeSet<NodeId>>>,
    has_crashed: Mutex<bool>,
}

impl Link {
    async fn reach(&self, to: NodeId) -> Result<&InProcess<u64, Set>, ReplicaError> {
        sleep(Duration::from_millis(1 + (self.me.0 ^ to.0) % 9)).await;

        let cut_off = self.cut_off.lock();
        if *self.has_crashed.lock() || cut_off.contains(&self.me) != cut_off.contains(&to) {
            return Err(ReplicaError::Unreachable("cut off".into()));
        }
        Ok(&self.nodes)
    }
}

impl Transport<u64, Set> for Link {
    async fn write(
        &self,
        to: NodeId,
        write: Write<u64, Set>,
        limit: Duration,
    ) -> Result<(), ReplicaError> {
        self.reach(to).await?.write(to, write, limit).await
    }

    async fn read(
        &self,
        to: NodeId,
        read: Read<u64>,
        limit: Duration,
    ) -> Result<Found<Set>, ReplicaError> {
        self.reach(to).await?.read(to, read, limit).await
    }

    async fn transfer(
        &self,
        to: NodeId,
        request: Transfer<u64>,
        limit: Duration,
    ) -> Result<Page<u64, Set>, ReplicaError> {
        self.reach(to).await?.transfer(to, request, limit).await
    }
}

#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<&'static str, Node>,
    pub(crate) disks: BTreeMap<&'static str, FaultEngine>,
    /// The leavers of which all nodes are told. Each other one is known only to itself.
    pub(crate) leavers: Vec<&'static str>,
    network: InProcess<u64, Set>,
    cut_off: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl Cluster {
    pub(crate) async fn found(members: &[&'static str]) -> Self {
        let mut cluster = Self::default();
        cluster.restart(members, members).await;
        cluster.rebalance().await;
        cluster
    }

    /// Cuts the power of a node, if it runs.
    pub(crate) fn crash(&mut self, name: &'static str) {
        if let Some(node) = self.nodes.remove(name) {
            self.network.detach(&node);
            *node.transport().has_crashed.lock() = true;
            self.disks.insert(name, self.disks[name].crash());
        }
    }

    /// Crashes the nodes with these `names`, and starts them with a list of `members`.
    pub(crate) async fn restart(&mut self, names: &[&'static str], members: &[&str]) {
        for name in names {
            self.crash(name);
            let disk = self
                .disks
                .entry(name)
                .or_insert_with(|| FaultEngine::new(FAMILIES));
            let (values, hints) = engine_store::open(Arc::new(disk.clone())).unwrap();

            let leavers = [&self.leavers[..], &[*name]].concat();
            let members =
                FixedMembership::with_leavers(name, members.iter().copied(), &leavers, 3).unwrap();
            let link = Link {
                me: NodeId::from_name(name),
                nodes: self.network.clone(),
                cut_off: Arc::clone(&self.cut_off),
                has_crashed: Mutex::new(false),
            };
            let node = Node::open(Config::default(), members, link, values, hints)
                .await
                .unwrap();

            self.network.attach(&node);
            self.nodes.insert(name, node);
        }
    }

    pub(crate) async fn rebalance(&self) {
        try_join_all(self.nodes.values().map(Node::rebalance))
            .await
            .unwrap();
    }

    /// Separates these nodes from the others, in place of any earlier partition.
    pub(crate) fn cut_off(&self, names: &[&str]) {
        *self.cut_off.lock() = names.iter().map(|name| NodeId::from_name(name)).collect();
    }

    /// Returns the copy of each running owner of a key.
    pub(crate) fn copies(&self, key: u64) -> Vec<Set> {
        let copy = |node: &Node| {
            let replica = node.replica();
            match replica.read(Read::new(replica.view().fence, &key)) {
                Ok(Found::Copy { value, .. }) => Some(value.unwrap_or_default()),
                _ => None,
            }
        };
        self.nodes.values().filter_map(copy).collect()
    }

    /// Waits, in paused time, until a condition holds for all nodes.
    pub(crate) async fn until(&self, holds: impl Fn(&Node) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.nodes.values().all(&holds) {
            assert!(Instant::now() < deadline, "the condition did not come");
            sleep(Duration::from_millis(20)).await;
        }
    }
}
