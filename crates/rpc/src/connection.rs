//! Lets a gRPC client connect over another transport than TCP, such as a simulated network.

use std::future::Future;
use std::io;
use std::task::{Context, Poll};

use dynamokv_serve::Connection;
use hyper_util::rt::TokioIo;
use tonic::codegen::http::Uri;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};

/// Connects to servers.
pub trait Connector: Clone + Send + Sync + 'static {
    /// The type of a connection.
    type Connection: Connection;

    /// Connects to `address`, `host:port`.
    fn connect(&self, address: &str) -> impl Future<Output = io::Result<Self::Connection>> + Send;
}

/// Returns a channel to `endpoint` over connections that `connector` makes. Each is made at its
/// first use.
pub fn channel_over(endpoint: &Endpoint, connector: impl Connector) -> Channel {
    endpoint.connect_with_connector_lazy(ConnectorService(connector))
}

/// Adapts a [`Connector`] to the service that tonic expects.
pub(crate) struct ConnectorService<C>(pub(crate) C);

impl<C: Connector> Service<Uri> for ConnectorService<C> {
    type Response = TokioIo<C::Connection>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.0.clone();
        Box::pin(async move {
            let address = uri.authority().ok_or(io::ErrorKind::InvalidInput)?;
            Ok(TokioIo::new(connector.connect(address.as_str()).await?))
        })
    }
}
