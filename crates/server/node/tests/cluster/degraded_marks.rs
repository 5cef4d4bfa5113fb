//! The marks of degraded reads in the service `Kv` and in HTTP.

use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::operation::Operation;
use dynamokv::rpc::pb::operation_result::Result as Answer;
use dynamokv::rpc::pb::{self, GetRequest};
use dynamokv_testkit::{cluster_with, eventually, http, memory, network};
use futures_util::stream;

use super::gateway::gateway;

const KEY: &str = "key-0";

/// Returns for each way to read whether its result is marked as degraded.
async fn marks(grpc: &str, http: &str) -> [bool; 4] {
    let mark_in = |result: pb::OperationResult| match result.result.unwrap() {
        Answer::Get(read) => read.degraded,
        other => panic!("{other:?}"),
    };

    let mut kv = KvClient::new(network::channel(grpc));
    let get = GetRequest {
        key: KEY.into(),
        ..GetRequest::default()
    };
    let operation = pb::Operation {
        operation: Some(Operation::Get(get.clone())),
    };

    let single = kv.get(get).await.unwrap().into_inner();

    let operations = vec![operation.clone()];
    let mut batch = kv
        .batch(pb::BatchRequest { operations })
        .await
        .unwrap()
        .into_inner();

    let operations = vec![pb::NumberedOperation {
        id: 1,
        operation: Some(operation),
    }];
    let piped = kv
        .pipeline(stream::iter([pb::PipelineRequest { operations }]))
        .await;
    let mut piped = piped
        .unwrap()
        .into_inner()
        .message()
        .await
        .unwrap()
        .unwrap();

    let path = format!("/v1/keyspaces/default/keys/?key={KEY}&timeout_ms=3000");
    let answer = http::send(http, "GET", &path, &[("accept", "application/json")], "").await;
    [
        single.degraded,
        mark_in(batch.results.remove(0)),
        mark_in(piped.results.remove(0).result.unwrap()),
        answer.header("dynamokv-degraded") == "true",
    ]
}

#[tokio::test(start_paused = true)]
async fn nodes_and_gateways_mark_each_degraded_read() {
    let mut nodes = cluster_with(5, |_, config| {
        config.http_listen = Some("127.0.0.1:0".to_owned());
        memory()
    })
    .await;
    let gateway = gateway(&nodes).await;
    nodes[0].client().fill(1).await;

    let owners = nodes[0].client().owners(KEY).await;
    nodes.sort_by_key(|node| owners[1..].contains(&node.id()));
    for node in &mut nodes[3..] {
        node.kill().await;
    }
    for node in &nodes[..3] {
        eventually("two are down", async || {
            node.running().parts().view().live.len() == 3
        })
        .await;
    }

    let node = &nodes[0];
    let servers = [
        (node.address(), node.running().http_address().unwrap()),
        (gateway.grpc_address().unwrap(), gateway.http_address()),
    ];
    for (grpc, http) in servers {
        assert_eq!(marks(grpc, http).await, [true; 4]);
    }
}
