//! Runs several nodes in one process, and compares their disks with what they have acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_compose::{Cart, Node, Result};
use dynamokv_gossip::Status;
use dynamokv_handoff::store::{Config, MemberState, Versions};
use dynamokv_ring::NodeId;
use dynamokv_storage::{DEFAULT_KEYSPACE, ObjectKey, ObjectStore};
use tokio::time::{Instant, sleep};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) type Name = &'static str;

/// The disks and the network of the nodes.
pub(crate) trait Machines {
    /// Starts a node on the disk of this name.
    async fn start(&self, name: Name, config: Config) -> Result<Node>;
}

pub(crate) struct Cluster<M> {
    machines: M,
    /// The running nodes.
    pub(crate) nodes: BTreeMap<Name, Node>,
    /// The items whose writes were acknowledged, by key.
    pub(crate) carts: BTreeMap<String, Cart>,
}

impl<M: Machines> Cluster<M> {
    pub(crate) fn new(machines: M) -> Self {
        Self {
            machines,
            nodes: BTreeMap::new(),
            carts: BTreeMap::new(),
        }
    }

    /// Returns the settings of a node at any port, with the running nodes as its seeds.
    pub(crate) fn config(&self) -> Config {
        let seeds = self.nodes.values().map(address).collect();
        let mut config = Config::new("compose", "127.0.0.1:0", seeds);
        // The founder must have a seed to ask, so it is the second node.
        config.bootstrap = self.nodes.len() == 1;
        config
    }

    /// Starts a node, or starts it again on its data.
    pub(crate) async fn start(&mut self, name: Name) -> Result<()> {
        self.start_with(name, self.config()).await
    }

    pub(crate) async fn start_with(&mut self, name: Name, config: Config) -> Result<()> {
        let node = self.machines.start(name, config).await?;
        self.nodes.insert(name, node);
        Ok(())
    }

    /// Crashes a node, and returns its id.
    pub(crate) fn crash(&mut self, name: Name) -> NodeId {
        let id = self.nodes[name].view().me;
        self.nodes.remove(name);
        id
    }

    /// Adds an item to a cart through one node, and repeats that after a failure.
    pub(crate) async fn add(&mut self, through: Name, key: &str, item: &str) -> Result<()> {
        let node = &self.nodes[through];
        let add = || node.update(key, |cart: &mut Cart| cart.add(item));
        eventually(async || Ok(add().await?)).await?;

        self.carts.entry(key.to_owned()).or_default().add(item);
        Ok(())
    }

    /// Returns whether the running nodes, and no others, are live members for each of them.
    pub(crate) fn is_joined(&self) -> bool {
        let is_up = |member: &MemberState| member.status == Status::Up && member.is_live;
        let mut lists = self.nodes.values().map(|node| node.members());
        lists.all(|list| list.len() == self.nodes.len() && list.iter().all(is_up))
    }

    /// Waits until each cart is complete on all its owners and on no other node, and no hint is
    /// left. It looks at the disks, since a read would repair what it finds missing.
    pub(crate) async fn settle(&self) -> Result<()> {
        eventually(async || {
            ensure(self.is_joined(), "the nodes disagree on the members")?;
            ensure(self.hints()? == 0, "hints are left")?;
            self.nodes.keys().try_for_each(|name| self.check_disk(name))
        })
        .await
    }

    /// Checks that a node has all items of the carts that it owns, and no other cart.
    pub(crate) fn check_disk(&self, name: Name) -> Result<()> {
        let node = &self.nodes[name];
        let view = node.view();
        for (key, cart) in &self.carts {
            let object = ObjectKey::new(DEFAULT_KEYSPACE, key.clone())?;
            let expected = view.stores(view.me, object.token()).then_some(cart);

            let state = objects(node).get(&object)?.unwrap_or_default();
            let found: Option<Cart> = Versions::of(&state).merged()?;
            if found.as_ref() != expected {
                return Err(format!("{name} has {found:?} for {key}, not {expected:?}").into());
            }
        }
        Ok(())
    }

    /// Counts the hints on all running nodes.
    pub(crate) fn hints(&self) -> Result<u64> {
        let mut count = 0;
        for log in self
            .nodes
            .values()
            .map(|node| node.coordinator().replica().hints())
        {
            for target in log.targets() {
                count += log.held(target)?.hints;
            }
        }
        Ok(count)
    }
}

pub(crate) fn address(node: &Node) -> String {
    node.gossip()
        .with(|gossip| gossip.local().profile.address.clone())
}

/// Returns the copies on a node.
pub(crate) fn objects(node: &Node) -> &ObjectStore {
    node.coordinator().replica().store()
}

/// Repeats an attempt until it succeeds. Returns its last error after [`TIMEOUT`].
pub(crate) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(20)).await,
            outcome => return outcome,
        }
    }
}

pub(crate) fn ensure(holds: bool, otherwise: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}
