//! Gateways in this process.

use dynamokv_gateway::{Gateway, GatewayConfig};
use dynamokv_serve::PauseDetector;
use dynamokv_serve::ports::Tcp;

use crate::world::World;
use crate::{network, patient_clock};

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
