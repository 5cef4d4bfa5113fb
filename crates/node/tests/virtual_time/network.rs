//! Nodes on one thread, whose transport is a function call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv::coordinator::{
    Error, Fence, Forwarded, Options, PutReply, PutRequest, ReplicaAnswer, ReplicaError,
    ReplicaRead, ReplicaTransport, ReplicaWrite, Terms,
};
use dynamokv::gossip::{GossipTransport, KeyspaceSettings, Message, TransportError};
use dynamokv::handoff::{CollectRequest, Entry, Page, RangeRequest};
use dynamokv::register::{Action, Request};
use dynamokv::ring::NodeId;
use dynamokv::rpc::pb::{ChangeSettingsRequest, SettingChange, SettingsRequest, SettingsResponse};
use dynamokv::rpc::{
    AdminError, AdminService, ItemScan, ItemStates, KeyScan, KeyStates, KvService, PeerService,
};
use dynamokv::storage::{Engine, Family, FaultEngine, MemoryEngine, ObjectKey, SyncMode};
use dynamokv::vclock::CausalContext;
use dynamokv::{
    EngineKind, ExchangeTransport, HandoverTransport, ListingTransport, NodeConfig, Parts, Service,
    Surroundings,
};
use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};

/// The transport to the other nodes. While it is broken everything but gossip fails; while it keeps
/// hints, these are not delivered.
#[derive(Clone, Default)]
pub(crate) struct Network {
    sender: Option<NodeId>,
    has_sites: bool,
    has_majorities: bool,
    has_default_times: bool,
    requires_catch_up: bool,
    /// Nodes that cannot catch up with registers, because their surveys fail.
    pub(crate) failing_surveys: Arc<Mutex<BTreeSet<NodeId>>>,
    /// Calls from the first node to the second get no answer.
    pub(crate) mute_links: Arc<Mutex<BTreeSet<(NodeId, NodeId)>>>,
    /// How long the syncs of a node take, in a cluster [with majorities](Self::with_majorities).
    pub(crate) slow_syncs: Arc<Mutex<BTreeMap<NodeId, Duration>>>,
    /// Nodes that reach only each other.
    pub(crate) apart: Arc<Mutex<BTreeSet<NodeId>>>,
    services: Arc<Mutex<BTreeMap<NodeId, Arc<Service<Network>>>>>,
    pub(crate) broken: Arc<AtomicBool>,
    pub(crate) keeps_hints: Arc<AtomicBool>,
    /// Transfers of partitions fail, so that a membership change stays open.
    pub(crate) stalls_transfers: Arc<AtomicBool>,
    /// How long the answers of a node to scans, to prepares and about the catalog take.
    pub(crate) delays: Arc<Mutex<BTreeMap<NodeId, Duration>>>,
    /// How long the answers of a node to reads of a key take.
    pub(crate) read_delays: Arc<Mutex<BTreeMap<NodeId, Duration>>>,
    /// Nodes refuse subscriptions, as those of earlier releases do.
    pub(crate) lacks_subscriptions: Arc<AtomicBool>,
    /// The number of reads of a key at other nodes.
    pub(crate) reads: Arc<AtomicUsize>,
    /// What owners of registers were asked.
    pub(crate) actions: Arc<Mutex<Vec<Action>>>,
}

/// The part of a request to an owner that has a list of accepts.
#[derive(prost::Message)]
struct Question {
    #[prost(message, required, tag = "14")]
    accepts: Accepts,
}

#[derive(prost::Message)]
struct Accepts {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<dynamokv_register::Proposal>,
}

/// The tag with which a subscription begins.
const SUBSCRIBE: &[u8] = b"\x4a";

/// The round trip between two sites.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(80);

pub(crate) fn site_of(node: NodeId) -> &'static str {
    ["east", "west"][node.0 as usize % 2]
}

impl Network {
    /// Each node is in the zone of its site. Reads and writes of the other site take a round trip.
    pub(crate) fn of_two_sites() -> Self {
        Self {
            has_sites: true,
            ..Self::default()
        }
    }

    /// R and W are majorities, and writes wait for a sync.
    pub(crate) fn with_majorities() -> Self {
        Self {
            has_majorities: true,
            ..Self::default()
        }
    }

    /// As [`Self::with_majorities`], and only proven voters count.
    pub(crate) fn with_required_catch_up() -> Self {
        Self {
            requires_catch_up: true,
            ..Self::with_majorities()
        }
    }

    /// Tombstones, hints and anti-entropy have the times of the default settings.
    pub(crate) fn with_default_times() -> Self {
        Self {
            has_default_times: true,
            ..Self::default()
        }
    }

    async fn pass_link(&self, to: NodeId, limit: Duration) -> Result<(), ReplicaError> {
        if self.mute_links.lock().contains(&(self.sender.unwrap(), to)) {
            sleep(limit).await;
            return Err(ReplicaError::Lost("mute".to_owned()));
        }
        Ok(())
    }

    async fn travel(&self, to: NodeId) {
        if self.has_sites && self.sender.map(site_of) != Some(site_of(to)) {
            sleep(ROUND_TRIP).await;
        }
    }

    fn on_this_side(&self, to: NodeId) -> Option<Arc<Service<Self>>> {
        let apart = self.apart.lock();
        let is_together = apart.contains(&self.sender?) == apart.contains(&to);
        self.services
            .lock()
            .get(&to)
            .filter(|_| is_together)
            .cloned()
    }

    async fn delay(&self, of: NodeId) {
        let delay = self.delays.lock().get(&of).copied();
        if let Some(delay) = delay {
            sleep(delay).await;
        }
    }

    fn reach(&self, to: NodeId) -> Result<Arc<Service<Self>>, ReplicaError> {
        self.on_this_side(to)
            .filter(|_| !self.broken.load(Ordering::Relaxed))
            .ok_or_else(|| ReplicaError::Unreachable("broken".to_owned()))
    }
}

macro_rules! reached {
    ($($call:ident($request:ty) -> $answer:ty;)*) => {
        $(async fn $call(
            &self,
            to: NodeId,
            fence: Fence,
            request: $request,
            limit: Duration,
        ) -> Result<$answer, ReplicaError> {
            self.pass_link(to, limit).await?;
            self.reach(to)?.$call(fence, request.clone()).await
        })*
    };
}

impl ReplicaTransport for Network {
    async fn write(
        &self,
        to: NodeId,
        request: ReplicaWrite,
        limit: Duration,
    ) -> Result<(), ReplicaError> {
        self.pass_link(to, limit).await?;
        self.travel(to).await;
        self.reach(to)?.internal_put(request).await
    }

    async fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        limit: Duration,
    ) -> Result<ReplicaAnswer, ReplicaError> {
        self.pass_link(to, limit).await?;
        self.travel(to).await;
        self.reads.fetch_add(1, Ordering::Relaxed);
        let delay = self.read_delays.lock().get(&to).copied();
        OptionFuture::from(delay.map(sleep)).await;
        self.reach(to)?.internal_get(request).await
    }

    async fn forward(
        &self,
        to: NodeId,
        request: Forwarded,
        limit: Duration,
    ) -> Result<Result<PutReply, Error>, ReplicaError> {
        self.pass_link(to, limit).await?;
        self.travel(to).await;
        Ok(self.reach(to)?.forward_put(request).await)
    }

    async fn forward_with(
        &self,
        to: NodeId,
        request: Forwarded,
        terms: Terms,
        limit: Duration,
    ) -> Result<Result<PutReply, Error>, ReplicaError> {
        self.pass_link(to, limit).await?;
        self.travel(to).await;
        Ok(self.reach(to)?.forward_write(request, terms).await)
    }

    async fn ask_acceptor(
        &self,
        to: NodeId,
        fence: Fence,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, ReplicaError> {
        self.pass_link(to, limit).await?;
        let action = Request::decode(request.clone()).unwrap().action;
        let is_survey = matches!(action, Some(Action::Survey(_)));
        if is_survey && self.failing_surveys.lock().contains(&self.sender.unwrap()) {
            return Err(ReplicaError::Failed("not now".to_owned()));
        }

        self.actions.lock().extend(action.clone());
        let listed = Question::decode(request.clone()).unwrap().accepts.entries;
        self.actions
            .lock()
            .extend(listed.into_iter().map(Action::Accept));
        let answer = self.reach(to)?.ask_acceptor(fence, request).await;
        if let Some(Action::Prepare(_)) = action {
            self.delay(to).await;
        }
        answer
    }
}

impl GossipTransport for Network {
    async fn exchange(
        &self,
        to_address: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        let unreachable = |reason: String| TransportError::Unreachable { reason };
        let to = NodeId(to_address.trim_start_matches("node:").parse().unwrap());
        let passed = self.pass_link(to, Duration::from_secs(2)).await;
        let service = passed.ok().and(self.on_this_side(to));
        let service = service.ok_or_else(|| unreachable("not reached".to_owned()))?;
        let answer = service.push_gossip(message).await;
        answer.map_err(|error| unreachable(error.to_string()))
    }
}

impl HandoverTransport for Network {
    async fn send_hints(
        &self,
        to: NodeId,
        fence: Fence,
        entries: &[Entry],
        limit: Duration,
    ) -> Result<Vec<bool>, ReplicaError> {
        self.pass_link(to, limit).await?;
        let service = self.reach(to)?;
        if self.keeps_hints.load(Ordering::Relaxed) {
            return Err(ReplicaError::Failed("not now".to_owned()));
        }
        service.send_hints(fence, entries.to_vec()).await
    }

    async fn ask_catalog(
        &self,
        to: NodeId,
        fence: Fence,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, ReplicaError> {
        self.pass_link(to, limit).await?;
        if self.lacks_subscriptions.load(Ordering::Relaxed) && request.starts_with(SUBSCRIBE) {
            return Err(ReplicaError::Failed("unknown request".to_owned()));
        }
        let answer = self.reach(to)?.ask_catalog(fence, request).await;
        self.delay(to).await;
        answer
    }

    fn carries_catalog(&self) -> bool {
        true
    }

    async fn fetch_range(
        &self,
        to: NodeId,
        fence: Fence,
        request: &RangeRequest,
        limit: Duration,
    ) -> Result<Page, ReplicaError> {
        self.pass_link(to, limit).await?;
        if self.stalls_transfers.load(Ordering::Relaxed) {
            return Err(ReplicaError::Failed("not now".to_owned()));
        }
        self.reach(to)?.fetch_range(fence, request.clone()).await
    }

    reached! { collect_tombstones(&CollectRequest) -> Vec<bool>; }
}

impl ListingTransport for Network {
    async fn fetch_keys(
        &self,
        to: NodeId,
        fence: Fence,
        scan: &KeyScan,
        _: Duration,
    ) -> Result<KeyStates, ReplicaError> {
        self.delay(to).await;
        self.reach(to)?.fetch_keys(fence, scan.clone()).await
    }

    async fn fetch_items(
        &self,
        to: NodeId,
        fence: Fence,
        scan: &ItemScan,
        _: Duration,
    ) -> Result<ItemStates, ReplicaError> {
        self.delay(to).await;
        self.reach(to)?.fetch_items(fence, scan.clone()).await
    }
}

impl ExchangeTransport for Network {
    reached! { exchange_trees(&ExchangeRequest<Entry>) -> ExchangeResponse<Entry>; }
}

/// Starts node `id`. The first one creates a cluster with this number of replicas, the others
/// join it.
pub(crate) fn start(id: u64, replicas: usize, network: &Network) -> Parts<Network> {
    let mut config = NodeConfig::default();
    config.id = Some(NodeId(id).to_string());
    config.engine = EngineKind::Memory;
    if network.has_sites {
        config.zone = site_of(NodeId(id)).to_owned();
    }
    config.partitions = 8;
    config.replicas = replicas;
    config.require_catch_up = network.requires_catch_up;
    let engine: Arc<dyn Engine> = if network.has_majorities {
        config.partitions = 64;
        Arc::new(FaultEngine::new(Family::CLUSTER))
    } else {
        config.read_quorum = 1;
        config.write_quorum = 1;
        Arc::new(MemoryEngine::new(Family::CLUSTER))
    };
    if !network.has_default_times {
        // Tombstones can be deleted within the test.
        config.tombstone_grace_s = 12;
        config.hint_age_max_s = 6;
        config.tombstone_interval_ms = 500;
        // The test checks whether hints arrive before the owners compare their replicas.
        config.exchange_interval_ms = 60_000;
    }
    config.bootstrap = id == 1;
    config.seeds = (id > 1).then(|| "node:1".to_owned()).into_iter().collect();
    let began = Instant::now();
    let around = Surroundings {
        engine,
        sync_mode: SyncMode::Manual,
        random_seed: id,
        wall_clock: Arc::new(move || 1_000 + began.elapsed().as_millis() as u64),
        address: format!("node:{id}"),
    };
    let transport = Network {
        sender: Some(NodeId(id)),
        ..network.clone()
    };
    let parts = Parts::start(&config, around, |_| transport.clone()).unwrap();
    network.services.lock().insert(NodeId(id), parts.service());
    let store = Arc::clone(parts.store());
    // A test of many minutes would spend most of its CPU time in this loop.
    let usual = Duration::from_millis(if network.has_default_times { 50 } else { 1 });
    tokio::spawn(async move {
        loop {
            store.run_pending_syncs();
            let slow = transport.slow_syncs.lock().get(&NodeId(id)).copied();
            sleep(slow.unwrap_or(usual)).await;
        }
    });
    parts
}

pub(crate) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let held = timeout(Duration::from_secs(120), async {
        while !holds().await {
            sleep(Duration::from_millis(100)).await;
        }
    });
    held.await.unwrap();
}

/// Starts the members of a cluster with this number of replicas.
pub(crate) async fn members<const COUNT: usize>(
    replicas: usize,
    network: &Network,
) -> [Parts<Network>; COUNT] {
    let nodes = std::array::from_fn(|index| start(index as u64 + 1, replicas, network));
    let has_all = |parts: &Parts<Network>| {
        let view = parts.view();
        view.current.members().len() == COUNT && view.next.is_none()
    };
    until(async || nodes.iter().all(has_all)).await;
    nodes
}

/// Writes through a node. A delete has no value.
pub(crate) async fn put(
    through: &Parts<Network>,
    key: &ObjectKey,
    value: Option<&str>,
    context: CausalContext,
) -> PutReply {
    let request = PutRequest {
        key: key.clone(),
        value: value.map(|value| value.to_owned().into()),
        content_type: None,
        context,
        return_values: false,
        idempotency_key: None,
        options: Options::default(),
    };
    through.service().put(request).await.unwrap()
}

/// Gives an order for a keyspace.
pub(crate) async fn order(
    through: &Parts<Network>,
    name: &str,
    value: &str,
) -> Result<SettingsResponse, AdminError> {
    let changes = vec![SettingChange {
        name: KeyspaceSettings::name_of(name),
        value: Some(value.to_owned()),
    }];
    let request = ChangeSettingsRequest {
        changes,
        ..ChangeSettingsRequest::default()
    };
    through.service().change_settings(request).await
}

/// Returns the settings that a node has of a keyspace.
pub(crate) async fn keyspace(node: &Parts<Network>, name: &str) -> Option<String> {
    let all = node
        .service()
        .settings(SettingsRequest::default())
        .await
        .unwrap()
        .settings;
    let found = all
        .into_iter()
        .find(|setting| setting.name == KeyspaceSettings::name_of(name));
    found.map(|setting| setting.value)
}

/// Gives a keyspace its settings on all nodes.
pub(crate) async fn set_keyspace(nodes: &[Parts<Network>], name: &str, value: &str) {
    order(&nodes[0], name, value).await.unwrap();
    for node in nodes {
        assert_eq!(keyspace(node, name).await.unwrap(), value);
    }
}
