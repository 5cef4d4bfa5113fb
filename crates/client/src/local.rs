//! The transport to a node in the same process, for programs that embed a node. Requests are
//! function calls with the messages of the gRPC service `Store`. The client treats the node as a
//! proxy: it sends everything there, and the node finds the replicas.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::Failure;
use dynamokv_proto::pb;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use tokio::sync::mpsc::Receiver;

use crate::default_transport::Link;
use crate::shared::Shared;
use crate::{AttemptError, Client, ClientConfig, DefaultTransport, Result, Topology};

/// The name of the node in errors.
const NAME: &str = "local";

/// The transport of `Node::client` in the package `dynamokv`. It passes each request to the node in
/// this process, which reaches the replicas. As behind a gateway, the client knows no ring.
pub(crate) struct Local(Arc<dyn LocalNode>);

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

impl Client {
    /// Creates the client of a node in this process, with a configuration that is valid.
    #[doc(hidden)]
    pub fn of_local_node(node: Arc<dyn LocalNode>, config: ClientConfig) -> Self {
        // The topology never changes, so no task refreshes it.
        let seeds = vec![NAME.to_owned()];
        let proxy = proxy_topology();
        let topology =
            Topology::received(proxy.version, proxy.topology.unwrap_or_default(), &seeds);

        let transport = DefaultTransport(Link::Local(Local(node)));
        Self::of(Arc::new(Shared::new(transport, config, seeds, topology)))
    }
}

impl Local {
    pub(crate) async fn exchange(
        &self,
        calls: pb::Calls,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        self.0.batch(calls, timeout).await.map_err(said)
    }

    pub(crate) fn open_stream(
        &self,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        self.0.pipeline(calls).map_err(said).boxed()
    }

    pub(crate) async fn topology(
        &self,
        timeout: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        // A ping must fail if the node has stopped.
        self.exchange(pb::Calls::default(), timeout).await?;
        Ok(proxy_topology())
    }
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
