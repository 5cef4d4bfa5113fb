//! The service over loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use dynamokv::rpc::prost::Message;
use dynamokv::rpc::{RunningServer, ServerBuilder, ServerConfig};
use dynamokv_api::crdt::{Element, Elements};
use dynamokv_api::{Caller, Outcomes, concurrently};
use dynamokv_client::{Client, ClientConfig, Done, ItemRange, Operation, Options, QuorumMode};
use dynamokv_proto::pb::{self, call, reply::Outcome};
use dynamokv_testkit::TIMEOUT;
use futures_util::future::join_all;
use tokio::net::TcpListener;
use tonic::Request;
use tonic::transport::server::{Server, TcpIncoming};

use crate::keyspace::{CARTS, Keyspace, front_end, put};

/// Returns settings without retries.
fn config() -> ClientConfig {
    ClientConfig {
        timeout: TIMEOUT,
        attempt_timeout: TIMEOUT,
        connect_timeout: TIMEOUT,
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

async fn listen(store: impl dynamokv_api::Store) -> (String, RunningServer) {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap().to_string();
    let server = ServerBuilder::new(ServerConfig::default()).store(front_end(store));
    (address, RunningServer::spawn(server, port, async {}))
}

/// Returns a client, and the number of its calls of the service `Store`.
async fn counted_client() -> (Client, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let count = move |request| {
        counter.fetch_add(1, Relaxed);
        Ok(request)
    };

    let front_end = front_end(Keyspace::new());
    let server = Server::builder()
        .add_service(pb::kv_server::KvServer::new(front_end.clone()))
        .add_service(pb::store_server::StoreServer::with_interceptor(
            front_end, count,
        ));
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap().to_string();
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(port)));
    (connect(&address).await, calls)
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
async fn kv_marks_a_degraded_read() {
    use pb::kv_server::Kv;
    const HEADER: &str = "dynamokv-degraded";

    let kv = front_end(Keyspace::new());
    let cart = pb::GetRequest {
        keyspace: CARTS.to_owned(),
        ..Default::default()
    };
    for request in [cart, pb::GetRequest::default()] {
        let get = kv.get(Request::new(request)).await.unwrap();
        assert_eq!(get.metadata().get(HEADER).unwrap(), "true");
        assert!(get.get_ref().degraded);
    }

    let range = kv.range(Request::new(pb::RangeRequest::default())).await;
    assert!(range.unwrap().get_ref().degraded);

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
    let (client, calls) = counted_client().await;

    assert!(
        client
            .batch((0..200).map(put))
            .await
            .iter()
            .all(Result::is_ok)
    );
    assert_eq!(calls.load(Relaxed), 2);
}
