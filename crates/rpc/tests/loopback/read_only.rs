//! A service of one's own, with an error of its own.

use std::sync::Arc;

use dynamokv_rpc::api::{Caller, ErrorKind, Failure, Reason, Request};
use dynamokv_rpc::pb::kv_client::KvClient;
use dynamokv_rpc::pb::kv_server::Kv;
use dynamokv_rpc::tonic::transport::Channel;
use dynamokv_rpc::tonic::{self, Code};
use dynamokv_rpc::{KvFrontEnd, ServerBuilder, ServerConfig, failure_in, pb};

use crate::kv::get;
use crate::running::{Running, in_time};

struct Sealed;

impl From<Sealed> for Failure {
    fn from(_: Sealed) -> Self {
        Failure::new(ErrorKind::Overloaded, Reason::Other, "the vault is sealed")
    }
}

async fn vault(request: Request) -> Result<Option<String>, Sealed> {
    match &request.key[..] {
        b"sealed" => Err(Sealed),
        b"slow" => std::future::pending().await,
        b"gold" => Ok(Some(format!("in {}", request.keyspace()))),
        _ => Ok(None),
    }
}

async fn start() -> (Running, KvClient<Channel>) {
    let server = ServerBuilder::new(ServerConfig::default()).store(KvFrontEnd::read_only(vault));
    let running = Running::start(server).await;
    let client = KvClient::new(running.channel());
    (running, client)
}

#[tokio::test(start_paused = true)]
async fn a_read_has_the_value_of_the_function_and_no_version() {
    let (_running, mut client) = start().await;
    let found = client.get(get("gold")).await.unwrap().into_inner();
    assert_eq!(found.values.len(), 1);
    assert_eq!(found.values[0].value, "in default");
    assert!(found.context.is_empty());
    let missing = client.get(get("lead")).await.unwrap().into_inner();
    assert!(missing.values.is_empty());

    let topology = client.topology(pb::TopologyRequest::default()).await;
    assert!(topology.unwrap().into_inner().topology.unwrap().front);
}

#[tokio::test(start_paused = true)]
async fn the_client_gets_the_status_and_message_of_the_function() {
    let (_running, mut client) = start().await;
    let status = client.get(get("sealed")).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(failure_in(&status).unwrap().message, "the vault is sealed");
}

#[tokio::test(start_paused = true)]
async fn writes_and_items_are_refused() {
    let (_running, mut client) = start().await;
    let put = pb::PutRequest {
        key: "gold".into(),
        ..Default::default()
    };
    let item = pb::GetRequest {
        item: Some(pb::ItemKey {
            key: "gold".into(),
            sort: "bar".into(),
        }),
        ..get("")
    };
    let put = client.put(put).await.unwrap_err();
    for refused in [put, client.get(item).await.unwrap_err()] {
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_ends_a_read() {
    let (_running, mut client) = start().await;
    let slow = pb::GetRequest {
        timeout_ms: Some(1),
        ..get("slow")
    };
    let status = in_time(client.get(slow)).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_the_role_reads_nothing() {
    struct Stranger;
    impl Caller for Stranger {
        fn authorize(&self, _: &Request) -> Result<(), Failure> {
            Err(Failure::new(ErrorKind::Denied, Reason::Denied, "no role"))
        }
    }

    let front_end = KvFrontEnd::read_only(vault).local_caller(Arc::new(Stranger));
    let refused = front_end.get(tonic::Request::new(get("gold"))).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
}
