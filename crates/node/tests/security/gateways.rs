//! A gateway names its callers to the nodes, which check their roles.

use dynamokv::rpc::pb::CreateTokenRequest;
use dynamokv_client::{Client, Error, Token};
use dynamokv_gateway::{Gateway, GatewayConfig};
use futures_util::future::join_all;

use super::support::eventually;
use super::*;

async fn gateway(certificates: &Certificates, nodes: &[TestNode]) -> Gateway {
    let mut config = GatewayConfig::default();
    config.seeds = nodes.iter().map(|node| node.address().to_owned()).collect();
    config.http_listen = "127.0.0.1:0".to_owned();
    config.grpc_listen = Some("127.0.0.1:0".to_owned());
    config.tls_cert = Some(certificates.issue("gw gateway"));
    Gateway::start(config).await.unwrap()
}

/// Connects as soon as the gateway is connected to the nodes.
async fn through(gateway: &Gateway, security: &ClientSecurity) -> Client {
    let address = gateway.grpc_address().unwrap();
    eventually("the gateway serves", async || {
        connect(security, address).await.is_ok()
    })
    .await;
    let patient = ClientConfig {
        timeout: PATIENCE,
        attempt_timeout: PATIENCE / 4,
        ..ClientConfig::default()
    };
    let client = dynamokv_client::Client::connect_secured(security.clone(), patient, [address]);
    client.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_keep_their_own_roles_behind_a_gateway() {
    let certificates = Certificates::new();
    let nodes = cluster(&certificates).await;
    let gateway = gateway(&certificates, &nodes).await;
    let writer = through(&gateway, &certificates.client("writer write")).await;
    let reader = through(&gateway, &certificates.client("reader read")).await;

    let operator = certificates.client("operator operate");
    let mut admin = raw(&operator, nodes[0].address()).admin();
    let request = CreateTokenRequest {
        name: "shop".to_owned(),
        roles: vec!["write/carts".to_owned()],
        valid_for_s: 3_600,
    };
    let created = admin.create_token(request).await.unwrap().into_inner();
    let token: Token = created.token.parse().unwrap();
    let shop = through(&gateway, &certificates.nobody().with_token(token)).await;
    eventually("all nodes know the token", async || {
        let carts = shop.in_keyspace("carts");
        let puts = (0..20).map(|number| carts.put(format!("{number}"), "tea"));
        join_all(puts).await.iter().all(Result::is_ok)
    })
    .await;

    // Requests of the same moment do not share an identity.
    let calls = (0..200).map(|number| {
        let client = [&writer, &reader, &shop][number % 3].clone();
        async move {
            let put = client.put(format!("key {number}"), "tea").await;
            (number % 3 == 0, put)
        }
    });
    for (may_write, put) in join_all(calls).await {
        match put {
            Ok(_) => assert!(may_write),
            Err(error) => assert!(!may_write && matches!(error, Error::Denied(_)), "{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_has_no_access_of_its_own() {
    let certificates = Certificates::new();
    let nodes = cluster(&certificates).await;
    let own = certificates.client("gw gateway");
    let client = connect(&own, nodes[0].address()).await.unwrap();
    let refused = client.get("cart").await.unwrap_err();
    assert!(matches!(refused, Error::Denied(_)), "{refused}");

    let gateway = gateway(&certificates, &nodes).await;
    let address = gateway.grpc_address().unwrap();
    let refused = connect(&certificates.nobody(), address).await.unwrap_err();
    assert!(
        refused.to_string().contains("no valid identity"),
        "{refused}"
    );
}
