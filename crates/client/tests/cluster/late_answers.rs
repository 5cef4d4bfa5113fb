//! Answers that come when nobody waits for them any more.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::api::{Caller, NodeId, Outcomes, Store, Values, concurrently};
use dynamokv::rpc::{KvFrontEnd, RunningServer, ServerBuilder, ServerConfig, Topology};
use dynamokv_client::{Cause, Grpc, Request, Transport};
use dynamokv_proto::pb::GetRequest;
use dynamokv_testkit::PATIENCE;
use dynamokv_testkit::proxy::{Direction, Proxy, Valve};
use futures_util::future::join_all;
use tokio::net::TcpListener;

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

#[tokio::test(flavor = "multi_thread")]
async fn late_answers_leave_the_connection_open() {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = port.local_addr().unwrap().to_string();
    let front_end = KvFrontEnd::new(Arc::new(Empty), || Ok(Arc::new(Topology::of_proxy(1))));
    let server = ServerBuilder::new(ServerConfig::default()).store(front_end);
    let _server = RunningServer::spawn(server, port, async {});

    let valve = Valve::default();
    let address = Proxy::to(&node).start(valve.clone()).await;

    let grpc = Grpc::new(PATIENCE, 1 << 20);
    let get = |timeout| {
        let request = GetRequest {
            key: "key".into(),
            ..GetRequest::default()
        };
        grpc.ask(&address, Request::Get(request), timeout)
    };
    get(PATIENCE).await.unwrap();

    valve.hold(&[Direction::ToClient]);
    for answer in join_all((0..2_000).map(|_| get(Duration::from_secs(1)))).await {
        assert_eq!(answer.unwrap_err().cause, Cause::Lost);
    }

    valve.release();
    for _ in 0..10 {
        get(PATIENCE).await.unwrap();
    }
    assert_eq!(valve.connections(), 1);
}
