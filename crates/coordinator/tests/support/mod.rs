//! A cluster in one process: real coordinators, replicas and stores, and a transport that calls
//! them directly and can fail, stall or lose messages.
#![allow(unreachable_pub, dead_code)] // Shared by tests, each of which is a crate of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_coordinator::{
    Config, Coordinator, Error, Fence, Forwarded, GetRequest, HintSink, Membership, Options,
    PauseDetector, PutReply, PutRequest, Replica, ReplicaAnswer, ReplicaError, ReplicaRead,
    ReplicaTransport, ReplicaWrite, View, WriteOptions,
};
use dynamokv_ring::{Member, NodeId, PartitionRing, Placement, Zone};
use dynamokv_storage::{
    Batch, Durability, Engine, Family, MemoryEngine, ObjectKey, ObjectStore, State, StoreOptions,
    SyncMode,
};
use dynamokv_vclock::CausalContext;
use parking_lot::Mutex;

pub struct Hints;

impl HintSink for Hints {
    fn mark(&self, batch: &mut Batch, key: &ObjectKey, target: NodeId) {
        let mut hint = target.0.to_be_bytes().to_vec();
        hint.extend_from_slice(&key.encode());
        batch.put(&Family::HINTS, hint, Vec::new());
    }

    fn is_marked(&self, _: &ObjectKey) -> Result<bool, dynamokv_storage::Error> {
        Ok(false)
    }
}

pub struct Seat {
    me: NodeId,
    view: Mutex<Arc<View>>,
    /// Number of requests that were reported as not answered.
    misses: AtomicUsize,
    /// The nodes that were left to a probe.
    suspects: Mutex<Vec<NodeId>>,
    /// The fence that this node learns when it next gossips.
    news: Mutex<Option<Fence>>,
}

impl Membership for Seat {
    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.lock())
    }

    fn report(&self, _: NodeId, reached: bool) {
        self.misses.fetch_add(usize::from(!reached), Relaxed);
    }

    fn suspect(&self, node: NodeId) {
        self.suspects.lock().push(node);
    }

    async fn catch_up(&self, _: NodeId, seen: Fence) {
        if let Some(fence) = self.news.lock().take() {
            Arc::make_mut(&mut self.view.lock()).fence = fence;
        }
        while self.view().fence == seen {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// What happens to requests to a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Cut,
    Stalled,
    /// The node is healthy, and a request takes this time.
    Delayed(Duration),
    /// The connection cannot be made, which takes until the timeout.
    NoConnection,
    /// The connection breaks after the request was sent.
    Reset,
}

type TestReplica = Replica<Seat, Hints>;
pub type TestCoordinator = Coordinator<Seat, Net, Hints>;

#[derive(Default)]
pub struct Net {
    coordinators: Mutex<BTreeMap<NodeId, TestCoordinator>>,
    faults: Mutex<BTreeMap<NodeId, Fault>>,
    /// Number of copies sent in answers.
    copies_sent: AtomicUsize,
    /// All writes that were forwarded, whether they have arrived or not.
    pub forwarded: Mutex<Vec<(NodeId, Forwarded, WriteOptions)>>,
    /// By how much the clocks of nodes are ahead.
    pub ahead_ms: Mutex<BTreeMap<NodeId, u64>>,
}

impl Net {
    async fn reach(&self, to: NodeId, timeout: Duration) -> Result<(), ReplicaError> {
        let fault = self.faults.lock().get(&to).copied();
        match fault {
            None => Ok(()),
            Some(Fault::NoConnection) => {
                tokio::time::sleep(timeout.min(CONNECT_TIMEOUT)).await;
                Err(ReplicaError::Unreachable("no connection".into()))
            }
            Some(Fault::Reset) => Err(ReplicaError::Lost("reset".into())),
            Some(Fault::Cut) => Err(ReplicaError::Unreachable("cut".into())),
            Some(Fault::Delayed(delay)) if delay < timeout => {
                tokio::time::sleep(delay).await;
                Ok(())
            }
            Some(Fault::Stalled | Fault::Delayed(_)) => {
                tokio::time::sleep(timeout).await;
                Err(ReplicaError::Lost("stalled".into()))
            }
        }
    }

    fn replica(&self, node: NodeId) -> Arc<TestReplica> {
        Arc::clone(self.coordinators.lock()[&node].replica())
    }
}

impl ReplicaTransport for Net {
    async fn write(
        &self,
        to: NodeId,
        request: ReplicaWrite,
        timeout: Duration,
    ) -> Result<(), ReplicaError> {
        self.reach(to, timeout).await?;
        self.replica(to).write(request).await
    }

    async fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> Result<ReplicaAnswer, ReplicaError> {
        self.reach(to, timeout).await?;
        let answer = self.replica(to).read(&request);
        if let Ok(ReplicaAnswer::Copy(_)) = &answer {
            self.copies_sent.fetch_add(1, Relaxed);
        }
        answer
    }

    async fn forward(
        &self,
        to: NodeId,
        request: Forwarded,
        timeout: Duration,
    ) -> Result<Result<PutReply, Error>, ReplicaError> {
        self.forward_with(to, request, WriteOptions::default(), timeout)
            .await
    }

    async fn forward_with(
        &self,
        to: NodeId,
        request: Forwarded,
        write_options: WriteOptions,
        timeout: Duration,
    ) -> Result<Result<PutReply, Error>, ReplicaError> {
        self.forwarded
            .lock()
            .push((to, request.clone(), write_options));
        self.reach(to, timeout).await?;
        let coordinator = self.coordinators.lock()[&to].clone();
        Ok(coordinator.write_forwarded(request, write_options).await)
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

pub struct Cluster {
    pub net: Arc<Net>,
    pub ring: Arc<dyn Placement>,
    seats: BTreeMap<NodeId, Arc<Seat>>,
}

impl Cluster {
    /// Nodes in memory that sync by themselves.
    pub fn new(nodes: u64, config: &Config) -> Self {
        Self::open(memory, nodes, config, SyncMode::Thread, 0, None)
    }

    /// As [`new`](Self::new), with a record cache.
    pub fn warm(nodes: u64, config: &Config) -> Self {
        Self::open(memory, nodes, config, SyncMode::Thread, 1 << 20, None)
    }

    /// As [`new`](Self::new), with a pause detector.
    pub fn with_pause_detector(nodes: u64, config: &Config, pauses: &Arc<PauseDetector>) -> Self {
        let pauses = Some(Arc::clone(pauses));
        Self::open(memory, nodes, config, SyncMode::Thread, 0, pauses)
    }

    /// Nodes on the given disks.
    pub fn on(
        disk_of: impl Fn(NodeId) -> Arc<dyn Engine>,
        nodes: u64,
        config: &Config,
        sync_mode: SyncMode,
    ) -> Self {
        Self::open(disk_of, nodes, config, sync_mode, 0, None)
    }

    fn open(
        disk_of: impl Fn(NodeId) -> Arc<dyn Engine>,
        nodes: u64,
        config: &Config,
        sync_mode: SyncMode,
        cache_bytes: usize,
        pauses: Option<Arc<PauseDetector>>,
    ) -> Self {
        let members = (1..=nodes).map(|id| Member {
            id: NodeId(id),
            weight: 100.try_into().unwrap(),
            zone: Zone::from(format!("z{id}").as_str()),
        });
        let ring: Arc<dyn Placement> = Arc::new(PartitionRing::new(8, 3, members).unwrap());
        let net = Arc::new(Net::default());
        let mut seats = BTreeMap::new();
        for me in (1..=nodes).map(NodeId) {
            let view = View::fixed(me, Arc::clone(&ring));
            let seat = Arc::new(Seat {
                me,
                view: Mutex::new(Arc::new(view)),
                misses: AtomicUsize::new(0),
                suspects: Mutex::default(),
                news: Mutex::default(),
            });
            let options = StoreOptions {
                durability: Durability::Sync,
                sync_mode,
                cache_bytes,
                ..StoreOptions::new(me.0, me.0)
            };
            let store = ObjectStore::open(disk_of(me), options).unwrap();
            let replica = Arc::new(Replica::new(store, Arc::clone(&seat), Arc::new(Hints)));
            let coordinator = Coordinator::with_pause_detector(
                config.clone(),
                Arc::clone(&seat),
                Arc::clone(&net),
                replica,
                wall_clock(Arc::clone(&net), me),
                pauses.clone(),
            );
            net.coordinators.lock().insert(me, coordinator);
            seats.insert(me, seat);
        }
        Self { net, ring, seats }
    }

    /// Moves all nodes into one zone. Otherwise each has its own.
    pub fn in_one_zone(mut self) -> Self {
        let members = self.seats.keys().copied().map(Member::new);
        self.ring = Arc::new(PartitionRing::new(8, 3, members).unwrap());
        for seat in self.seats.values() {
            *seat.view.lock() = Arc::new(View::fixed(seat.me, Arc::clone(&self.ring)));
        }
        self
    }

    pub fn coordinator(&self, node: NodeId) -> TestCoordinator {
        self.net.coordinators.lock()[&node].clone()
    }

    pub fn suspects(&self, by: NodeId, node: NodeId) -> bool {
        self.seats[&by].suspects.lock().contains(&node)
    }

    pub fn misses_reported(&self, by: NodeId) -> usize {
        self.seats[&by].misses.load(Relaxed)
    }

    pub fn replica(&self, node: NodeId) -> Arc<TestReplica> {
        self.net.replica(node)
    }

    /// Returns whether `holder` has a durable hint of the key for `target`.
    pub fn holds_for(&self, holder: NodeId, name: &str, target: NodeId) -> bool {
        let mut hint = target.0.to_be_bytes().to_vec();
        hint.extend_from_slice(&key(name).encode());
        let replica = self.replica(holder);
        let engine = replica.store().engine();
        engine.get(&Family::HINTS, &hint).unwrap().is_some()
    }

    /// Number of copies that replicas sent in answers since the last call.
    pub fn take_copies_sent(&self) -> usize {
        self.net.copies_sent.swap(0, Relaxed)
    }

    pub fn fault(&self, node: NodeId, fault: Option<Fault>) {
        match fault {
            Some(fault) => self.net.faults.lock().insert(node, fault),
            None => self.net.faults.lock().remove(&node),
        };
    }

    /// Makes every node consider these nodes as down.
    pub fn believe_down(&self, down: &[NodeId]) {
        let live: BTreeSet<NodeId> = self
            .seats
            .keys()
            .filter(|id| !down.contains(id))
            .copied()
            .collect();
        self.change(|view| view.live = Arc::new(live.clone()));
    }

    /// Makes the other nodes refuse the view of this one, until it gossips.
    pub fn leave_behind(&self, node: NodeId) {
        let mut fence = self.seats[&node].view().fence;
        fence.seen += 1;
        *self.seats[&node].news.lock() = Some(fence);

        self.change(|view| {
            if view.me != node {
                view.fence = fence;
                view.required = fence.seen;
            }
        });
    }

    pub fn change(&self, change: impl Fn(&mut View)) {
        for seat in self.seats.values() {
            let mut view = View::clone(&seat.view.lock());
            change(&mut view);
            assert_eq!(view.me, seat.me);
            *seat.view.lock() = Arc::new(view);
        }
    }
}

fn wall_clock(net: Arc<Net>, node: NodeId) -> dynamokv_coordinator::WallClock {
    let began = tokio::time::Instant::now();
    Arc::new(move || {
        let ahead_ms = net.ahead_ms.lock().get(&node).copied().unwrap_or(0);
        1_000 + ahead_ms + began.elapsed().as_millis() as u64
    })
}

fn memory(_: NodeId) -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::new(Family::CLUSTER))
}

pub fn key(name: &str) -> ObjectKey {
    ObjectKey::new("default", name.as_bytes().to_vec()).unwrap()
}

pub fn put(name: &str, value: &str, context: &CausalContext) -> PutRequest {
    PutRequest::new(key(name), Some(value.to_owned().into()), context.clone())
}

/// A put with an idempotency key.
pub fn put_once(name: &str, value: &str, id: &'static str) -> PutRequest {
    PutRequest {
        idempotency_key: Some(id.into()),
        ..put(name, value, &nothing_seen())
    }
}

pub fn get(name: &str) -> GetRequest {
    GetRequest {
        key: key(name),
        options: Options::default(),
    }
}

pub fn nothing_seen() -> CausalContext {
    CausalContext::new()
}

/// The bodies of all values, sorted.
pub fn texts(state: &State) -> Vec<String> {
    let mut texts: Vec<String> = state
        .values()
        .filter_map(|(_, value)| value.body.as_ref())
        .map(|body| String::from_utf8_lossy(body).into_owned())
        .collect();
    texts.sort();
    texts
}
