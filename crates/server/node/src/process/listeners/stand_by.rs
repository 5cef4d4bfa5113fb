//! Answers the HTTP health probes with "not ready" while there is no node, because its store opens
//! or is rebuilt. A platform such as Kubernetes would otherwise kill the process in the middle of
//! that.

use dynamokv_security::Guard;
use tokio::sync::Mutex;

use super::Listeners;
use crate::{Error, NodeConfig};

/// Holds the port `admin-listen` until a node takes it over.
#[derive(Default)]
pub(crate) struct StandBy(Mutex<Listeners>);

impl StandBy {
    /// Begins to answer, unless it does already.
    #[cfg_attr(not(feature = "http"), expect(unused_variables))]
    pub(crate) async fn begin(&self, config: &NodeConfig, guard: Guard) -> Result<(), Error> {
        #[cfg(feature = "http")]
        if let Some(address) = &config.admin_listen
            && let port @ None = &mut self.0.lock().await.admin
        {
            *port = Some(super::http::serve_not_ready(address, guard).await?);
        }
        Ok(())
    }

    /// Releases the port.
    pub(crate) async fn end(&self) {
        self.0.lock().await.stop_for_operators().await;
    }
}
