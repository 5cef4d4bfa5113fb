//! Calls that follow each other use an open stream, and end as calls of their own do.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{Caller, Failure, NodeId, Outcomes, RequestId, Store, Values, concurrently};
use dynamokv::rpc::{KvFrontEnd, RunningServer, ServerBuilder, ServerConfig, Topology};
use dynamokv_client::{AttemptError, Cause, ErrorKind, Grpc, Reason, Transport};
use dynamokv_proto::pb::{PutRequest, call::Operation, reply::Outcome};
use dynamokv_testkit::proxy::{Direction, Proxy, Valve};
use dynamokv_testkit::{TIMEOUT, eventually, network};
use futures_util::FutureExt;

const BOTH_WAYS: &[Direction] = &[Direction::ToServer, Direction::ToClient];

/// A call carries its timeout in microseconds, and an operation of a stream in milliseconds.
const TELLING: Duration = Duration::from_micros(30_000_500);

/// Records the key of each request, and whether it came over a stream. Refuses the key `full`.
#[derive(Default)]
struct Recorder(Mutex<Vec<(Bytes, bool)>>);

impl Store for Recorder {
    fn call<'a>(&'a self, _: &'a dyn Caller, batch: Vec<dynamokv::api::Request>) -> Outcomes<'a> {
        concurrently(batch, |request| async move {
            let is_streamed = request.timeout.unwrap().as_micros() % 1_000 == 0;
            let record = (request.key.clone(), is_streamed);
            self.0.lock().unwrap().push(record);
            if request.key == "full" {
                return Err(Failure::new(ErrorKind::Overloaded, Reason::Count, "full"));
            }
            Ok(Values::new(request.key, Vec::new(), NodeId(1)).into())
        })
    }
}

/// A client and a server, and between them a line for one connection that can be held.
struct Scene {
    grpc: Grpc,
    address: String,
    store: Arc<Recorder>,
    valve: Valve,
}

impl Scene {
    async fn start() -> (Self, RunningServer) {
        let port = network::listen().await;
        let store = Arc::new(Recorder::default());
        let front_end = KvFrontEnd::new(store.clone(), || Ok(Arc::new(Topology::of_proxy(1))));
        let server = ServerBuilder::new(ServerConfig::default()).store(front_end);

        let valve = Valve::default();
        let proxy = Proxy::to(&port.address).for_one_connection();
        let address = proxy.start(valve.clone()).await;

        let scene = Self {
            grpc: network::grpc(),
            address,
            store,
            valve,
        };
        (scene, RunningServer::spawn(server, port.listener, async {}))
    }

    async fn put(&self, key: &'static str, timeout: Duration) -> Result<Outcome, AttemptError> {
        let put = Operation::Put(PutRequest {
            key: key.into(),
            ..PutRequest::default()
        });
        let mut message = self
            .grpc
            .exchange(&self.address, vec![put.into()].into(), timeout)
            .await?;
        Ok(message.replies.remove(0).outcome.unwrap())
    }

    fn was_streamed(&self) -> bool {
        self.store.0.lock().unwrap().last().unwrap().1
    }

    /// Writes until a write goes over the stream, and returns its result.
    async fn streamed(&self, key: &'static str) -> Result<Outcome, AttemptError> {
        let writes = async {
            loop {
                let result = self.put(key, TELLING).await;
                if self.was_streamed() {
                    return result;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, writes).await.unwrap()
    }

    fn has_seen(&self, key: &str) -> bool {
        let requests = self.store.0.lock().unwrap();
        requests.iter().any(|(seen, _)| seen == key)
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_has_the_results_of_calls_and_ends_when_idle() {
    let (scene, server) = Scene::start().await;
    let written = scene.put("key", TELLING).await;
    let refused = scene.put("full", TELLING).await;
    assert!(matches!(written, Ok(Outcome::Put(_))) && matches!(refused, Ok(Outcome::Failure(_))));
    assert!(!scene.was_streamed());
    assert_eq!(scene.streamed("key").await, written);
    assert_eq!(scene.streamed("full").await, refused);

    let with_id = RequestId::from_random(1).scope(scene.put("key", TELLING));
    assert_eq!(with_id.await, written);
    assert!(!scene.was_streamed());
    let is_closed = async || server.load().client_requests().in_use == 0;
    eventually("the stream is closed", is_closed).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_timed_out_in_an_outage_is_not_applied_after_it() {
    let (scene, server) = Scene::start().await;
    scene.streamed("key").await.unwrap();
    scene.valve.hold(BOTH_WAYS);
    for _ in 0..2 {
        // The second one leaves the connection time to send the cancellation of the first.
        let late = scene.put("late", Duration::from_millis(50)).await;
        assert_eq!(late.unwrap_err().cause, Cause::Lost);
    }
    // The last cancellation reaches the valve too.
    tokio::time::sleep(Duration::from_millis(10)).await;
    scene.valve.release();
    scene.put("key", TELLING).await.unwrap();
    let is_closed = async || server.load().client_requests().in_use == 0;
    eventually("the stream is closed", is_closed).await;
    assert!(!scene.has_seen("late"));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_a_stopping_node_has_not_read_is_known_to_have_no_effect() {
    let (scene, mut server) = Scene::start().await;
    scene.streamed("key").await.unwrap();
    scene.valve.hold(BOTH_WAYS);
    let load = server.load();
    let write = async {
        let is_closed = async || load.client_requests().in_use == 0;
        eventually("the node ends the stream", is_closed).await;
        let mut write = pin!(scene.put("unread", TELLING));
        assert!(write.as_mut().now_or_never().is_none());
        scene.valve.release();
        write.await
    };
    let (written, ()) = tokio::join!(write, server.stop());
    assert_eq!(written.unwrap_err().cause, Cause::NotSent);
    assert!(!scene.has_seen("unread"));
}
