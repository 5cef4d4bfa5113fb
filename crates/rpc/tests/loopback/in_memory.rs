//! A server and its clients over pipes in memory instead of TCP.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_coordinator::{ReplicaError, ReplicaTransport};
use dynamokv_ring::NodeId;
use dynamokv_rpc::pb::{self, kv_client::KvClient};
use dynamokv_rpc::{
    AddressBook, Listener, PauseDetector, Peers, ServerBuilder, ServerConfig, channel_over,
};
use dynamokv_testkit::{PipeListener, Pipes};
use futures_util::future::join_all;
use tokio::io::DuplexStream;
use tokio::time::Instant;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::fakes::{FakeKv, FakePeer, NODE, Received, serving, write};
use crate::peers::long_timeouts;
use crate::running::{TIMEOUT, in_time};

const ADDRESS: &str = "somewhere:1";

/// A listener that returns an error before its first connection.
struct Faulty {
    error: Option<io::Error>,
    listener: PipeListener,
}

impl Listener for Faulty {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        match self.error.take() {
            Some(error) => Err(error),
            None => self.listener.accept().await,
        }
    }
}

struct Everybody(&'static str);

impl AddressBook for Everybody {
    fn address_of(&self, _: NodeId) -> Option<String> {
        Some(self.0.to_owned())
    }
}

fn peers(address: &'static str, pipes: &Pipes) -> Peers {
    let book = Arc::new(Everybody(address));
    Peers::over(book, long_timeouts(), pipes.clone())
}

#[tokio::test]
async fn peers_and_clients_can_use_another_transport() {
    let pipes = Pipes::default();
    let listener = pipes.bind(ADDRESS).unwrap();
    let fake = Arc::new(FakePeer::default());
    let server = ServerBuilder::new(ServerConfig::default()).peer(Arc::clone(&fake));
    // The server continues after an error of the listener.
    let error = Some(io::ErrorKind::Other.into());
    let serving = tokio::spawn(server.serve(Faulty { error, listener }, std::future::pending()));

    let reached = peers(ADDRESS, &pipes);
    in_time(reached.write(NODE, write("w"), TIMEOUT))
        .await
        .unwrap();
    assert_eq!(fake.take_received(), [Received::PutAll(vec![write("w")])]);

    let endpoint = Endpoint::from_shared(format!("http://{ADDRESS}")).unwrap();
    let mut health = HealthClient::new(channel_over(&endpoint, pipes.clone()));
    in_time(health.check(HealthCheckRequest::default()))
        .await
        .unwrap();

    let missed = peers("elsewhere:1", &pipes)
        .write(NODE, write("w"), TIMEOUT)
        .await;
    assert!(
        matches!(missed, Err(ReplicaError::Unreachable(_))),
        "{missed:?}"
    );

    serving.abort();
    let cut = async { while reached.write(NODE, write("w"), TIMEOUT).await.is_ok() {} };
    in_time(cut).await;
}

/// Paused time advances only when no task has anything left to do.
#[tokio::test(start_paused = true)]
async fn a_write_that_arrives_cancelled_does_not_start() {
    let pipes = Pipes::default();
    let listener = pipes.bind(ADDRESS).unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{ADDRESS}")).unwrap();
    let mut client = KvClient::new(channel_over(&endpoint, pipes));
    let put = |key: &'static str| pb::PutRequest {
        key: key.into(),
        ..Default::default()
    };
    // The server does not read the connection yet.
    let cancelled = tokio::time::timeout(Duration::from_millis(100), client.put(put("cancelled")));
    cancelled.await.unwrap_err();
    tokio::time::sleep(Duration::from_millis(1)).await;

    let fake = Arc::new(FakeKv::default());
    let server = serving(ServerConfig::default(), Arc::clone(&fake));
    tokio::spawn(server.serve(listener, std::future::pending()));
    in_time(client.put(put("wanted"))).await.unwrap();
    let states = fake.states.lock();
    let written: Vec<&[u8]> = states.keys().map(|key| key.key().as_ref()).collect();
    assert_eq!(written, [b"wanted"]);
}

#[tokio::test(start_paused = true)]
async fn many_calls_that_arrive_cancelled_leave_the_connection_open() {
    let pipes = Pipes::default();
    let listener = pipes.bind(ADDRESS).unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{ADDRESS}")).unwrap();
    let client = KvClient::new(channel_over(&endpoint, pipes));
    let get = || {
        let mut client = client.clone();
        let key = "key".into();
        let request = pb::GetRequest {
            key,
            ..Default::default()
        };
        async move { client.get(request).await }
    };
    // The server does not read the connection yet.
    let cancelled = join_all((0..200).map(|_| get()));
    let cancelled = tokio::time::timeout(Duration::from_millis(100), cancelled);
    cancelled.await.unwrap_err();
    tokio::time::sleep(Duration::from_millis(1)).await;

    let server = serving(ServerConfig::default(), Arc::new(FakeKv::default()));
    tokio::spawn(server.serve(listener, std::future::pending()));
    in_time(get()).await.unwrap();
}

#[tokio::test]
async fn connections_from_before_a_long_pause_are_closed_unread() {
    let pipes = Pipes::default();
    let listener = pipes.bind(ADDRESS).unwrap();
    let fake = Arc::new(FakePeer::default());
    let pauses = Arc::new(PauseDetector::default());
    let millis = Arc::new(AtomicU64::new(0));
    let start = Instant::now();
    let hands = Arc::clone(&millis);
    pauses.set_clock(Arc::new(move || {
        start + Duration::from_millis(hands.load(Relaxed))
    }));
    let server = ServerBuilder::new(ServerConfig::default())
        .peer(Arc::clone(&fake))
        .close_after_pauses(Arc::clone(&pauses));
    let load = server.load();
    tokio::spawn(server.serve(listener, std::future::pending()));
    let peer = peers(ADDRESS, &pipes);
    let idle = peers(ADDRESS, &pipes);
    for peer in [&peer, &idle] {
        in_time(peer.write(NODE, write("before"), TIMEOUT))
            .await
            .unwrap();
    }
    assert_eq!(fake.take_received().len(), 2);

    // No timer has run since the pause. The data sent meanwhile can be read, on new connections
    // too.
    millis.store(31_000, Relaxed);
    for _ in 0..5 {
        let missed = in_time(peer.write(NODE, write("meanwhile"), TIMEOUT)).await;
        missed.unwrap_err();
    }
    assert_eq!(fake.take_received(), []);

    // Once the pause is detected, connections without data are closed too; then the server works as
    // before.
    let open = async |connections| {
        while load.connections().in_use != connections {
            tokio::task::yield_now().await;
        }
    };
    in_time(open(1)).await;
    tokio::spawn(async move { pauses.run().await });
    in_time(open(0)).await;
    millis.store(31_200, Relaxed);
    for peer in [&peer, &idle] {
        let again = async { while peer.write(NODE, write("after"), TIMEOUT).await.is_err() {} };
        in_time(again).await;
    }
    assert_eq!(fake.take_received().len(), 2);
}
