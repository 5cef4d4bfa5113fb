//! A place of the cluster: a disk that outlives crashes, and the node that runs on it for a while.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use dynamokv::storage::ObjectKey;
use dynamokv::storage::{State, SyncMode};
use dynamokv::{Error, Node, NodeConfig};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::network::Turmoil;
use crate::dice::Dice;
use crate::disk::{self, Crash, Disk, Plug};
use crate::history::Key;
use crate::host;
use crate::network::Place;
use crate::record::Record;
use crate::registers::Machines;
use crate::rest;

/// One place.
pub(super) struct Cell {
    place: usize,
    config: NodeConfig,
    record: Arc<Record>,
    clock_skew_ms: Arc<AtomicI64>,
    inner: Mutex<Inner>,
}

struct Inner {
    disk: Disk,
    node: Weak<Node>,
    /// The runtime of the last node, which has its virtual time.
    runtime: Option<Handle>,
    /// Whether the node stopped by itself, or its power went.
    ended: bool,
    slow: bool,
    seeds: Dice,
    syncs: Dice,
}

impl Cell {
    /// A place with an empty disk.
    pub(super) fn new(record: &Arc<Record>, place: usize) -> Self {
        let plan = record.plan();
        let mut config = host::config(plan, place);
        config.listen = host::address(place, 0);
        Self {
            place,
            config,
            record: Arc::clone(record),
            clock_skew_ms: Arc::default(),
            inner: Mutex::new(Inner {
                disk: host::empty_disk(plan, place),
                node: Weak::new(),
                runtime: None,
                ended: false,
                slow: false,
                seeds: Dice::new(plan.seed, &format!("node {place}")),
                syncs: Dice::new(plan.seed, &format!("disk {place}")),
            }),
        }
    }

    /// See [`Disk::safe_copies`].
    pub(super) fn safe_copies(&self, keys: &[Key]) -> BTreeMap<Key, State> {
        let power_may_go = self.record.plan().loses_power();
        self.inner.lock().disk.safe_copies(keys, power_may_go)
    }

    /// Runs one start of a node in turmoil. A node that must stop stays until its host crashes:
    /// dropped here, it would close its connections in an order that the seed does not decide.
    pub(super) async fn live(self: Arc<Self>) -> turmoil::Result {
        match self.start().await {
            Ok((node, plug)) => {
                let store = Arc::clone(node.parts().store());
                let syncing = plug.keep_synced(&store, || self.sync_time());
                tokio::select! {
                    biased;
                    () = plug.power_lost() => self.note_end(&"its power went"),
                    reason = node.ended() => self.note_end(&reason),
                    () = syncing => {}
                }
                std::future::pending().await
            }
            Err(error) => {
                self.note_end(&error);
                Ok(())
            }
        }
    }

    fn note_end(&self, reason: &dyn std::fmt::Display) {
        self.note(format_args!("must stop: {reason}"));
        self.inner.lock().ended = true;
    }

    async fn start(&self) -> Result<(Arc<Node>, Arc<Plug>), Error> {
        let (plug, random_seed) = {
            let mut inner = self.inner.lock();
            inner.ended = false;
            inner.runtime = Some(Handle::current());
            let plug = inner.disk.plug_in()?;
            self.record.keep(inner.disk.check());
            (plug, inner.seeds.number())
        };
        self.note(format_args!("starts"));
        let now = self.record.now();
        self.record.leaps(|leaps| leaps.note_start(now));
        let record = Arc::clone(&self.record);
        let node = Node::builder(self.config.clone())
            .engine(Arc::clone(&plug) as _)
            .sync_mode(SyncMode::Manual)
            .random_seed(random_seed)
            .wall_clock(host::wall_clock(move || record.now(), &self.clock_skew_ms))
            .start_over(Turmoil)
            .await?;
        let node = Arc::new(node);
        self.inner.lock().node = Arc::downgrade(&node);
        Ok((node, plug))
    }

    fn sync_time(&self) -> std::time::Duration {
        let inner = &mut *self.inner.lock();
        disk::sync_time(&mut inner.syncs, inner.slow)
    }

    /// The name of its host.
    pub(super) fn name(&self) -> String {
        Place::Node(self.place).to_string()
    }

    /// The node, while it runs.
    pub(super) fn node(&self) -> Option<Arc<Node>> {
        let inner = self.inner.lock();
        inner.node.upgrade().filter(|_| !inner.ended)
    }

    /// The runtime of the node.
    pub(super) fn runtime(&self) -> Option<Handle> {
        self.inner.lock().runtime.clone()
    }

    /// Whether its node stopped by itself.
    pub(super) fn ended(&self) -> bool {
        self.inner.lock().ended
    }

    /// Leaves on the disk what survives the crash, once the host is down.
    pub(super) fn end(&self, crash: Crash) {
        let mut inner = self.inner.lock();
        inner.ended = false;
        inner.disk.crash(crash);
    }

    /// Changes what the disk does.
    pub(super) fn disk<R>(&self, change: impl FnOnce(&mut Disk) -> R) -> R {
        change(&mut self.inner.lock().disk)
    }

    /// Ends all faults of the disk; whether the node must start anew to write again.
    pub(super) fn heal(&self) -> bool {
        let inner = self.inner.lock();
        inner.disk.heal();
        let node = inner.node.upgrade();
        node.is_some_and(|node| node.parts().store().poison().is_some())
    }

    /// Its syncs take long, or not.
    pub(super) fn set_slow(&self, slow: bool) {
        self.inner.lock().slow = slow;
    }

    /// By how many milliseconds the wall clock is off.
    pub(super) fn clock_skew_ms(&self) -> i64 {
        self.clock_skew_ms.load(Ordering::Relaxed)
    }

    /// Moves the wall clock.
    pub(super) fn jump_clock(&self, by_ms: i64) {
        self.clock_skew_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        self.record.note(Place::Node(self.place), what);
    }
}

impl Machines for Vec<Arc<Cell>> {
    fn correct_clocks(&self) {
        for cell in self {
            cell.jump_clock(-cell.clock_skew_ms());
        }
    }

    fn jump_clocks(&self, by_ms: i64) {
        self.iter().for_each(|cell| cell.jump_clock(by_ms));
    }

    fn stored_keys(&self) -> Vec<ObjectKey> {
        let nodes = self.iter().filter_map(|cell| cell.node());
        nodes
            .flat_map(|node| rest::stored_keys(&node.parts()))
            .collect()
    }

    /// No node leaves on this path.
    fn have_leaver(&self) -> bool {
        false
    }
}
