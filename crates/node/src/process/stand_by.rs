//! Answers the probes while there is no node, because its store opens or is rebuilt. A platform would
//! otherwise kill the process in the middle of that.

use std::fmt;
use std::time::Duration;

use dynamokv_http::{AdminTarget, Page, Server};
use dynamokv_security::Guard;
use tokio::sync::Mutex;

use super::ADMIN_CONNECTIONS_MAX;
use crate::{Error, NodeConfig};

/// Holds the port `admin-listen` until a node takes it over.
#[derive(Default)]
pub(super) struct StandBy(Mutex<Option<Server>>);

impl StandBy {
    /// Begins to answer, unless it does already.
    pub(super) async fn begin(&self, config: &NodeConfig, guard: Guard) -> Result<(), Error> {
        let mut server = self.0.lock().await;
        if let Some(address) = config.admin_listen.as_ref().filter(|_| server.is_none()) {
            let routes = dynamokv_http::probes(NoNode);
            let max = ADMIN_CONNECTIONS_MAX;
            let started = Server::start_guarded(address, routes, max, None, guard.into()).await;
            *server = Some(started.map_err(|reason| Error::listen(address, reason))?);
        }
        Ok(())
    }

    /// Releases the port.
    pub(super) async fn end(&self) {
        if let Some(server) = self.0.lock().await.take() {
            server.stop(Duration::ZERO).await;
        }
    }
}

#[derive(Clone)]
struct NoNode;

impl AdminTarget for NoNode {
    async fn ready(&self) -> Result<(), String> {
        Err("the store is not open yet".to_owned())
    }

    fn metrics(&self, _: &mut Page<'_>) -> fmt::Result {
        Ok(())
    }
}
