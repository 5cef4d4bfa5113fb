//! A gateway names its callers to the nodes, which check their roles.

use dynamokv::rpc::pb::{CreateTokenRequest, RevokeTokenRequest};
use dynamokv_client::{Client, Error, Token};
use dynamokv_gateway::{Gateway, GatewayConfig};
use futures_util::future::join_all;

use super::support::{eventually, gateway_config, http, start_gateway};
use super::*;

async fn gateway(certificates: &Certificates, nodes: &[TestNode]) -> Gateway {
    let seeds = nodes.iter().map(|node| node.address().to_owned()).collect();
    gateway_with(certificates, seeds, |_| {}).await
}

pub(super) async fn gateway_with(
    certificates: &Certificates,
    seeds: Vec<String>,
    change: impl FnOnce(&mut GatewayConfig),
) -> Gateway {
    let mut config = gateway_config(seeds);
    config.admin_listen = Some("127.0.0.1:0".to_owned());
    config.tls_cert = Some(certificates.issue("gw gateway"));
    config.timeout_ms = 60_000;
    config.connect_timeout_ms = 10_000;
    change(&mut config);
    let gateway = start_gateway(config).await;
    eventually("the gateway connects", async || gateway.is_connected()).await;
    gateway
}

/// Connects as soon as the gateway is connected to the nodes.
pub(super) async fn through(gateway: &Gateway, security: &ClientSecurity) -> Client {
    let address = gateway.grpc_address().unwrap();
    eventually("the gateway serves", async || {
        try_connect(security, address).await.is_ok()
    })
    .await;
    connect(security, address).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_keep_their_own_roles_behind_a_gateway() {
    let certificates = Certificates::new();
    let nodes = cluster(&certificates).await;
    super::create_carts(&nodes[0]).await;
    let gateway = gateway(&certificates, &nodes).await;
    let writer = through(&gateway, &certificates.client("writer write")).await;
    let reader = through(&gateway, &certificates.client("reader read")).await;

    let operator = certificates.client("operator operate");
    let mut admin = raw(&operator, nodes[0].address()).admin();
    let request = CreateTokenRequest {
        name: "shop".to_owned(),
        roles: vec!["write/carts".to_owned()],
        valid_for_s: 3_600,
        ..Default::default()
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
    let refused = try_connect(&certificates.nobody(), address)
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("no valid identity"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_answers_nothing_for_a_wrong_token() {
    let certificates = Certificates::new();
    let mut node = single(certificates.issue("n1 node"), |_| {}).await;
    // The HTTP client of the tests has no TLS.
    let optional = |config: &mut GatewayConfig| config.tls_clients = Some(TlsMode::Optional);
    let gateway = gateway_with(&certificates, vec![node.address().to_owned()], optional).await;
    let mut admin = raw(&certificates.client("operator operate"), node.address()).admin();
    let request = CreateTokenRequest {
        name: "shop".to_owned(),
        roles: vec!["read".to_owned()],
        valid_for_s: 3_600,
        ..Default::default()
    };
    let good = admin
        .create_token(request.clone())
        .await
        .unwrap()
        .into_inner();
    let revoked = admin.create_token(request).await.unwrap().into_inner();
    let id = revoked.id;
    admin.revoke_token(RevokeTokenRequest { id }).await.unwrap();

    let metrics = (gateway.admin_address().unwrap(), "/metrics");
    let keys = (gateway.http_address(), "/v1/keyspaces/default/keys");
    let get = async |(address, path), token: &str| {
        let header = [("authorization", &*format!("Bearer {token}"))];
        http::send(address, "GET", path, &header, "").await
    };
    for target in [metrics, keys] {
        eventually("the token works", async || {
            get(target, &good.token).await.status == 200
        })
        .await;
        for wrong in ["x", &revoked.token] {
            let answer = get(target, wrong).await;
            assert_eq!(answer.status, 401, "{target:?}: {}", answer.body);
            assert!(answer.header("www-authenticate").starts_with("Bearer"));
        }
    }
    let grpc = gateway.grpc_address().unwrap();
    let security = certificates
        .nobody()
        .with_token(revoked.token.parse().unwrap());
    let topology = try_connect(&security, grpc).await.unwrap_err().to_string();
    assert!(topology.contains("the token was revoked"), "{topology}");

    node.stop().await;
    assert_eq!(get(metrics, &good.token).await.status, 503);
    connect(&certificates.client("shop read"), grpc)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_gives_roles_to_dns_names() {
    let certificates = Certificates::new();
    let node = single(certificates.issue("n1 node"), |_| {}).await;
    let roles = |config: &mut GatewayConfig| config.tls_roles = vec!["*.shop.test=read".to_owned()];
    let gateway = gateway_with(&certificates, vec![node.address().to_owned()], roles).await;
    let authority = Authority::open(certificates.0.path()).unwrap();
    let hosts = ["web.shop.test".to_owned()];
    let issued = authority.issue(&"web".parse().unwrap(), &hosts, lifetime(DAY));
    let security = with_certificate(&issued.unwrap().certificate, TlsMode::Required);
    let client = through(&gateway, &security).await;
    client.get("cart").await.unwrap();
    let refused = client.put("cart", "tea").await.unwrap_err().to_string();
    assert!(refused.contains("web.shop.test does not have"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_and_gateways_refuse_names_that_are_not_allowed() {
    let certificates = Certificates::new();
    let hosts = vec!["kv.test".to_owned()];
    let optional = Some(TlsMode::Optional);
    let node = single(certificates.issue("n1 node"), |config| {
        config.allowed_hosts = hosts.clone();
        config.tls_clients = optional;
    })
    .await;
    let gateway = gateway_with(&certificates, vec![node.address().to_owned()], |config| {
        config.allowed_hosts = hosts;
        config.tls_clients = optional;
    })
    .await;
    for address in [node.running().admin_address(), gateway.admin_address()] {
        for (origin, status) in [("https://kv.test", 200), ("https://other.test", 403)] {
            let header = [("origin", origin)];
            let answer = http::send(address.unwrap(), "GET", "/metrics", &header, "").await;
            assert_eq!(answer.status, status, "{origin}");
        }
    }
}
