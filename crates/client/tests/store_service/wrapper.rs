//! Callers that know only the messages of `Kv`: a wrapper of `Grpc`, and an earlier release.

use std::time::Duration;

use dynamokv_client::{Answered, Client, Failed, Grpc, Reason, Request, Transport};
use dynamokv_proto::pb;
use dynamokv_testkit::PATIENCE;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::Receiver;

use crate::grpc::{config, listen};
use crate::keyspace::{CARTS, Keyspace};

struct Wrapper(Grpc);

impl Transport for Wrapper {
    async fn ask(&self, to: &str, request: Request, time: Duration) -> Result<Answered, Failed> {
        self.0.ask(to, request, time).await
    }

    fn pipeline(
        &self,
        to: &str,
        requests: Receiver<pb::PipelineRequest>,
    ) -> BoxStream<'static, Result<pb::PipelineResponse, Failed>> {
        self.0.pipeline(to, requests)
    }

    fn keep_only(&self, _: &[&str]) {}
}

fn grpc() -> Grpc {
    Grpc::new(PATIENCE, 1 << 20)
}

#[tokio::test]
async fn deadlines_and_marks_pass_a_wrapper() {
    let keyspace = Keyspace::new();
    let (address, _node) = listen(keyspace.clone()).await;
    let client = Client::over(Wrapper(grpc()), config(), [address])
        .await
        .unwrap();

    client.set("k").remove(["ada"]).await.unwrap();
    assert!(client.put("k", "v").await.unwrap().degraded);
    assert!(matches!(
        keyspace.deadlines()[..],
        [Some(0), Some(1..), Some(1..)]
    ));
}

#[tokio::test]
async fn a_rust_client_that_knows_no_mark_gets_no_degraded_read() {
    let (address, _node) = listen(Keyspace::new()).await;
    let get = Request::Get(pb::GetRequest {
        keyspace: CARTS.to_owned(),
        ..Default::default()
    });

    let error = grpc().attempt(&address, get, PATIENCE).await.unwrap_err();
    assert_eq!(error.failure.reason, Reason::Unreadable);
}
