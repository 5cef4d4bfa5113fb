//! Which requests succeed while replicas are down, and through which nodes.

use dynamokv::rpc::pb::AnswerKind;
use tonic::Code;

use dynamokv_testkit::{cluster, eventually};

#[tokio::test(start_paused = true)]
async fn any_node_serves_any_request() {
    let nodes = cluster(5).await;
    for n in 0..40 {
        let key = format!("key-{n}");
        let through = nodes[n % 5].client();
        let reply = through.put(&key, "v", b"").await.unwrap();
        let owners = through.owners(&key).await;
        assert!(owners.contains(&reply.coordinator), "a replica coordinates");
        for node in &nodes {
            assert_eq!(node.client().values(&key).await, ["v"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_quorum_of_two_fails_with_two_of_three_nodes_down() {
    let mut nodes = cluster(3).await;
    for node in &mut nodes[1..] {
        node.kill().await;
    }
    let client = nodes[0].client();
    let error = client.put("k", "v", b"").await.unwrap_err();
    assert!(
        matches!(error.code(), Code::Unavailable | Code::Unknown),
        "{error}"
    );
    eventually(
        "the others count as down and nothing is written any more",
        async || {
            let error = client.put("other", "v", b"").await.unwrap_err();
            error.code() == Code::Unavailable && error.message().contains("not applied")
        },
    )
    .await;
    let error = client.get("k").await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    assert!(error.message().contains("2 answers are needed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn writes_do_not_wait_for_a_replica_that_is_down() {
    let mut nodes = cluster(3).await;
    let dead = nodes[2].id();
    nodes[2].kill().await;
    let client = nodes[0].client();
    let mut context = Vec::new();
    eventually(
        "puts pass the dead replica over, without asking it",
        async || {
            let reply = client.put("k", "v", &context).await.unwrap();
            context = reply.context.to_vec();
            let kind = reply
                .answers
                .iter()
                .find(|answer| answer.node == dead)
                .map(|answer| answer.kind());
            kind == Some(AnswerKind::Down)
        },
    )
    .await;
}
