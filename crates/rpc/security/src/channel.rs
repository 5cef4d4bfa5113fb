//! Opens the gRPC channels of a client, with or without TLS, and adds its access token to requests.
//! It refuses to send a token in plain text to another machine, unless the settings allow that.

use std::future::{Ready, ready};
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::codegen::http::Uri;
use tonic::codegen::{BoxFuture, Service};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::{Channel, Endpoint};

use crate::access::bearer;
use crate::exposure::is_local;
use crate::keep_alive::KeepAlive;
use crate::{Access, ClientStream, Credentials, Error, Role, TlsMode, Token, connect};

/// How a client connects to servers, and identifies itself. By default without TLS and identity.
#[derive(Debug, Clone, Default)]
pub struct ClientSecurity {
    tls: Option<Tls>,
    token: Option<Arc<Token>>,
    /// Whether the caller has chosen a mode in which connections can be without TLS.
    allows_plain_text: bool,
    /// Makes the channels without TLS, in place of TCP.
    dial: Option<fn(&Endpoint) -> Channel>,
}

#[derive(Debug, Clone)]
struct Tls {
    credentials: Arc<Credentials>,
    mode: TlsMode,
    /// The role that servers must have.
    role: Option<Role>,
}

impl ClientSecurity {
    /// Connects with TLS. The certificate, if there is one, identifies the client.
    pub fn tls(credentials: Arc<Credentials>, mode: TlsMode) -> Self {
        let tls = (mode != TlsMode::Off).then_some(Tls {
            credentials,
            mode,
            role: None,
        });
        Self {
            tls,
            allows_plain_text: mode != TlsMode::Required,
            ..Self::default()
        }
    }

    /// Connects without TLS, and sends a token in plain text even to other machines.
    pub fn plain_text() -> Self {
        Self {
            allows_plain_text: true,
            ..Self::default()
        }
    }

    /// Connects without TLS over the virtual network of a test, whose channels `dial` makes.
    #[doc(hidden)]
    pub fn over(dial: fn(&Endpoint) -> Channel) -> Self {
        Self {
            dial: Some(dial),
            ..Self::plain_text()
        }
    }

    /// Identifies the client by a token, which is sent with each request. Connections to other
    /// machines then fail without TLS, unless [`plain_text`](Self::plain_text) or a mode allows
    /// that.
    #[must_use]
    pub fn with_token(self, token: Token) -> Self {
        let token = Some(Arc::new(token));
        Self { token, ..self }
    }

    /// Accepts only servers whose certificate has a role.
    #[must_use]
    pub fn requiring(mut self, role: Role) -> Self {
        if let Some(tls) = &mut self.tls {
            tls.role = Some(role);
        }
        self
    }

    /// The certificates, if TLS is used.
    pub fn credentials(&self) -> Option<&Arc<Credentials>> {
        self.tls.as_ref().map(|tls| &tls.credentials)
    }

    /// Checks that no token would travel to `address`, `host:port`, in plain text by accident.
    ///
    /// # Errors
    /// [`Error::Handshake`] names the two remedies.
    pub fn check_token_for(&self, address: &str) -> Result<(), Error> {
        let is_exposed = self.token.is_some() && self.tls.is_none() && !is_local(address);
        if is_exposed && !self.allows_plain_text {
            return Err(Error::Handshake(format!(
                "the access token is not sent to {address} in plain text: give the cluster's ca.crt \
                 as `tls-ca`, or set `tls` to `off` if you trust the network"
            )));
        }
        Ok(())
    }

    /// Returns a connector that fails, if the token must not travel to the endpoint.
    fn refusal(&self, endpoint: &Endpoint) -> Option<Refusal> {
        let address = endpoint.uri().authority()?.as_str();
        self.check_token_for(address).err().map(Refusal)
    }

    /// Returns a channel to `endpoint`, which connects at its first use.
    ///
    /// The connect timeout of the endpoint is for TCP. With the TLS handshake, which needs further
    /// round trips, connecting may take four times as long.
    pub fn channel(&self, endpoint: &Endpoint) -> Channel {
        if let Some(refusal) = self.refusal(endpoint) {
            return endpoint.connect_with_connector_lazy(refusal);
        }
        match &self.tls {
            None => self.dial.unwrap_or(Endpoint::connect_lazy)(endpoint),
            Some(tls) => {
                let (endpoint, connector) = Connector::of(endpoint, tls);
                endpoint.connect_with_connector_lazy(connector)
            }
        }
    }

    /// Connects to `endpoint` at once, with the timeouts of [`channel`](Self::channel).
    ///
    /// # Errors
    /// The failure of the connection or of the TLS handshake.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        if let Some(refusal) = self.refusal(endpoint) {
            return endpoint.connect_with_connector(refusal).await;
        }
        match &self.tls {
            None => match self.dial {
                Some(dial) => Ok(dial(endpoint)),
                None => endpoint.connect().await,
            },
            Some(tls) => {
                let (endpoint, connector) = Connector::of(endpoint, tls);
                endpoint.connect_with_connector(connector).await
            }
        }
    }

    /// As [`channel`](Self::channel), with connections that end when no bytes move on them.
    #[doc(hidden)]
    pub fn watched_channel(&self, endpoint: &Endpoint, keep_alive: KeepAlive) -> Channel {
        if let Some(refusal) = self.refusal(endpoint) {
            return endpoint.connect_with_connector_lazy(refusal);
        }
        match (&self.tls, self.dial) {
            (Some(tls), _) => {
                let (endpoint, connector) = Connector::of(endpoint, tls);
                let (endpoint, connector) = keep_alive.apply(&endpoint, connector);
                endpoint.connect_with_connector_lazy(connector)
            }
            (None, None) => {
                let (endpoint, connector) = plain_connector(endpoint);
                let (endpoint, connector) = keep_alive.apply(&endpoint, connector);
                endpoint.connect_with_connector_lazy(connector)
            }
            (None, Some(dial)) => dial(&keep_alive.pinging(endpoint)),
        }
    }

    /// Adds the identity to a request: that of the caller for whom a gateway sends it, or else the
    /// own token.
    pub fn identify(&self, metadata: &mut MetadataMap) {
        let own = || self.token.as_ref().map(|token| bearer(token.secret()));
        let Some(credential) = Access::current_credential().or_else(own) else {
            return;
        };
        for (name, value) in credential.iter() {
            if let Ok(mut value) = AsciiMetadataValue::try_from(value.as_str()) {
                value.set_sensitive(true);
                metadata.insert(*name, value);
            }
        }
    }
}

/// Returns the connector that tonic would use, which takes over the connect timeout. tonic would
/// apply that to the look-up of the name too.
fn plain_connector(endpoint: &Endpoint) -> (Endpoint, HttpConnector) {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(endpoint.get_connect_timeout());
    (endpoint.clone().connect_timeout(Duration::MAX), connector)
}

/// A connector that fails with this error.
struct Refusal(Error);

impl Service<Uri> for Refusal {
    type Response = TokioIo<TcpStream>;
    type Error = Error;
    type Future = Ready<Result<Self::Response, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        ready(Err(self.0.clone()))
    }
}

#[derive(Clone)]
struct Connector {
    tls: Tls,
    /// Longest time for a TCP connection.
    tcp_timeout: Duration,
}

impl Connector {
    /// Takes over the connect timeout of the endpoint. tonic would apply it to the handshake too,
    /// and would not say which step was late.
    fn of(endpoint: &Endpoint, tls: &Tls) -> (Endpoint, Self) {
        let connector = Self {
            tls: tls.clone(),
            tcp_timeout: endpoint.get_connect_timeout().unwrap_or(Duration::MAX),
        };
        (endpoint.clone().connect_timeout(Duration::MAX), connector)
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<ClientStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { tls, tcp_timeout } = self.clone();
        Box::pin(async move {
            let address = uri.authority().ok_or(io::ErrorKind::InvalidInput)?.as_str();
            let open = || within(tcp_timeout, "TCP connection", open(address));
            let secured = connect(address, &tls.credentials, tls.mode, tls.role, open);
            let limit = tcp_timeout.saturating_mul(ROUND_TRIPS);
            Ok(TokioIo::new(within(limit, "TLS handshake", secured).await?))
        })
    }
}

async fn within<T>(
    limit: Duration,
    what: &str,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(limit, step).await.unwrap_or_else(|_| {
        let reason = format!(
            "no {what} within {limit:?}; if the server runs and is far away, raise the timeout"
        );
        Err(io::Error::new(io::ErrorKind::TimedOut, reason))
    })
}

async fn open(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEP_ALIVE)
        .with_interval(KEEP_ALIVE);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    Ok(stream)
}

/// Round trips of a connection with TLS: one for TCP, up to two for the handshake, and one for the
/// first byte of the server.
const ROUND_TRIPS: u32 = 4;
/// Idle connections are probed by TCP, since many proxies refuse pings without a call.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
