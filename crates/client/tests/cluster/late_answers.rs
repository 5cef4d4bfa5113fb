//! Answers that come when nobody waits for them any more.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::api::{Caller, NodeId, Outcomes, Store, Values, concurrently};
use dynamokv::rpc::{KvFrontEnd, RunningServer, ServerBuilder, ServerConfig, Topology};
use dynamokv_client::{Cause, Transport};
use dynamokv_proto::pb::{GetRequest, call::Operation};
use dynamokv_testkit::proxy::{Direction, Proxy, Valve};
use dynamokv_testkit::{TIMEOUT, network};
use futures_util::future::join_all;

/// A store without keys.
struct Empty;

impl Store for Empty {
    fn call<'a>(&'a self, _: &'a dyn Caller, batch: Vec<dynamokv::api::Request>) -> Outcomes<'a> {
        concurrently(batch, |_| async {
            Ok(Values::new("context".into(), Vec::new(), NodeId(1)).into())
        })
    }
}

#[tokio::test(start_paused = true)]
async fn late_answers_leave_the_connection_open() {
    let port = network::listen().await;
    let front_end = KvFrontEnd::new(Arc::new(Empty), || Ok(Arc::new(Topology::of_proxy(1))));
    let server = ServerBuilder::new(ServerConfig::default()).store(front_end);
    let _server = RunningServer::spawn(server, port.listener, async {});

    let valve = Valve::default();
    let address = Proxy::to(&port.address).start(valve.clone()).await;

    let grpc = network::grpc();
    let get = |timeout| {
        let request = GetRequest {
            key: "key".into(),
            ..GetRequest::default()
        };
        grpc.exchange(
            &address,
            vec![Operation::Get(request).into()].into(),
            timeout,
        )
    };
    get(TIMEOUT).await.unwrap();

    valve.hold(&[Direction::ToClient]);
    for answer in join_all((0..2_000).map(|_| get(Duration::from_secs(1)))).await {
        assert_eq!(answer.unwrap_err().cause, Cause::Lost);
    }

    valve.release();
    for _ in 0..10 {
        get(TIMEOUT).await.unwrap();
    }
    assert_eq!(valve.connections(), 1);
}
