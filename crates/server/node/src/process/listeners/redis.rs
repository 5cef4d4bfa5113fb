//! Opens the port `redis-listen`, on which the node speaks the protocol of Redis.

use std::sync::Arc;

use dynamokv_redis::{FrontEnd, Server};
use dynamokv_security::Guard;
use dynamokv_serve::ports::Ports;
use futures_util::FutureExt;

use super::Listening;
use crate::local::seed::random_seed;
use crate::process::open;
use crate::process::running::Running;
use crate::{Error, NodeConfig};

impl Running {
    pub(super) async fn serve_redis(
        &mut self,
        config: &NodeConfig,
        ports: &impl Ports,
        guard: &Arc<Guard>,
    ) -> Result<(), Error> {
        let Some(address) = &config.redis_listen else {
            return Ok(());
        };
        let front_end = FrontEnd::new(self.parts.service(), config.redis()?, random_seed());
        let guard = Arc::clone(guard);
        let pauses = Some(Arc::clone(self.parts.pauses()));

        let port = open(ports, address).await?;
        let server = Server::start_on(port, front_end, config.connections_max, guard, pauses);
        tracing::info!(address = server.address(), "listening for Redis clients");

        self.listeners.redis_connections = Some(server.connections());
        self.listeners.redis = Some(Listening {
            address: server.address().to_owned(),
            stop: Box::new(|grace| server.stop(grace).boxed()),
        });
        Ok(())
    }
}
