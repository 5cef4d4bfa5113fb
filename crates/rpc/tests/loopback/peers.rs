use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_antientropy::{Difference, ExchangeRequest, ExchangeResponse as TreeAnswer};
use dynamokv_coordinator::{
    Answer, AnswerKind, Error, ErrorKind, PutReply, Refusal, ReplicaAnswer, ReplicaError,
    ReplicaState, ReplicaTransport, WriteOptions,
};
use dynamokv_gossip::{
    Ack, Error as GossipError, FORMAT_VERSION, GossipTransport, Header, Message, TransportError,
};
use dynamokv_handoff::repair::Request::{Ask, ExchangeTrees, FetchHints, FetchRange, SendHints};
use dynamokv_handoff::repair::{Response, Transport};
use dynamokv_handoff::{CollectRequest, CollectStep, Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_rpc::pb::dynamo_rpc_client::DynamoRpcClient;
use dynamokv_rpc::{
    AddressBook, Envelope, KeyScan, KeyState, KeyStates, PeerRequest, PeerResponse, Peers,
    PeersConfig, ServerBuilder, ServerConfig, pb,
};
use dynamokv_storage::StateHash;
use dynamokv_testkit::network;
use parking_lot::Mutex;
use tokio::net::TcpSocket;
use tokio::time::Instant;
use tonic::Code;

use crate::fakes::{Barrier, FakePeer, NODE, Received, fence, forwarded, key, read, state, write};
use crate::running::{Running, TIMEOUT, in_time};

#[derive(Default)]
struct Book(Mutex<BTreeMap<NodeId, String>>);

impl AddressBook for Book {
    fn address_of(&self, node: NodeId) -> Option<String> {
        self.0.lock().get(&node).cloned()
    }

    fn envelope(&self, to: Option<NodeId>) -> Option<Envelope> {
        Some(Envelope {
            cluster: 1,
            from: NodeId(1),
            generation: 1,
            to,
        })
    }
}

/// Returns settings with which a slow machine loses no connection.
pub(crate) fn long_timeouts() -> PeersConfig {
    PeersConfig {
        connect_timeout: TIMEOUT,
        keep_alive_timeout: TIMEOUT,
        gossip_timeout: TIMEOUT,
        ..PeersConfig::default()
    }
}

pub(crate) fn peers_at(address: SocketAddr) -> Peers {
    peers_with(address, long_timeouts())
}

pub(crate) fn peers_with(address: SocketAddr, config: PeersConfig) -> Peers {
    let book = Book::default();
    book.0.lock().insert(NODE, address.to_string());
    Peers::secured(Arc::new(book), config, network::security())
}

pub(crate) fn builder(fake: &Arc<FakePeer>) -> ServerBuilder {
    ServerBuilder::new(ServerConfig::default()).peer(Arc::clone(fake))
}

pub(crate) async fn start(fake: FakePeer) -> (Arc<FakePeer>, Peers, Running) {
    let fake = Arc::new(fake);
    let server = Running::start(builder(&fake)).await;
    let peers = peers_at(server.address);
    (fake, peers, server)
}

fn page() -> Page {
    Page {
        entries: vec![Entry {
            key: key("a"),
            state: state("a"),
        }],
        next: Some(key("a")),
        further: 1,
    }
}

fn difference() -> TreeAnswer<Entry> {
    TreeAnswer::Difference(Difference {
        entries: page().entries,
        ..Difference::default()
    })
}

fn key_scan() -> KeyScan {
    KeyScan {
        keyspace: key("k").keyspace().clone(),
        partition: PartitionId(5),
        after: Some(key("a")),
        limit: 7,
        further: vec![PartitionId(6)],
        prefix: "pre".into(),
        partition_keys: true,
    }
}

fn key_states() -> KeyStates {
    let state = KeyState {
        key: key("k"),
        hash: StateHash(7 << 64 | 9),
        live: true,
    };
    KeyStates {
        keys: vec![state],
        next: Some(key("k")),
        further: 1,
    }
}

fn gossip() -> Message {
    let header = Header {
        format: FORMAT_VERSION,
        cluster_name: "demo".to_owned(),
        cluster_id: Some(1),
        from: NODE,
        generation: 1,
        heartbeat: 7,
        address: "a:1".to_owned(),
        process: 2,
        interval: Duration::from_secs(1),
        wall_clock_ms: None,
    };
    Message::Ack(Ack {
        header,
        deltas: Vec::new(),
        wanted: Vec::new(),
        part: None,
    })
}

#[tokio::test]
async fn a_node_refuses_calls_for_another_one_at_its_address() {
    let fake = Arc::new(FakePeer::default());
    let server = Running::start(builder(&fake)).await;
    let gone = NodeId(99);
    let book = Book::default();
    for node in [NODE, gone] {
        book.0.lock().insert(node, server.address.to_string());
    }
    let peers = Peers::new(Arc::new(book), long_timeouts());
    let is_unreachable =
        |answer: Result<(), ReplicaError>| matches!(answer, Err(ReplicaError::Unreachable(_)));
    // Alternate between the nodes: the stream of one must not be used for the other.
    for _ in 0..2 {
        let copy = peers.write(gone, write("k"), TIMEOUT).await;
        assert!(is_unreachable(copy));
        let handed = peers
            .call(gone, fence(), SendHints(Vec::new()), TIMEOUT)
            .await;
        assert!(is_unreachable(handed.map(drop)));
        let address = server.address.to_string();
        let told = peers.exchange_with(Some(gone), &address, gossip());
        assert!(matches!(
            told.await,
            Err(TransportError::Unreachable { .. })
        ));
        assert_eq!(fake.received.lock().len(), 0);
        peers.write(NODE, write("k"), TIMEOUT).await.unwrap();
        assert_eq!(std::mem::take(&mut *fake.received.lock()).len(), 1);
    }
}

#[tokio::test]
async fn requests_and_responses_arrive_unchanged() {
    let reply = PutReply {
        context: state("new").context().clone(),
        state: Some(state("new")),
        answers: vec![Answer {
            node: NodeId(8),
            kind: AnswerKind::Silent,
        }],
        coordinator: NODE,
    };
    let copy = ReplicaAnswer::Copy(ReplicaState {
        state: state("copy"),
        marked: true,
    });
    let (fake, peers, _server) = start(FakePeer {
        get: Ok(copy.clone()),
        forward: Ok(reply.clone()),
        hints: Ok(vec![true]),
        page: Ok(page()),
        keys: Ok(key_states()),
        trees: Ok(difference()),
        gossip: Ok(Some(gossip())),
        ..FakePeer::default()
    })
    .await;

    peers.write(NODE, write("w"), TIMEOUT).await.unwrap();
    assert_eq!(peers.read(NODE, read("r"), TIMEOUT).await, Ok(copy));
    assert_eq!(
        peers
            .forward(NODE, forwarded("f"), TIMEOUT)
            .await
            .unwrap()
            .unwrap(),
        reply
    );

    let collect = CollectRequest {
        step: CollectStep::Drop,
        tombstones: vec![(key("t"), StateHash(1 << 100 | 3))],
    };
    let hints = HintRequest {
        target: NodeId(5),
        after: Some(key("a")),
        limit: 10,
    };
    let range = RangeRequest {
        partition: PartitionId(3),
        after: None,
        bytes_max: 1 << 20,
        further: vec![PartitionId(4)],
        asker: Some(NodeId(1)),
    };
    let push = ExchangeRequest::Push(page().entries);
    let of_repair = [
        (SendHints(page().entries), Response::Accepted(vec![true])),
        (FetchHints(hints), Response::Page(page())),
        (FetchRange(range), Response::Page(page())),
        (ExchangeTrees(push), Response::Exchange(difference())),
        (Ask("echo".into()), Response::Answer("echo".into())),
    ];
    let mut calls = vec![
        (
            PeerRequest::FetchKeys(key_scan()),
            PeerResponse::Keys(key_states()),
        ),
        (
            PeerRequest::CollectTombstones(collect),
            PeerResponse::Agreed(vec![true]),
        ),
    ];
    calls.extend(
        of_repair.map(|(request, response)| {
            (PeerRequest::Repair(request), PeerResponse::Repair(response))
        }),
    );
    for (request, response) in calls.clone() {
        assert_eq!(
            peers.call_peer(NODE, fence(), request, TIMEOUT).await,
            Ok(response)
        );
    }

    let address = _server.address.to_string();
    assert_eq!(peers.exchange(&address, gossip()).await, Ok(Some(gossip())));

    let mut sent = forwarded("f");
    sent.put.options.timeout = Some(TIMEOUT - Duration::from_millis(50));
    let expected = [
        Received::PutAll(vec![write("w")]),
        Received::Get(read("r")),
        Received::Forward(sent),
    ];
    let mut expected = Vec::from(expected);
    expected.extend(
        calls
            .into_iter()
            .map(|(request, _)| Received::Call(fence(), request)),
    );
    expected.push(Received::Gossip(gossip()));
    assert_eq!(fake.take_received(), expected);
}

#[tokio::test]
async fn refusals_and_failures_keep_their_types() {
    let refused = ReplicaError::Refused(Refusal::StaleRing { required: 9 });
    let failed = ReplicaError::Failed("disk full".to_owned());
    let (_, peers, server) = start(FakePeer {
        put: Err(refused.clone()),
        get: Err(failed.clone()),
        forward: Err(Error::Refused(Refusal::NotOwner)),
        hints: Err(failed.clone()),
        page: Err(Refusal::OtherCluster.into()),
        trees: Err(Refusal::NotOwner.into()),
        gossip: Err(GossipError::MemberLeft { id: NODE }),
        ..FakePeer::default()
    })
    .await;
    assert_eq!(peers.write(NODE, write("k"), TIMEOUT).await, Err(refused));
    assert_eq!(
        peers.read(NODE, read("k"), TIMEOUT).await,
        Err(failed.clone())
    );
    let result = peers.forward(NODE, forwarded("k"), TIMEOUT).await.unwrap();
    assert!(
        matches!(result, Err(Error::Refused(Refusal::NotOwner))),
        "{result:?}"
    );
    assert_eq!(
        peers.call(NODE, fence(), SendHints(vec![]), TIMEOUT).await,
        Err(failed)
    );
    let range = RangeRequest {
        partition: PartitionId(3),
        after: None,
        bytes_max: 1,
        further: Vec::new(),
        asker: None,
    };
    let refused = peers.call(NODE, fence(), FetchRange(range), TIMEOUT).await;
    assert_eq!(refused, Err(Refusal::OtherCluster.into()));
    let overview = ExchangeRequest::Overview { from: NODE, sum: 1 };
    let refused = peers
        .call(NODE, fence(), ExchangeTrees(overview), TIMEOUT)
        .await;
    assert_eq!(refused, Err(Refusal::NotOwner.into()));
    let refused = peers.exchange(&server.address.to_string(), gossip()).await;
    assert_eq!(
        refused,
        Err(TransportError::Refused(
            dynamokv_gossip::Refusal::MemberLeft
        ))
    );
}

#[tokio::test]
async fn errors_of_forwarded_writes_keep_their_kind_and_node() {
    let answers = vec![Answer {
        node: NodeId(8),
        kind: AnswerKind::Down,
    }];
    let forward = Err(Error::Unknown { needed: 2, answers });
    let (_, peers, _server) = start(FakePeer {
        forward,
        ..FakePeer::default()
    })
    .await;
    let error = peers
        .forward(NODE, forwarded("k"), TIMEOUT)
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unknown);
    let words = error.to_string();
    assert!(
        words.contains("0000000000000008 is down") && words.contains(&NODE.to_string()),
        "{words}"
    );
}

#[tokio::test]
async fn a_forwarded_write_has_its_deadline_and_the_refusal_the_clock() {
    let (_, peers, _server) = start(FakePeer::default()).await;
    for (deadline_ms, is_late) in [(0, true), (1_000, true), (1_001, false)] {
        let mut write_options = WriteOptions::default();
        write_options.deadline_ms = Some(deadline_ms);

        let result = peers
            .forward_with(NODE, forwarded("k"), write_options, TIMEOUT)
            .await
            .unwrap();
        let is_refused = matches!(result, Err(Error::DeadlinePassed { clock_ms: 1_000 }));
        assert_eq!(is_refused, is_late, "{result:?}");
    }
}

#[tokio::test]
async fn a_wrong_number_of_flags_is_an_error() {
    let (_, peers, _server) = start(FakePeer {
        hints: Ok(vec![true]),
        ..FakePeer::default()
    })
    .await;
    let entries = [page().entries, page().entries].concat();
    let result = peers.call(NODE, fence(), SendHints(entries), TIMEOUT).await;
    assert!(matches!(result, Err(ReplicaError::Failed(_))), "{result:?}");
}

#[tokio::test]
async fn a_node_without_address_or_listener_is_unreachable() {
    // Bound, so that no other test gets the port, but not listening.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let peers = peers_at(closed.local_addr().unwrap());
    let unreachable = |result| {
        assert!(
            matches!(result, Err(ReplicaError::Unreachable(_))),
            "{result:?}"
        )
    };
    unreachable(in_time(peers.write(NODE, write("k"), TIMEOUT)).await);
    unreachable(in_time(peers.write(NodeId(99), write("k"), TIMEOUT)).await);
    unreachable(peers.write(NODE, write("k"), Duration::ZERO).await);
    let result = in_time(peers.exchange("not an address", gossip())).await;
    assert!(
        matches!(result, Err(TransportError::Unreachable { .. })),
        "{result:?}"
    );
}

const DEADLINE: Duration = Duration::from_secs(1);

async fn at_deadline<T>(request: impl Future<Output = T>) -> T {
    let ended = tokio::time::timeout(DEADLINE + DEADLINE / 10, request).await;
    ended.expect("it ends at its deadline")
}

#[tokio::test(start_paused = true)]
async fn a_request_to_a_stalled_peer_is_lost_at_its_deadline() {
    let (fake, peers, _server) = start(FakePeer {
        barrier: Barrier::closed(),
        ..FakePeer::default()
    })
    .await;
    let began = Instant::now();
    let result = at_deadline(peers.write(NODE, write("k"), DEADLINE)).await;
    assert!(matches!(result, Err(ReplicaError::Lost(_))), "{result:?}");
    assert!(began.elapsed() >= DEADLINE - Duration::from_millis(50));
    assert_eq!(fake.take_received().len(), 1, "it was sent");
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_times_out_at_the_deadline() {
    // This listener takes connections; no server ever answers.
    let silent = network::listen().await;
    let peers = peers_at(silent.address.parse().unwrap());
    let result = at_deadline(peers.write(NODE, write("k"), DEADLINE)).await;
    assert!(result.is_err(), "{result:?}");
}

#[tokio::test]
async fn a_request_whose_connection_breaks_is_lost() {
    let (fake, peers, server) = start(FakePeer {
        barrier: Barrier::closed(),
        ..FakePeer::default()
    })
    .await;
    let waiting = tokio::spawn(async move { peers.write(NODE, write("k"), TIMEOUT).await });
    in_time(fake.barrier.wait_for_arrival()).await;
    server.kill().await;
    let result = in_time(waiting).await.unwrap();
    assert!(matches!(result, Err(ReplicaError::Lost(_))), "{result:?}");
}

#[tokio::test]
async fn a_restarted_peer_is_reached_again() {
    let (fake, peers, server) = start(FakePeer::default()).await;
    for _ in 0..2 {
        peers.write(NODE, write("k"), TIMEOUT).await.unwrap();
    }
    let address = server.address;
    server.kill().await;
    // The client may detect the closed connection only with the first request.
    let gone = async {
        while !matches!(
            peers.write(NODE, write("k"), TIMEOUT).await,
            Err(ReplicaError::Unreachable(_))
        ) {}
    };
    in_time(gone).await;
    let _server = Running::restart(address, builder(&fake));
    assert_eq!(
        in_time(peers.write(NODE, write("k"), TIMEOUT)).await,
        Ok(()),
        "the first request reaches it"
    );
}

#[tokio::test]
async fn a_peer_is_reached_at_its_new_address() {
    let fake = Arc::new(FakePeer::default());
    let first = Running::start(builder(&fake)).await;
    let second = Running::start(builder(&fake)).await;
    let book = Arc::new(Book::default());
    let config = PeersConfig {
        addresses_max: 1,
        ..long_timeouts()
    };
    let peers = Peers::new(Arc::clone(&book) as Arc<dyn AddressBook>, config);
    book.0.lock().insert(NODE, first.address.to_string());
    peers.write(NODE, write("k"), TIMEOUT).await.unwrap();
    first.kill().await;
    book.0.lock().insert(NODE, second.address.to_string());
    in_time(peers.write(NODE, write("k"), TIMEOUT))
        .await
        .unwrap();
}

#[tokio::test]
async fn an_overloaded_peer_fails_the_request() {
    let fake = Arc::new(FakePeer {
        barrier: Barrier::closed(),
        ..FakePeer::default()
    });
    let config = ServerConfig {
        peer_requests_max: 1,
        peer_message_bytes_max: 1000,
        ..ServerConfig::default()
    };
    let server = Running::start(ServerBuilder::new(config).peer(Arc::clone(&fake))).await;
    let peers = peers_at(server.address);
    let entries = vec![Entry {
        key: key("k"),
        state: state(&"v".repeat(2000)),
    }];
    let result = in_time(peers.call(NODE, fence(), SendHints(entries), TIMEOUT)).await;
    assert!(matches!(result, Err(ReplicaError::Failed(_))), "{result:?}");

    let first = tokio::spawn({
        let peers = peers.clone();
        async move { peers.write(NODE, write("k"), TIMEOUT).await }
    });
    in_time(fake.barrier.wait_for_arrival()).await;
    let result = in_time(peers.write(NODE, write("k"), TIMEOUT)).await;
    assert!(
        matches!(&result, Err(ReplicaError::Failed(words)) if words.contains("1 peer requests")),
        "{result:?}"
    );
    in_time(peers.exchange(&server.address.to_string(), gossip()))
        .await
        .expect("gossip goes on");
    fake.barrier.release(1);
    assert_eq!(in_time(first).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn errors_for_malformed_requests_name_the_field() {
    let (fake, _, server) = start(FakePeer::default()).await;
    let mut client = DynamoRpcClient::new(server.channel());
    let fence = Some(pb::Fence::default());
    let key = Some(pb::ObjectKey {
        keyspace: "default".to_owned(),
        key: "k".into(),
    });
    let table = [
        (pb::InternalPutRequest::default(), "fence: missing"),
        (
            pb::InternalPutRequest {
                fence,
                ..Default::default()
            },
            "key: missing",
        ),
        (
            pb::InternalPutRequest {
                fence,
                key,
                delta: "nonsense".into(),
                ..Default::default()
            },
            "delta: ",
        ),
    ];
    for (request, words) in table {
        let status = client.internal_put(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().starts_with(words), "{status:?}");
    }
    let status = client
        .push_gossip(pb::PushGossipRequest::default())
        .await
        .unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::InvalidArgument, "message: missing")
    );
    let status = client
        .push_gossip(pb::PushGossipRequest {
            message: Some(pb::GossipMessage {
                message: vec![9].into(),
            }),
        })
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.message().contains("header"), "{status:?}");
    assert!(fake.take_received().is_empty());
}

#[tokio::test]
async fn gossip_of_a_later_format_is_refused() {
    let (fake, peers, server) = start(FakePeer::default()).await;
    let Message::Ack(mut later) = gossip() else {
        unreachable!()
    };
    later.header.format = FORMAT_VERSION + 1;
    let refused = peers
        .exchange(&server.address.to_string(), Message::Ack(later))
        .await;
    assert_eq!(
        refused,
        Err(TransportError::Refused(
            dynamokv_gossip::Refusal::FormatTooNew
        ))
    );
    assert!(fake.take_received().is_empty());
}
