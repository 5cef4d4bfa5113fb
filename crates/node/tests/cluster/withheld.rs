//! The cluster setting `withhold-degraded`, for callers that look like clients of preview 3.

use std::time::Duration;

use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::operation::Operation;
use dynamokv::rpc::pb::operation_result::Result as Answer;
use dynamokv::rpc::pb::{self, GetRequest};
use dynamokv_testkit::{cluster_with, eventually, http, memory, network, setting_changes};
use futures_util::stream;

use super::gateway::gateway;

const KEY: &str = "key-0";

/// Returns for each way to read whether it gives the value. Each refusal must name the setting.
async fn reads(grpc: &str, http: &str) -> [bool; 4] {
    let is_given = |refusal: Option<String>| {
        assert!(
            refusal
                .iter()
                .all(|it| it.contains("withhold-degraded=off")),
            "{refusal:?}"
        );
        refusal.is_none()
    };
    let refusal_in = |result: pb::OperationResult| match result.result.unwrap() {
        Answer::Failure(failure) => Some(failure.message),
        _ => None,
    };

    let mut kv = KvClient::new(network::channel(grpc));
    let get = GetRequest {
        key: KEY.into(),
        ..GetRequest::default()
    };
    let operation = pb::Operation {
        operation: Some(Operation::Get(get.clone())),
    };

    let mut call = tonic::Request::new(get);
    call.set_timeout(Duration::from_secs(5));
    let single = kv.get(call).await.err();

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
        single.map(|status| status.message().to_owned()),
        refusal_in(batch.results.remove(0)),
        refusal_in(piped.results.remove(0).result.unwrap()),
        (answer.status != 200).then_some(answer.body),
    ]
    .map(is_given)
}

#[tokio::test(start_paused = true)]
async fn nodes_and_gateways_withhold_nothing_once_the_setting_is_off() {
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
        assert_eq!(reads(grpc, http).await, [false; 4]);
    }

    let set = async |value| {
        let change = setting_changes(&[("withhold-degraded", Some(value))]);
        node.client().admin().change_settings(change).await
    };
    assert!(
        set("no")
            .await
            .unwrap_err()
            .message()
            .contains("`on` or `off`")
    );
    set("off").await.unwrap();
    for (grpc, http) in servers {
        eventually("all are given", async || {
            reads(grpc, http).await == [true; 4]
        })
        .await;
    }
}
