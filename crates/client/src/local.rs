//! The transport to a node in the same process.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::Failure;
use dynamokv_proto::pb;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use tokio::sync::mpsc::Receiver;

use crate::shared::Shared;
use crate::{AttemptError, Client, ClientConfig, Result, Topology, Transport};

/// The name of the node in errors.
const NAME: &str = "local";

/// The transport of `Node::client` in the package `dynamokv`. It passes each request to the node in
/// this process, which reaches the replicas. As behind a gateway, the client knows no ring.
#[derive(Clone)]
pub struct Local(Arc<dyn LocalNode>);

/// The service `Store` of a node in this process.
#[doc(hidden)]
pub trait LocalNode: Send + Sync + 'static {
    /// Runs `Store.Batch`, for at most `timeout`.
    fn batch(
        &self,
        calls: pb::Calls,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<pb::Replies, Failure>>;

    /// Runs `Store.Pipeline`.
    fn pipeline(
        &self,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, Failure>>;
}

impl Client<Local> {
    /// Creates the client of a node in this process.
    #[doc(hidden)]
    pub fn of_local_node(node: Arc<dyn LocalNode>) -> Self {
        Self::of(Local(node).into_shared(ClientConfig::default()))
    }

    /// Returns a handle to the same node with another configuration. It has its own budget for
    /// retries, so keep it rather than making one for each call.
    ///
    /// # Errors
    /// [`Error::Config`](crate::Error::Config) for an invalid setting.
    pub fn with_config(&self, config: ClientConfig) -> Result<Self> {
        config.validate()?;

        let mut client = self.clone();
        client.shared = self.shared.transport.clone().into_shared(config);
        Ok(client)
    }
}

impl Local {
    /// The topology never changes, so no task refreshes it.
    fn into_shared(self, config: ClientConfig) -> Arc<Shared<Self>> {
        let seeds = vec![NAME.to_owned()];
        let proxy = proxy_topology();
        let topology =
            Topology::received(proxy.version, proxy.topology.unwrap_or_default(), &seeds);
        Arc::new(Shared::new(self, config, seeds, topology))
    }
}

impl Transport for Local {
    async fn exchange(
        &self,
        _: &str,
        calls: pb::Calls,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        self.0.batch(calls, timeout).await.map_err(said)
    }

    fn open_stream(
        &self,
        _: &str,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        self.0.pipeline(calls).map_err(said).boxed()
    }

    async fn topology(
        &self,
        address: &str,
        _: pb::TopologyRequest,
        timeout: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        // A ping must fail if the node has stopped.
        self.exchange(address, pb::Calls::default(), timeout)
            .await?;
        Ok(proxy_topology())
    }

    fn keep_only(&self, _: &[&str]) {}
}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").finish_non_exhaustive()
    }
}

fn proxy_topology() -> pb::TopologyResponse {
    dynamokv_proto::Topology::of_proxy(0).answer(None)
}

fn said(failure: Failure) -> AttemptError {
    AttemptError::said(failure, None)
}
