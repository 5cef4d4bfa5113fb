//! Deliberate bugs that the simulator finds too rarely. Each breaks a promise that holds without
//! it. The nodes run in virtual time.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv::coordinator::{
    Error, Fence, Forwarded, GetRequest, Options, PutReply, PutRequest, ReplicaAnswer,
    ReplicaError, ReplicaRead, ReplicaTransport, ReplicaWrite,
};
use dynamokv::gossip::{GossipTransport, KeyspaceSettings, Message, TransportError};
use dynamokv::handoff::{CollectRequest, Entry, Page, RangeRequest};
use dynamokv::register::{Acceptor, Owners, Register, Slot, Survey, Vote};
use dynamokv::ring::{NodeId, PartitionId, PartitionRing};
use dynamokv::rpc::pb::{ChangeSettingsRequest, RemoveRequest, SettingChange};
use dynamokv::rpc::{AdminService, KeyScan, KeyStates, KvService, PeerService};
use dynamokv::storage::planted::{self, Bug};
use dynamokv::storage::{
    Family, MemoryEngine, ObjectKey, ObjectStore, StoreOptions, SyncMode, visible_values,
};
use dynamokv::vclock::CausalContext;
use dynamokv::{
    EngineKind, ExchangeTransport, HandoverTransport, ListingTransport, NodeConfig, Parts, Service,
    Surroundings,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// The transport to the other nodes. While it is broken everything but gossip fails; while it keeps
/// hints, these are not delivered.
#[derive(Clone, Default)]
struct Network {
    sender: Option<NodeId>,
    /// Nodes that reach only each other.
    apart: Arc<Mutex<BTreeSet<NodeId>>>,
    services: Arc<Mutex<BTreeMap<NodeId, Arc<Service<Network>>>>>,
    broken: Arc<AtomicBool>,
    keeps_hints: Arc<AtomicBool>,
}

impl Network {
    fn on_this_side(&self, to: NodeId) -> Option<Arc<Service<Self>>> {
        let apart = self.apart.lock();
        let is_together = apart.contains(&self.sender?) == apart.contains(&to);
        self.services
            .lock()
            .get(&to)
            .filter(|_| is_together)
            .cloned()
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
            _: Duration,
        ) -> Result<$answer, ReplicaError> {
            self.reach(to)?.$call(fence, request.clone()).await
        })*
    };
}

impl ReplicaTransport for Network {
    async fn write(
        &self,
        to: NodeId,
        request: ReplicaWrite,
        _: Duration,
    ) -> Result<(), ReplicaError> {
        self.reach(to)?.internal_put(request).await
    }

    async fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        _: Duration,
    ) -> Result<ReplicaAnswer, ReplicaError> {
        self.reach(to)?.internal_get(request).await
    }

    async fn forward(
        &self,
        to: NodeId,
        request: Forwarded,
        _: Duration,
    ) -> Result<Result<PutReply, Error>, ReplicaError> {
        Ok(self.reach(to)?.forward_put(request).await)
    }

    reached! { ask_acceptor(Bytes) -> Bytes; }
}

impl GossipTransport for Network {
    async fn exchange(
        &self,
        to_address: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        let unreachable = |reason: String| TransportError::Unreachable { reason };
        let to = NodeId(to_address.trim_start_matches("node:").parse().unwrap());
        let service = self.on_this_side(to);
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
        _: Duration,
    ) -> Result<Vec<bool>, ReplicaError> {
        let service = self.reach(to)?;
        if self.keeps_hints.load(Ordering::Relaxed) {
            return Err(ReplicaError::Failed("not now".to_owned()));
        }
        service.send_hints(fence, entries.to_vec()).await
    }

    reached! {
        collect_tombstones(&CollectRequest) -> Vec<bool>;
        fetch_range(&RangeRequest) -> Page;
    }
}

impl ListingTransport for Network {
    reached! { fetch_keys(&KeyScan) -> KeyStates; }
}

impl ExchangeTransport for Network {
    reached! { exchange_trees(&ExchangeRequest<Entry>) -> ExchangeResponse<Entry>; }
}

/// Starts node `id`. The first one creates a cluster with this number of replicas, the others
/// join it.
fn start(id: u64, replicas: usize, network: &Network) -> Parts<Network> {
    let mut config = NodeConfig::default();
    config.id = Some(NodeId(id).to_string());
    config.engine = EngineKind::Memory;
    config.partitions = 8;
    config.replicas = replicas;
    (config.read_quorum, config.write_quorum) = (1, 1);
    // Tombstones can be deleted within the test.
    (config.tombstone_grace_s, config.hint_age_max_s) = (12, 6);
    config.tombstone_interval_ms = 500;
    // The test checks whether hints arrive before the owners compare their replicas.
    config.exchange_interval_ms = 60_000;
    config.bootstrap = id == 1;
    config.seeds = (id > 1).then(|| "node:1".to_owned()).into_iter().collect();
    let began = Instant::now();
    let around = Surroundings {
        engine: Arc::new(MemoryEngine::new(Family::CLUSTER)),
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
    tokio::spawn(async move {
        loop {
            store.run_pending_syncs();
            sleep(Duration::from_millis(1)).await;
        }
    });
    parts
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let held = timeout(Duration::from_secs(120), async {
        while !holds().await {
            sleep(Duration::from_millis(100)).await;
        }
    });
    held.await.unwrap();
}

/// Starts the members of a cluster with this number of replicas.
async fn members<const COUNT: usize>(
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
async fn put(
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

/// Returns whether a value stays deleted while another member keeps a hint with it for the only
/// owner, for longer than tombstones are kept.
async fn the_deleted_value_stays_deleted() -> bool {
    let network = Network::default();
    let [owner, holder] = members(1, &network).await;
    let of_owner = |key: &ObjectKey| owner.view().current.owners(key.token()) == [owner.id()];
    let keys = (0..).map(|n| ObjectKey::new("default", format!("key-{n}")).unwrap());
    let key = keys.into_iter().find(of_owner).unwrap();
    network.broken.store(true, Ordering::Relaxed);
    let held = put(&holder, &key, Some("v"), CausalContext::new()).await;
    assert_eq!(held.coordinator, holder.id());
    network.keeps_hints.store(true, Ordering::Relaxed);
    network.broken.store(false, Ordering::Relaxed);
    put(&owner, &key, None, held.context).await;
    sleep(Duration::from_secs(40)).await;
    network.keeps_hints.store(false, Ordering::Relaxed);
    sleep(Duration::from_secs(60)).await;
    let state = owner.store().get(&key).unwrap();
    state.is_none_or(|state| state.values().count() == 0)
}

/// Returns whether, of two starts on one data directory, only the first one can redeem the restart
/// ticket.
async fn a_ticket_is_redeemed_once() -> bool {
    let network = Network::default();
    let [keeper, stopped] = members(2, &network).await;
    let service = keeper.service();
    let ticket = async |redeem| {
        service
            .restart_ticket(stopped.id(), 7, redeem)
            .await
            .unwrap()
    };
    assert!(ticket(false).await && ticket(true).await);
    !ticket(true).await
}

/// Returns whether an acknowledged linearizable write is there after its two owners were cut off, an
/// operator has ordered their removal, and the network was mended.
async fn a_register_outlasts_removals() -> bool {
    let network = Network::default();
    let nodes: [_; 5] = members(3, &network).await;
    let setting = SettingChange {
        name: KeyspaceSettings::name_of("locks"),
        value: Some("linearizable".to_owned()),
    };
    let order = ChangeSettingsRequest {
        changes: vec![setting],
    };
    let service = nodes[0].service();
    until(async || service.change_settings(order.clone()).await.is_ok()).await;
    let is_open = |parts: &Parts<Network>| {
        let keyspaces = parts.gossip().with(|gossip| gossip.settings().keyspaces());
        keyspaces.get("locks").is_some_and(|locks| !locks.pending)
    };
    until(async || nodes.iter().all(is_open)).await;

    let key = ObjectKey::new("locks", "key").unwrap();
    let owners = nodes[0].view().current.owners(key.token()).to_vec();
    let node = |id: NodeId| nodes.iter().find(|parts| parts.id() == id).unwrap();
    let (cut_off, third) = (&owners[..2], node(owners[2]).service());
    network.apart.lock().extend(cut_off);
    put(node(cut_off[0]), &key, Some("v"), CausalContext::new()).await;
    for id in cut_off {
        let order = RemoveRequest {
            node: id.to_string(),
            without_majority: false,
        };
        // The second order is refused, unless the bug is planted.
        let _ = third.remove(order).await;
    }
    sleep(Duration::from_secs(60)).await;
    network.apart.lock().clear();

    let (options, mut values) = (Options::default(), None);
    let request = GetRequest { key, options };
    until(async || {
        let read = third.get(request.clone()).await;
        values = read.ok().map(|reply| visible_values(&reply.state).len());
        values.is_some()
    })
    .await;
    values == Some(1)
}

fn run(bug: Option<Bug>, promise: impl Future<Output = bool>) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    planted::with(bug, || runtime.block_on(promise))
}

#[test]
fn a_deleted_value_stays_deleted_unless_only_owners_are_asked() {
    assert!(run(None, the_deleted_value_stays_deleted()));
    let bug = Some(Bug::MemberNotAsked);
    assert!(!run(bug, the_deleted_value_stays_deleted()));
}

#[test]
fn a_ticket_is_redeemed_once_unless_it_is_not_struck_out() {
    assert!(run(None, a_ticket_is_redeemed_once()));
    let bug = Some(Bug::TicketRedeemedTwice);
    assert!(!run(bug, a_ticket_is_redeemed_once()));
}

#[test]
fn a_register_outlasts_removals_unless_its_loss_is_accepted_unasked() {
    assert!(run(None, a_register_outlasts_removals()));
    let bug = Some(Bug::LossAcceptedUnasked);
    assert!(!run(bug, a_register_outlasts_removals()));
}

const PARTITION: PartitionId = PartitionId(0);

/// The acceptor of a node with an empty disk.
fn acceptor(node: u64) -> Acceptor {
    let disk = Arc::new(MemoryEngine::new(Family::CLUSTER));
    Acceptor::open(ObjectStore::open(disk, StoreOptions::new(node, 1)).unwrap()).unwrap()
}

/// Returns whether a write counts as decided that only one of three owners has: another one has
/// accepted it, lost its disk and caught up before the write arrived there.
fn a_lost_vote_decides() -> bool {
    let ring = PartitionRing::new(1, 1, []).unwrap();
    let key = ObjectKey::new("locks", "key").unwrap();
    let accept = |node, acceptor: &Acceptor| {
        let step = |slot: &mut Slot| Ok::<_, Error>(slot.accept(10, &Register::default()));
        let (mut response, _) = acceptor.update(PARTITION, &key, step).unwrap();
        Vote {
            node: NodeId(node),
            standing: response.standings.remove(0),
            slot: response.slot,
        }
    };
    let [first, second] = [1, 2].map(acceptor);
    for acceptor in [&first, &second] {
        assert!(acceptor.promote(PARTITION, 0, 0).unwrap());
    }
    let lost = accept(1, &first);
    let mut learner = acceptor(1).standing(PARTITION).unwrap();
    learner.generations.insert(1, 1);
    let survey = Survey {
        standings: vec![learner],
        ..Survey::default()
    };
    assert_eq!(second.survey(&ring, &survey).unwrap().0.listed, []);
    let owners = Owners {
        deciding: vec![[1, 2, 3].map(NodeId).to_vec()],
        ..Owners::default()
    };
    owners.is_quorum(&[lost, accept(2, &second)])
}

#[test]
fn a_lost_vote_decides_only_if_generations_are_ignored() {
    assert!(!a_lost_vote_decides());
    let bug = Some(Bug::GenerationIgnored);
    assert!(planted::with(bug, a_lost_vote_decides));
}

#[test]
fn a_late_message_revives_a_forgotten_register_only_without_the_floor() {
    let is_revived = || {
        let (acceptor, ring) = (acceptor(1), PartitionRing::new(1, 1, []).unwrap());
        let key = ObjectKey::new("locks", "key").unwrap();
        let accepts = |ballot| {
            let step = |slot: &mut Slot| Ok::<_, Error>(slot.accept(ballot, &Register::default()));
            !acceptor.update(PARTITION, &key, step).unwrap().0.is_outbid
        };
        assert!(accepts(20));
        let page = acceptor.list(&ring, &[PARTITION], None).unwrap();
        acceptor.forget(&ring, &page.listed[0]).unwrap();
        accepts(10)
    };
    assert!(!is_revived());
    assert!(planted::with(Some(Bug::FloorNotRaised), is_revived));
}
