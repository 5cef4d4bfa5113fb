//! Each port of a node and of a gateway tells a load balancer whether it can serve.

use dynamokv_client::{Context, Options};

use super::gateway::gateway;
use dynamokv_testkit::{Redis, cluster_with, eventually, http, memory, network};

#[tokio::test(start_paused = true)]
async fn without_a_quorum_node_and_gateway_are_alive_but_not_ready() {
    let mut nodes = cluster_with(3, |_, config| {
        let any_port = Some("127.0.0.1:0".to_owned());
        config.redis_listen = any_port.clone();
        config.http_listen = any_port.clone();
        config.admin_listen = any_port;
        memory()
    })
    .await;
    let gateway = gateway(&nodes).await;
    let (last, others) = nodes.split_last_mut().unwrap();
    let node = last.running();

    let http_ports = [
        node.http_address().unwrap(),
        node.admin_address().unwrap(),
        gateway.http_address(),
        gateway.admin_address().unwrap(),
    ];
    let expect = async |status, pong: &str| {
        for port in http_ports {
            eventually("/readyz tells", async || {
                http::get(port, "/readyz").await.0 == status
            })
            .await;
            assert_eq!(http::get(port, "/livez").await.0, 200);
        }
        for port in [node.redis_address(), gateway.redis_address()] {
            eventually("PING tells", async || {
                Redis::connect(port).await.say("PING").await[0].starts_with(pong)
            })
            .await;
        }
    };

    others[0].kill().await;
    expect(200, "+PONG").await;
    others[1].kill().await;
    expect(503, "-MASTERDOWN").await;

    // Both still serve what they can.
    for address in [last.address(), gateway.grpc_address().unwrap()] {
        let client = network::connect([address]).await.unwrap().with(Options {
            w: Some(1),
            ..Options::default()
        });
        client.put_with("k", "v", &Context::new()).await.unwrap();
    }

    others[1].restart().await.unwrap();
    expect(200, "+PONG").await;
}
