//! Answers that come when nobody waits for them any more.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use dynamokv::api::{Caller, NodeId, Outcomes, Store, Values, concurrently};
use dynamokv::rpc::{KvFrontEnd, RunningServer, ServerBuilder, ServerConfig, Topology};
use dynamokv_client::{Cause, Grpc, Request, Transport};
use dynamokv_proto::pb::GetRequest;
use dynamokv_testkit::PATIENCE;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// A store without keys. A whole node would not do: on a busy machine the burst of this test delays
/// its pause detector, and it closes its connections by design.
struct Empty;

impl Store for Empty {
    fn call<'a>(&'a self, _: &'a dyn Caller, batch: Vec<dynamokv::api::Request>) -> Outcomes<'a> {
        concurrently(batch, |_| async {
            Ok(Values::new("context".into(), Vec::new(), NodeId(1)).into())
        })
    }
}

/// Carries connections to the node; what it answers waits while the line is held.
async fn line(
    listener: TcpListener,
    node: String,
    held: watch::Receiver<bool>,
    connections: Arc<AtomicUsize>,
) {
    while let Ok((client, _)) = listener.accept().await {
        connections.fetch_add(1, Relaxed);
        let node = TcpStream::connect(&node).await.unwrap();
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_node, mut to_node) = node.into_split();
        let mut held = held.clone();
        tokio::spawn(async move { copy(&mut from_client, &mut to_node).await });
        tokio::spawn(async move {
            let mut piece = vec![0; 1 << 20];
            while let Ok(bytes @ 1..) = from_node.read(&mut piece).await {
                held.wait_for(|held| !held).await.unwrap();
                if to_client.write_all(&piece[..bytes]).await.is_err() {
                    break;
                }
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn late_answers_leave_the_connection_open() {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = port.local_addr().unwrap().to_string();
    let front_end = KvFrontEnd::new(Arc::new(Empty), || Ok(Arc::new(Topology::of_proxy(1))));
    let server = ServerBuilder::new(ServerConfig::default()).store(front_end);
    let _server = RunningServer::spawn(server, port, async {});
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (hold, held) = watch::channel(false);
    let connections = Arc::new(AtomicUsize::new(0));
    tokio::spawn(line(listener, node, held, Arc::clone(&connections)));

    let grpc = Grpc::new(PATIENCE, 1 << 20);
    let get = |timeout| {
        let request = GetRequest {
            key: "key".into(),
            ..GetRequest::default()
        };
        grpc.ask(&address, Request::Get(request), timeout)
    };
    get(PATIENCE).await.unwrap();
    hold.send(true).unwrap();
    for answer in join_all((0..2_000).map(|_| get(Duration::from_secs(1)))).await {
        assert_eq!(answer.unwrap_err().cause, Cause::Lost);
    }
    hold.send(false).unwrap();
    for _ in 0..10 {
        get(PATIENCE).await.unwrap();
    }
    assert_eq!(connections.load(Relaxed), 1);
}
