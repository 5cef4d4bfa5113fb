//! The service over loopback, and the fallback to `Kv`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use dynamokv::rpc::prost::Message;
use dynamokv::rpc::{RunningServer, ServerBuilder, ServerConfig};
use dynamokv_api::crdt::{Element, Elements};
use dynamokv_api::{Caller, Outcomes, concurrently};
use dynamokv_client::{
    Client, ClientConfig, Context, Done, ItemRange, Operation, Options, QuorumMode, Reason,
};
use dynamokv_proto::pb::{self, call, reply::Outcome};
use dynamokv_testkit::{PATIENCE, eventually};
use futures_util::future::join_all;
use tokio::net::TcpListener;
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Request, Status};

use crate::keyspace::{CARTS, Keyspace, front_end, put};

/// Returns settings without retries.
pub(crate) fn config() -> ClientConfig {
    ClientConfig {
        timeout: PATIENCE,
        attempt_timeout: PATIENCE,
        connect_timeout: PATIENCE,
        attempts_max: 1,
        ..ClientConfig::default()
    }
}

async fn connect(address: &str) -> Client {
    Client::connect_with(config(), [address]).await.unwrap()
}

async fn serve(store: impl dynamokv_api::Store) -> (Client, RunningServer) {
    let (address, server) = listen(store).await;
    (connect(&address).await, server)
}

pub(crate) async fn listen(store: impl dynamokv_api::Store) -> (String, RunningServer) {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap().to_string();
    let server = ServerBuilder::new(ServerConfig::default()).store(front_end(store));
    (address, RunningServer::spawn(server, port, async {}))
}

/// A node that has the service `Store` only once it is upgraded.
#[derive(Default)]
struct Node {
    is_upgraded: AtomicBool,
    store_calls: AtomicUsize,
}

impl Node {
    async fn start() -> (Arc<Self>, Client) {
        let node = Arc::new(Self::default());
        let state = Arc::clone(&node);
        let admit = move |request| {
            state.store_calls.fetch_add(1, Relaxed);
            match state.is_upgraded.load(Relaxed) {
                true => Ok(request),
                false => Err(Status::unimplemented("")),
            }
        };

        let front_end = front_end(Keyspace::new());
        let server = Server::builder()
            .add_service(pb::kv_server::KvServer::new(front_end.clone()))
            .add_service(pb::store_server::StoreServer::with_interceptor(
                front_end, admit,
            ));
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = port.local_addr().unwrap().to_string();
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(port)));
        (node, connect(&address).await)
    }
}

#[tokio::test]
async fn each_kind_of_read_is_marked_as_degraded_also_through_a_gateway() {
    let (direct, _node) = serve(Keyspace::new()).await;
    let (indirect, _gateway) = serve(direct.clone()).await;

    for client in [direct, indirect] {
        // So many calls use streams, both in a row and at once.
        for _ in 0..40 {
            assert!(client.get("k").await.unwrap().degraded);
        }
        for seen in join_all((0..40).map(|_| client.seen("k"))).await {
            assert!(seen.unwrap().degraded);
        }

        let mut results = client.batch(["a", "b"].map(Operation::get)).await;
        results.push(client.pipeline(1).submit(Operation::get("k")).await.await);
        for done in results {
            assert!(matches!(done, Ok(Done::Read(read)) if read.degraded));
        }

        let room = client.items_of("room");
        let page = room.range_page(&ItemRange::default(), 1).await.unwrap();
        assert!(page.degraded && page.items[0].degraded);
    }
}

#[tokio::test]
async fn a_node_of_an_earlier_release_is_said_to_lack_counters() {
    let (_node, client) = Node::start().await;

    let error = client.counter("likes").add(1).await.unwrap_err();
    assert_eq!(error.details().unwrap().reason, Reason::FeatureOff);
    assert!(error.to_string().contains("upgrade all nodes"), "{error}");
}

/// Answers each request for a counter with 1, after a degraded read.
struct DegradedCounter;

impl dynamokv_api::Store for DegradedCounter {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<dynamokv_api::Request>) -> Outcomes<'a> {
        concurrently(requests, |_| async {
            let mut counter = Element::default();
            counter.number = Some(1);

            let mut response = Elements::default();
            response.elements.push(counter);
            response.degraded = true;
            Ok(response.into())
        })
    }
}

#[tokio::test]
async fn a_degraded_addition_is_marked_and_has_succeeded_even_if_it_is_strict() {
    let (direct, _node) = serve(DegradedCounter).await;
    let (indirect, _gateway) = serve(direct.clone()).await;

    for client in [direct, indirect] {
        let strict = Options {
            mode: QuorumMode::Strict,
            ..Options::default()
        };
        let likes = client.with(strict).counter("likes");

        assert!(likes.get().await.is_err());
        assert_eq!(likes.add(1).await, Ok(1));
        assert!(likes.degraded());
    }
}

#[tokio::test]
async fn kv_marks_a_degraded_read_in_its_metadata() {
    use pb::kv_server::Kv;
    const HEADER: &str = "dynamokv-degraded";

    let kv = front_end(Keyspace::new());
    let cart = pb::GetRequest {
        keyspace: CARTS.to_owned(),
        ..Default::default()
    };
    let get = kv.get(Request::new(cart)).await;
    assert_eq!(get.unwrap().metadata().get(HEADER).unwrap(), "true");

    // Callers of earlier releases would lose data by these.
    let session = kv.get(Request::new(pb::GetRequest::default())).await;
    assert_eq!(session.unwrap_err().code(), tonic::Code::Unavailable);
    let range = kv.range(Request::new(pb::RangeRequest::default())).await;
    assert_eq!(range.unwrap_err().code(), tonic::Code::Unavailable);

    let put = kv.put(Request::new(pb::PutRequest::default())).await;
    assert!(!put.unwrap().metadata().contains_key(HEADER));
}

#[tokio::test]
async fn an_operation_of_a_later_release_is_refused_alone() {
    use pb::store_server::Store;

    // The id 7, and an empty message in the field 100.
    let later = pb::Call::decode(&[0x08, 7, 0xa2, 0x06, 0][..]).unwrap();
    let get = call::Operation::Get(pb::GetRequest::default()).into();
    let request = Request::new(vec![later, get].into());
    let response = front_end(Keyspace::new()).batch(request).await;
    let replies = response.unwrap().into_inner().replies;

    let Some(Outcome::Failure(failure)) = &replies[0].outcome else {
        panic!("{replies:?}");
    };
    assert_eq!((replies[0].id, failure.kind()), (7, pb::ErrorKind::Invalid));
    assert!(failure.message.contains("upgrade the node"));
    assert!(matches!(replies[1].outcome, Some(Outcome::Get(_))));
}

#[tokio::test]
async fn the_first_writes_of_a_batch_are_sent_again_together() {
    let (node, client) = Node::start().await;
    node.is_upgraded.store(true, Relaxed);

    assert!(
        client
            .batch((0..200).map(put))
            .await
            .iter()
            .all(Result::is_ok)
    );
    assert_eq!(node.store_calls.load(Relaxed), 2);
}

#[tokio::test]
async fn a_node_without_the_service_fails_no_write() {
    for way in ["large call", "calls at once", "batch", "pipeline"] {
        let (_, client) = Node::start().await;
        let call = async |bytes| {
            let written = client.put_with("k", vec![0; bytes], &Context::new()).await;
            written.map(Done::Written)
        };
        let pipeline = client.pipeline(1_000);
        let submit = async |number| pipeline.submit(put(number)).await.await;

        let results = match way {
            "large call" => vec![call(3 << 20).await],
            "calls at once" => join_all((0..100).map(&call)).await,
            "batch" => client.batch((0..1_000).map(put)).await,
            _ => join_all((0..2_000).map(&submit)).await,
        };
        for done in results {
            assert!(done.is_ok(), "{way}: {done:?}");
        }
        assert_eq!(client.stats().nodes_avoided, 0, "{way}");
    }
}

#[tokio::test]
async fn the_client_notices_an_upgrade() {
    let (node, client) = Node::start().await;
    let client = client.in_keyspace(CARTS);
    let has_marks = async || client.get("k").await.is_ok_and(|read| read.degraded);
    assert!(!has_marks().await);

    node.is_upgraded.store(true, Relaxed);
    eventually("the client uses Store", has_marks).await;
}
