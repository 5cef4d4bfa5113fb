//! Tokens: created on one node, in force on all, and revoked while in use.

use dynamokv::rpc::pb::{CreateTokenRequest, RevokeTokenRequest};
use dynamokv_client::{Context, Error, Operation, Reason, Token};
use tokio::time::timeout;
use tonic::Code;

use super::support::{by_tier, eventually};
use super::*;

fn request(roles: &[&str]) -> CreateTokenRequest {
    CreateTokenRequest {
        name: "shop".to_owned(),
        roles: roles.iter().map(|role| (*role).to_owned()).collect(),
        valid_for_s: 3_600,
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_works_on_all_nodes_until_it_is_revoked() {
    let certificates = Certificates::new();
    let mut nodes = cluster(&certificates).await;
    super::create_carts(&nodes[0]).await;
    let operator = certificates.client("operator operate");
    let mut admin = raw(&operator, nodes[0].address()).admin();
    let created = admin
        .create_token(request(&["write/carts"]))
        .await
        .unwrap()
        .into_inner();
    let token: Token = created.token.parse().unwrap();
    let shop = certificates.nobody().with_token(token);
    for node in &nodes {
        eventually("the token is known", async || {
            try_connect(&shop, node.address()).await.is_ok()
        })
        .await;
    }
    let client = connect(&shop, nodes[1].address()).await.unwrap();
    let carts = client.in_keyspace("carts");
    carts.put("a", "tea").await.unwrap();
    assert!(matches!(
        client.put("a", "tea").await,
        Err(Error::Denied(_))
    ));

    // It survives a restart, and is revoked through another node.
    nodes[0].stop().await;
    nodes[0].restart().await.unwrap();
    let pipeline = carts.pipeline(4);
    pipeline
        .submit(Operation::put("b", "tea", Context::new()))
        .await
        .await
        .unwrap();
    let mut admin = raw(&operator, nodes[2].address()).admin();
    admin
        .revoke_token(RevokeTokenRequest { id: created.id })
        .await
        .unwrap();
    eventually("the open stream ends", async || {
        let put = pipeline
            .submit(Operation::put("b", "milk", Context::new()))
            .await;
        matches!(put.await, Err(Error::Denied(_)))
    })
    .await;
    for node in &nodes {
        eventually("no node accepts it", async || {
            let error = try_connect(&shop, node.address()).await.err();
            error.is_some_and(|error| error.to_string().contains("revoked"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_follow_each_other_are_denied_once_their_token_is_revoked() {
    let certificates = Certificates::new();
    let nodes = cluster(&certificates).await;
    let mut admin = raw(&certificates.client("operator operate"), nodes[0].address()).admin();
    let created = admin.create_token(request(&["write"])).await.unwrap();
    let created = created.into_inner();
    let shop = certificates
        .nobody()
        .with_token(created.token.parse().unwrap());
    for node in &nodes {
        let is_known = async || try_connect(&shop, node.address()).await.is_ok();
        eventually("the token is known", is_known).await;
    }
    let client = connect(&shop, nodes[0].address()).await.unwrap();
    let read_and_write = async || client.put("a", "tea").await;
    // Enough to open streams.
    for _ in 0..100 {
        read_and_write().await.unwrap();
    }
    let refused = async {
        loop {
            if let Err(error) = read_and_write().await {
                return error;
            }
        }
    };
    let revoked = admin.revoke_token(RevokeTokenRequest { id: created.id });
    let (error, revoked) = tokio::join!(timeout(TIMEOUT, refused), revoked);
    revoked.unwrap();
    let error = error.unwrap();
    assert!(matches!(error, Error::Denied(_)), "{error}");
    assert_eq!(error.details().unwrap().reason, Reason::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_create_tokens_and_only_for_clients() {
    let certificates = Certificates::new();
    let nodes = cluster(&certificates).await;
    let mut writer = raw(&certificates.client("writer write"), nodes[0].address()).admin();
    let refused = writer.create_token(request(&["write"])).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    let mut admin = raw(&certificates.client("operator operate"), nodes[0].address()).admin();
    for (roles, reason) in [
        (&["node"][..], "need certificates"),
        (&["gateway"], "need certificates"),
        (&[], "need certificates"),
        (&["admin"], "unknown role"),
    ] {
        let refused = admin.create_token(request(roles)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains(reason), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_down_never_accepts_a_token_that_was_revoked_meanwhile() {
    let certificates = Certificates::new();
    let mut nodes = cluster(&certificates).await;
    let mut admin = raw(&certificates.client("operator operate"), nodes[0].address()).admin();
    // The second is more than gossip has keys for.
    for _ in 0..by_tier(10, 260) {
        admin.create_token(request(&["read"])).await.unwrap();
    }
    for _ in 0..by_tier(1, 3) {
        let created = admin
            .create_token(request(&["read"]))
            .await
            .unwrap()
            .into_inner();
        let shop = certificates
            .nobody()
            .with_token(created.token.parse().unwrap());
        eventually("it accepts the token", async || {
            try_connect(&shop, nodes[2].address()).await.is_ok()
        })
        .await;
        nodes[2].kill().await;
        admin
            .revoke_token(RevokeTokenRequest { id: created.id })
            .await
            .unwrap();
        nodes[2].restart().await.unwrap();
        eventually("it knows of the revocation", async || {
            let refused = try_connect(&shop, nodes[2].address()).await.err().unwrap();
            refused.to_string().contains("revoked")
        })
        .await;
    }
}
