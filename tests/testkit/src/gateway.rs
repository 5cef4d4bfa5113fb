//! Gateways in this process.

use dynamokv::testing::World;
use dynamokv_gateway::{Gateway, GatewayConfig};
use dynamokv_serve::PauseDetector;
use dynamokv_serve::ports::Tcp;

use crate::{network, patient_clock};

/// Returns the settings of a gateway that serves HTTP and gRPC on free ports.
pub fn gateway_config(seeds: impl IntoIterator<Item: Into<String>>) -> GatewayConfig {
    let mut config = GatewayConfig::default();
    config.seeds = seeds.into_iter().map(Into::into).collect();
    config.http_listen = "127.0.0.1:0".to_owned();
    config.grpc_listen = Some("127.0.0.1:0".to_owned());
    config
}

/// Starts a gateway on the network of this test.
pub async fn start_gateway(config: GatewayConfig) -> Gateway {
    let pauses = PauseDetector::default();
    let started = match World::current() {
        Some(world) => {
            let to_nodes = Some(network::security());
            Gateway::start_on(config, &world.pipes, to_nodes, pauses).await
        }
        None => {
            pauses.set_clock(patient_clock());
            Gateway::start_on(config, &Tcp, None, pauses).await
        }
    };
    started.expect("the gateway starts")
}
