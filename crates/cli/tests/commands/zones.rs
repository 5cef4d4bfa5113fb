//! Commands and gateways that name their zone.

use dynamokv_client::{Client, Context};
use dynamokv_gateway::Gateway;

use crate::program::{Dynamokv, exit};
use crate::support::{TestNode, cluster_with, eventually, gateway_config, memory};

/// Starts three nodes in the zones `z1` to `z3`.
async fn cluster() -> Vec<TestNode> {
    cluster_with(3, |number, config| {
        config.zone = format!("z{number}");
        memory()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_asks_its_zone_and_warns_of_an_unknown_one() {
    let nodes = cluster().await;
    let shell = Dynamokv::through([nodes[0].address()]);
    for (node, zone) in nodes.iter().zip(["z1", "z2", "z3"]) {
        let written = shell.json(&["put", "key", "v", "--zone", zone]).await;
        assert_eq!(written["coordinator"], node.id());
    }
    for (zone, is_unknown) in [("z2", false), ("z4", true)] {
        let output = shell.run(&["get", "key", "--zone", zone]).await;
        let warns =
            String::from_utf8_lossy(&output.stderr).contains("no known node is in the zone");
        assert_eq!((exit(&output), warns), (0, is_unknown), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_asks_its_zone_while_that_answers() {
    let mut nodes = cluster().await;
    let mut config = gateway_config([nodes[0].address()]);
    config.zone = Some("z2".to_owned());
    let gateway = Gateway::start(config).await.unwrap();
    eventually("the gateway is connected", async || gateway.is_connected()).await;
    let client = Client::connect(gateway.grpc_address()).await.unwrap();
    let coordinator = async |number: u32| {
        let written = client
            .put_with(number.to_string(), "v", &Context::new())
            .await;
        written.unwrap().coordinator.to_string()
    };
    let near = nodes[1].id();
    for number in 0..20 {
        assert_eq!(coordinator(number).await, near);
    }
    nodes[1].stop().await;
    assert_ne!(coordinator(20).await, near);
}
