//! Fake implementations of the service traits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::objects::{Call, KeyPage, KeysRequest, Reply, parse};
use dynamokv_antientropy::ExchangeResponse as TreeAnswer;
use dynamokv_api::{Caller, Failure, Outcomes, Request, Store, concurrently};
use dynamokv_coordinator::{
    Answer, AnswerKind, Error, Fence, Forwarded, GetReply, GetRequest, Options, PutReply,
    PutRequest, Replica, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaState, ReplicaWrite,
};
use dynamokv_gossip::Message;
use dynamokv_handoff::{Entry, Page, repair};
use dynamokv_ring::NodeId;
use dynamokv_rpc::{
    BoxFuture, Envelope, KeyStates, KvFrontEnd, PeerRequest, PeerResponse, PeerService,
    ServerBuilder, ServerConfig, Topology, WrongNode, pb,
};
use dynamokv_storage::{ObjectKey, State, StateHash, Value};
use dynamokv_vclock::{ActorId, Dot, Epoch, HybridTime};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::conformance::{Alone, KeptHints};

pub(crate) const NODE: NodeId = NodeId(7);

/// Holds requests until the test releases them.
pub(crate) struct Barrier {
    arrived: Semaphore,
    released: Semaphore,
}

impl Default for Barrier {
    /// Open: requests do not wait.
    fn default() -> Self {
        Self {
            arrived: Semaphore::new(0),
            released: Semaphore::new(Semaphore::MAX_PERMITS),
        }
    }
}

impl Barrier {
    pub(crate) fn closed() -> Self {
        Self {
            arrived: Semaphore::new(0),
            released: Semaphore::new(0),
        }
    }

    /// Waits until a request has arrived.
    pub(crate) async fn wait_for_arrival(&self) {
        self.arrived.acquire().await.unwrap().forget();
    }

    pub(crate) fn release(&self, requests: usize) {
        self.released.add_permits(requests);
    }

    async fn pass(&self) {
        self.arrived.add_permits(1);
        self.released.acquire().await.unwrap().forget();
    }
}

/// A coordinator that is the only replica.
#[derive(Default)]
pub(crate) struct FakeKv {
    pub(crate) barrier: Barrier,
    pub(crate) fail: Mutex<Option<Error>>,
    pub(crate) options: Mutex<Vec<Options>>,
    pub(crate) idempotency_keys: Mutex<Vec<Option<Bytes>>>,
    pub(crate) states: Mutex<BTreeMap<ObjectKey, State>>,
}

impl FakeKv {
    async fn begin(&self, options: Options) -> Result<(), Error> {
        self.options.lock().push(options);
        self.barrier.pass().await;
        self.fail.lock().clone().map_or(Ok(()), Err)
    }
}

fn answers() -> Vec<Answer> {
    vec![
        Answer {
            node: NODE,
            kind: AnswerKind::Replica,
        },
        Answer {
            node: NodeId(8),
            kind: AnswerKind::Holder {
                stands_for: NodeId(9),
            },
        },
        Answer {
            node: NodeId(9),
            kind: AnswerKind::Failed("asleep".to_owned()),
        },
    ]
}

/// A cluster of one node.
pub(crate) fn topology() -> pb::Topology {
    pb::Topology {
        cluster_id: 1,
        change: 2,
        partitions: 8,
        replicas: 3,
        fingerprint: 4,
        nodes: vec![pb::TopologyNode {
            id: NODE.0,
            address: "there:1".to_owned(),
            ..Default::default()
        }],
        front: false,
        predecessor: None,
    }
}

/// Returns a server with the services for clients.
pub(crate) fn serving(config: ServerConfig, fake: Arc<FakeKv>) -> ServerBuilder {
    let store = Arc::new(FakeStore {
        kv: Arc::clone(&fake),
        value_bytes_max: config.value_bytes_max,
    });
    let topology = move || fake.topology().ok_or_else(|| Error::NotMember.into());
    ServerBuilder::new(config).store(KvFrontEnd::new(store, topology))
}

/// Checks requests and words responses as a node does.
struct FakeStore {
    kv: Arc<FakeKv>,
    value_bytes_max: usize,
}

impl Store for FakeStore {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            let (call, responder) = parse(request, self.value_bytes_max)?;
            let reply = match call {
                Call::Get(get) => Reply::Get(self.kv.get(get).await?),
                Call::Write(write) => Reply::Put(self.kv.put(write.request).await?),
                Call::List(list) => Reply::List(list.page(|scan| self.kv.list_keys(scan)).await?),
                _ => return Err(Failure::malformed("operation: unknown to the fake")),
            };
            Ok(responder.respond(reply))
        })
    }
}

impl FakeKv {
    /// Ignores the limit. As on a node, the keys of all keyspaces count towards a page.
    async fn list_keys(&self, request: KeysRequest) -> Result<KeyPage, Error> {
        self.fail.lock().clone().map_or(Ok(()), Err)?;
        let states = self.states.lock();
        let beyond = |key: &&ObjectKey| Some(*key) > request.after.as_ref();
        let keys = states.keys().filter(beyond);
        let mut keys: Vec<ObjectKey> = keys.take(PAGE_KEYS).cloned().collect();
        let next = keys.last().filter(|_| keys.len() == PAGE_KEYS).cloned();
        keys.retain(|key| {
            *key.keyspace() == request.keyspace && key.key().starts_with(&request.prefix)
        });
        Ok(KeyPage { keys, next })
    }

    fn topology(&self) -> Option<Arc<Topology>> {
        let unknown = matches!(*self.fail.lock(), Some(Error::NotMember));
        (!unknown).then(|| Arc::new(Topology::new(topology())))
    }

    async fn get(&self, request: GetRequest) -> Result<GetReply, Error> {
        self.begin(request.options).await?;
        let state = self
            .states
            .lock()
            .get(&request.key)
            .cloned()
            .unwrap_or_default();
        Ok(GetReply {
            state,
            answers: answers(),
            coordinator: NODE,
        })
    }

    async fn put(&self, request: PutRequest) -> Result<PutReply, Error> {
        self.begin(request.options).await?;
        self.idempotency_keys
            .lock()
            .push(request.idempotency_key.clone());
        if request.value.is_none() && request.context.is_empty() {
            return Err(Error::ContextRequired);
        }
        let mut states = self.states.lock();
        let state = states.entry(request.key).or_default();
        let actor = ActorId::new(NODE.0, Epoch(1));
        let dot = Dot::new(actor, state.context().highest(&actor) + 1);
        let value = Value {
            time: HybridTime::new(1_000, 0),
            body: request.value,
            content_type: request.content_type,
            expires_ms: None,
        };
        let delta = State::delta(dot, value, &request.context);
        let mut context = delta.context().clone();
        state.join(delta);
        let state = request.return_values.then(|| state.clone());
        if let Some(state) = &state {
            context = state.context().clone();
        }
        Ok(PutReply {
            context,
            state,
            answers: answers(),
            coordinator: NODE,
        })
    }
}

/// Greatest number of keys in a page.
pub(crate) const PAGE_KEYS: usize = 3;

/// The requests that a peer received.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Received {
    Put(ReplicaWrite),
    PutAll(Vec<ReplicaWrite>),
    Get(ReplicaRead),
    Forward(Forwarded),
    Call(Fence, PeerRequest),
    Gossip(Message),
}

/// Returns the configured results.
pub(crate) struct FakePeer {
    /// Answers reads and writes in place of the configured results.
    pub(crate) replica: Option<Arc<Replica<Alone, KeptHints>>>,
    pub(crate) barrier: Barrier,
    /// For copies that arrive together.
    pub(crate) put_barrier: Barrier,
    pub(crate) received: Mutex<Vec<Received>>,
    pub(crate) put: Result<(), ReplicaError>,
    pub(crate) get: Result<ReplicaAnswer, ReplicaError>,
    pub(crate) forward: Result<PutReply, Error>,
    pub(crate) hints: Result<Vec<bool>, ReplicaError>,
    pub(crate) page: Result<Page, ReplicaError>,
    pub(crate) keys: Result<KeyStates, ReplicaError>,
    pub(crate) trees: Result<TreeAnswer<Entry>, ReplicaError>,
    pub(crate) gossip: Result<Option<Message>, dynamokv_gossip::Error>,
}

impl FakePeer {
    async fn begin(&self, received: Received) {
        self.received.lock().push(received);
        self.barrier.pass().await;
    }

    pub(crate) fn take_received(&self) -> Vec<Received> {
        std::mem::take(&mut self.received.lock())
    }
}

impl Default for FakePeer {
    fn default() -> Self {
        Self {
            barrier: Barrier::default(),
            put_barrier: Barrier::default(),
            replica: None,
            received: Mutex::default(),
            put: Ok(()),
            get: Ok(ReplicaAnswer::Copy(ReplicaState::default())),
            forward: Err(Error::NotMember),
            hints: Ok(Vec::new()),
            page: Ok(Page::default()),
            keys: Ok(KeyStates::default()),
            trees: Ok(TreeAnswer::Taken),
            gossip: Ok(None),
        }
    }
}

impl PeerService for FakePeer {
    fn check_envelope(&self, envelope: Option<&Envelope>) -> Result<(), WrongNode> {
        let to = envelope.and_then(|envelope| envelope.to);
        if to.is_none_or(|to| to == NODE) {
            return Ok(());
        }
        Err(WrongNode {
            node: NODE,
            generation: 1,
        })
    }

    async fn internal_put(&self, write: ReplicaWrite) -> Result<(), ReplicaError> {
        if let Some(replica) = &self.replica {
            return replica.write(write).await;
        }
        self.begin(Received::Put(write)).await;
        self.put.clone()
    }

    async fn internal_put_all(&self, writes: Vec<ReplicaWrite>) -> Vec<Result<(), ReplicaError>> {
        if let Some(replica) = &self.replica {
            return replica.write_all(writes).await;
        }
        let results = vec![self.put.clone(); writes.len()];
        self.begin(Received::PutAll(writes)).await;
        self.put_barrier.pass().await;
        results
    }

    async fn internal_get(&self, read: ReplicaRead) -> Result<ReplicaAnswer, ReplicaError> {
        if let Some(replica) = &self.replica {
            return replica.read(&read);
        }
        self.begin(Received::Get(read)).await;
        self.get.clone()
    }

    fn internal_get_now(&self, read: &ReplicaRead) -> Option<Result<ReplicaAnswer, ReplicaError>> {
        (read.key == key("cached")).then(|| self.get.clone())
    }

    /// The clock of this peer stands at 1,000 ms.
    async fn forward_write(
        &self,
        forwarded: Forwarded,
        write_options: dynamokv_coordinator::WriteOptions,
    ) -> Result<PutReply, Error> {
        match write_options.deadline_ms {
            Some(..=1_000) => Err(Error::DeadlinePassed { clock_ms: 1_000 }),
            _ => {
                self.begin(Received::Forward(forwarded)).await;
                self.forward.clone()
            }
        }
    }

    fn answer(
        &self,
        fence: Fence,
        request: PeerRequest,
    ) -> BoxFuture<'_, Result<PeerResponse, ReplicaError>> {
        use repair::{Request, Response};

        Box::pin(async move {
            self.begin(Received::Call(fence, request.clone())).await;
            Ok(match request {
                PeerRequest::Repair(request) => PeerResponse::Repair(match request {
                    Request::SendHints(_) => Response::Accepted(self.hints.clone()?),
                    Request::FetchHints(_) | Request::FetchRange(_) => {
                        Response::Page(self.page.clone()?)
                    }
                    Request::ExchangeTrees(_) => Response::Exchange(self.trees.clone()?),
                    Request::FetchItems(_) => Response::Items(Default::default()),
                    Request::Ask(bytes) => Response::Answer(bytes),
                }),
                PeerRequest::CollectTombstones(_) => PeerResponse::Agreed(self.hints.clone()?),
                PeerRequest::FetchKeys(_) => PeerResponse::Keys(self.keys.clone()?),
                PeerRequest::RestartTicket { redeem, .. } => PeerResponse::Done(redeem),
            })
        })
    }

    async fn push_gossip(
        &self,
        message: Message,
    ) -> Result<Option<Message>, dynamokv_gossip::Error> {
        // Gossip does not use the barrier: it must continue when everything else is blocked.
        self.received.lock().push(Received::Gossip(message));
        self.gossip.clone()
    }
}

pub(crate) fn fence() -> Fence {
    Fence {
        cluster: 1,
        number: 2,
        fingerprint: 3,
        seen: 4,
    }
}

pub(crate) fn key(name: &str) -> ObjectKey {
    ObjectKey::new("default", name.to_owned()).unwrap()
}

pub(crate) fn state(body: &str) -> State {
    let dot = Dot::new(ActorId::new(1, Epoch(1)), 1);
    State::delta(
        dot,
        Value::new(HybridTime(1), body.to_owned()),
        &Default::default(),
    )
}

/// Returns `count` concurrent values of `bytes` bytes each.
pub(crate) fn siblings(count: u8, bytes: usize) -> State {
    let mut state = State::new();
    for number in 1..=count {
        let dot = Dot::new(ActorId::new(number.into(), Epoch(1)), 1);
        let value = Value::new(HybridTime(1), vec![number; bytes]);
        state.join(State::delta(dot, value, &Default::default()));
    }
    state
}

pub(crate) fn write(name: &str) -> ReplicaWrite {
    ReplicaWrite {
        fence: fence(),
        key: key(name),
        delta: state("body").into(),
        hint_for: Some(NodeId(3)),
    }
}

pub(crate) fn read(name: &str) -> ReplicaRead {
    ReplicaRead {
        fence: fence(),
        key: key(name),
        as_fallback: true,
        known: Some(StateHash(1 << 77 | 5)),
    }
}

pub(crate) fn forwarded(name: &str) -> Forwarded {
    let put = PutRequest {
        key: key(name),
        value: Some("new".into()),
        content_type: Some("text/plain".into()),
        context: state("old").context().clone(),
        return_values: true,
        idempotency_key: Some("once".into()),
        options: Options {
            quorum: Some(2),
            timeout: Some(Duration::from_secs(9)),
            ..Options::default()
        },
    };
    Forwarded {
        fence: fence(),
        put,
    }
}
