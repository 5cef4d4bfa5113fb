//! Runs several nodes in one process, and compares their disks with what they have acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_compose::{Member, Node, Result, Settings, Transport, Versions};
use dynamokv_gossip::Status;
use dynamokv_ring::NodeId;
use dynamokv_storage::{DEFAULT_KEYSPACE, Engine, ObjectKey};
use tokio::time::{Instant, sleep};

use crate::cart::{self, Cart};

const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) type Name = &'static str;
type OpenEngine = Box<dyn Fn(Name) -> Result<Arc<dyn Engine>>>;

pub(crate) struct Cluster<T> {
    open_engine: OpenEngine,
    transport: T,
    /// The running nodes.
    pub(crate) nodes: BTreeMap<Name, Node>,
    /// The items whose writes were acknowledged, by key.
    pub(crate) carts: BTreeMap<String, Cart>,
}

impl<T: Transport> Cluster<T> {
    pub(crate) fn new<E: Engine>(
        open_engine: impl Fn(Name) -> dynamokv_storage::Result<E> + 'static,
        transport: T,
    ) -> Self {
        Self {
            open_engine: Box::new(move |name| Ok(Arc::new(open_engine(name)?))),
            transport,
            nodes: BTreeMap::new(),
            carts: BTreeMap::new(),
        }
    }

    /// Starts a node, or starts it again on its data.
    pub(crate) async fn start(&mut self, name: Name) -> Result<()> {
        let addresses = self.nodes.values().map(Node::address);
        let settings = Settings {
            listen: "127.0.0.1:0".to_owned(),
            seeds: addresses.map(String::from).collect(),
            bootstrap: self.nodes.is_empty(),
        };
        self.start_with(name, settings).await
    }

    pub(crate) async fn start_with(&mut self, name: Name, settings: Settings) -> Result<()> {
        // The last requests of a crashed node may still have its engine open.
        let engine = eventually(async || (self.open_engine)(name)).await?;

        let node = Node::start(settings, engine, &self.transport).await?;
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
        let add = || node.update(key, |siblings| cart::with_item(siblings, item));
        eventually(async || Ok(add().await?)).await?;

        let cart = self.carts.entry(key.to_owned()).or_default();
        cart.insert(item.to_owned());
        Ok(())
    }

    /// Returns whether the running nodes, and no others, are live members for each of them.
    pub(crate) fn is_joined(&self) -> bool {
        let is_up = |member: &Member| member.status == Status::Up && member.is_live;
        let mut lists = self.nodes.values().map(Node::members);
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

            let state = node.store().get(&object)?;
            let found = state.map(|state| cart::merge(&Versions::of(&state).siblings));
            if found.as_ref() != expected {
                return Err(format!("{name} has {found:?} for {key}, not {expected:?}").into());
            }
        }
        Ok(())
    }

    /// Counts the hints on all running nodes.
    pub(crate) fn hints(&self) -> Result<u64> {
        let mut count = 0;
        for log in self.nodes.values().map(Node::hints) {
            for target in log.targets() {
                count += log.held(target)?.hints;
            }
        }
        Ok(count)
    }
}

/// Repeats an attempt until it succeeds. Returns its last error after [`PATIENCE`].
pub(crate) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + PATIENCE;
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
