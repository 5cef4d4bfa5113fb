//! Callers that do not belong, or not there: each gets an error that says why.

use dynamokv::rpc::endpoint;
use dynamokv::rpc::pb::dynamo_rpc_client::DynamoRpcClient;
use dynamokv::rpc::pb::{FetchRangeRequest, LeaveRequest, PushGossipRequest, StatusRequest};
use dynamokv_client::Context;
use tonic::Code;

use super::support::{TestNode, eventually, http, memory};
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn each_role_opens_only_its_own_requests() {
    let ours = Certificates::new();
    let nodes = cluster(&ours).await;
    let address = nodes[0].address();
    let reader = connect(&ours.client("reader read"), address).await.unwrap();
    reader.get("cart").await.unwrap();
    let error = reader.put("cart", "tea").await.unwrap_err();
    assert!(
        matches!(error, dynamokv_client::Error::Denied(_)),
        "{error}"
    );
    assert!(
        error
            .to_string()
            .contains("reader does not have the role `write`"),
        "{error}"
    );

    let shop = connect(&ours.client("shop write/carts/eu-"), address)
        .await
        .unwrap();
    super::create_carts(&nodes[0]).await;
    let refusal = shop
        .create_keyspace("carts", Default::default())
        .await
        .unwrap_err();
    assert!(
        refusal.to_string().contains("the role `maintain`"),
        "{refusal}"
    );

    let carts = shop.in_keyspace("carts");
    carts.put("eu-1", "tea").await.unwrap();
    for (client, key) in [(&carts, "us-1"), (&shop, "eu-1")] {
        let error = client.put(key, "tea").await.unwrap_err();
        assert!(
            matches!(error, dynamokv_client::Error::Denied(_)),
            "{error}"
        );
    }
    // In a pipeline, only the operations without permission fail.
    let pipeline = carts.pipeline(8);
    let put = |key: &'static str| dynamokv_client::Operation::put(key, "milk", Context::new());
    let good = pipeline.submit(put("eu-2")).await;
    let bad = pipeline.submit(put("us-2")).await;
    good.await.unwrap();
    assert!(matches!(bad.await, Err(dynamokv_client::Error::Denied(_))));

    let writer = ours.client("writer write");
    let mut admin = raw(&writer, address).admin();
    admin.status(StatusRequest {}).await.unwrap();
    let refused = admin.leave(LeaveRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");

    // Not even an operator can gossip, replicate or fetch data.
    let operator = ours.client("operator operate write");
    let channel = operator.channel(&endpoint(address).unwrap());
    let mut peer = DynamoRpcClient::new(channel);
    let refused = [
        peer.fetch_range(FetchRangeRequest::default())
            .await
            .unwrap_err(),
        peer.push_gossip(PushGossipRequest::default())
            .await
            .unwrap_err(),
    ];
    for refused in refused {
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        assert!(refused.message().contains("role `node`"), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_without_a_nodes_certificate_cannot_join() {
    let ours = Certificates::new();
    let nodes = cluster(&ours).await;
    let mut stranger = config("stranger");
    stranger.seeds = vec![nodes[0].address().to_owned()];
    let mut client = stranger.clone();
    let stranger = TestNode::start(stranger).await;
    let reason = "this port requires TLS";
    eventually(reason, async || {
        let problems = stranger.client().status().await.problems;
        problems.iter().any(|problem| problem.what.contains(reason))
    })
    .await;
    assert_eq!(members(&stranger), 0);

    client.tls_cert = Some(ours.issue("shop write operate"));
    let refused = TestNode::try_start(client, memory()).await.err().unwrap();
    assert!(
        refused.to_string().contains("must state the role `node`"),
        "{refused}"
    );
    assert_eq!(members(&nodes[0]), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_request_on_a_secure_http_port_is_refused() {
    let ours = Certificates::new();
    let mut config = config("n1");
    config.bootstrap = true;
    config.tls_cert = Some(ours.issue("n1 node"));
    config.http_listen = Some("127.0.0.1:0".to_owned());
    config.admin_listen = Some("127.0.0.1:0".to_owned());
    let node = TestNode::start(config).await;
    let address = node.running().http_address().unwrap().to_owned();
    let answer = http::send(&address, "GET", "/v1/keyspaces/default/keys/a", &[], "").await;
    assert_eq!(answer.status, 401);
    assert!(answer.body.contains("requires TLS"), "{}", answer.body);
    let admin = node.running().admin_address().unwrap().to_owned();
    assert_eq!(http::get(&admin, "/metrics").await.0, 401);
    assert_eq!(http::get(&admin, "/livez").await.0, 200);
}
