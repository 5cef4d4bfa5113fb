//! TLS over links with a long round trip.

use super::gateways::{gateway_with, through};
use super::support::{by_tier, far_link, loopback, reserved_address};
use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(400);

/// Starts a node with the default timeouts. Returns it with the far address that it advertises.
async fn far_node(
    certificates: &Certificates,
    name: &str,
    seed: Option<&str>,
    round_trip: Duration,
) -> (TestNode, String) {
    let mut config = loopback(name, seed);
    config.replicas = 2;
    config.partitions = 4;
    config.tls_cert = Some(certificates.issue(&format!("{name} node")));
    config.listen = reserved_address();
    let address = far_link(&config.listen, round_trip).await;
    config.advertise = Some(address.clone());
    (TestNode::start(config).await, address)
}

#[tokio::test(flavor = "multi_thread")]
async fn far_nodes_join_and_serve_clients_and_gateways() {
    let certificates = Certificates::new();
    let round_trip = by_tier(ROUND_TRIP / 10, ROUND_TRIP);
    let (first, seed) = far_node(&certificates, "n1", None, round_trip).await;
    let (second, _) = far_node(&certificates, "n2", Some(&seed), round_trip).await;
    for node in [&first, &second] {
        eventually("both are members", async || members(node) == 2).await;
        assert!(node.running().wait_until_stable(TIMEOUT).await);
    }

    let writer = certificates.client("writer write");
    eventually("a new client writes at its first attempt", async || {
        let mut config = ClientConfig::default();
        config.attempts_max = 1;
        config.timeout = config.attempt_timeout * 3;
        // By another name, so that no connection to an owner exists yet.
        let seed = far_link(&seed, Duration::ZERO).await;
        let client = dynamokv_client::Client::connect_secured(writer.clone(), config, [seed]);
        match client.await {
            Ok(client) => client.put("cart", "tea").await.is_ok(),
            Err(_) => false,
        }
    })
    .await;

    let gateway = gateway_with(&certificates, vec![seed], |config| {
        let default = dynamokv_gateway::GatewayConfig::default();
        config.timeout_ms = default.timeout_ms;
        config.connect_timeout_ms = default.connect_timeout_ms;
    })
    .await;
    let client = through(&gateway, &writer).await;
    eventually("the gateway reads", async || {
        let read = client.get("cart").await;
        read.is_ok_and(|read| read.values[0].bytes == "tea")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_and_a_client_say_which_step_was_late() {
    let certificates = Certificates::new();
    let (_first, seed) = far_node(&certificates, "n1", None, ROUND_TRIP).await;
    let late = "no TLS handshake within 400ms";

    let mut hasty = config("n2");
    hasty.tls_cert = Some(certificates.issue("n2 node"));
    hasty.seeds = vec![seed.clone()];
    hasty.connect_timeout_ms = 100;
    let hasty = TestNode::start(hasty).await;
    let operator = certificates.client("operator operate");
    eventually("the node names reason and setting", async || {
        let status = raw(&operator, hasty.address()).status().await;
        let mut said = status.warnings.iter();
        said.any(|text| text.contains(late) && text.contains("connect-timeout-ms"))
    })
    .await;

    let hasty = ClientConfig {
        timeout: Duration::from_millis(1),
        attempt_timeout: TIMEOUT,
        connect_timeout: Duration::from_millis(100),
        ..ClientConfig::default()
    };
    let refused = dynamokv_client::Client::connect_secured(operator, hasty, [seed]).await;
    let refused = refused.err().unwrap().to_string();
    assert!(refused.contains(late), "{refused}");
}
