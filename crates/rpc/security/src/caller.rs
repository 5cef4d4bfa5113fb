//! What a server knows of the client of one connection: its address, and the result of its TLS
//! handshake. The stream records the handshake here, and the check of each request reads it.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use dynamokv_api::Credential;
use tokio::sync::SetOnce;

use crate::Identity;
use crate::access::naming;
use crate::presented::Presented;

/// The client of a connection: its address, and its certificate after a TLS handshake. Cheap to
/// clone; all clones belong to the same connection.
#[derive(Debug, Clone, Default)]
pub struct Caller(Arc<Connection>);

#[derive(Debug, Default)]
struct Connection {
    address: Option<SocketAddr>,
    /// Unset before the handshake, and without TLS.
    tls: SetOnce<Handshake>,
    /// Made once, for all requests that a gateway forwards.
    credential: OnceLock<Credential>,
}

/// The result of a TLS handshake.
#[derive(Debug, Default)]
pub(crate) struct Handshake {
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) presented: Option<Presented>,
    /// The end of the certificate that the server has presented.
    pub(crate) own_not_after: Option<SystemTime>,
}

impl Caller {
    /// Creates the caller of a new connection.
    pub fn at(address: Option<SocketAddr>) -> Self {
        Self(Arc::new(Connection {
            address,
            ..Connection::default()
        }))
    }

    /// The serial number of its certificate, as [`serial_number`](crate::serial_number) returns it.
    pub fn serial(&self) -> Option<&str> {
        Some(&self.presented()?.number)
    }

    /// The address, if the transport has addresses.
    pub fn address(&self) -> Option<SocketAddr> {
        self.0.address
    }

    /// Returns whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.0.tls.get().is_some()
    }

    /// The identity in the client's certificate.
    pub fn certificate(&self) -> Option<&Arc<Identity>> {
        self.0.tls.get()?.identity.as_ref()
    }

    /// Records a TLS handshake. A transport that is secure by itself, as that of a simulator, can
    /// call it too.
    pub fn set_encrypted(&self, certificate: Option<Identity>) {
        self.set_handshake(Handshake {
            identity: certificate.map(Arc::new),
            ..Handshake::default()
        });
    }

    pub(crate) fn set_handshake(&self, handshake: Handshake) {
        // A connection has one handshake.
        let _ = self.0.tls.set(handshake);
    }

    /// Waits for the handshake, which a connection without TLS never has.
    pub(crate) async fn handshake(&self) -> &Handshake {
        self.0.tls.wait().await
    }

    pub(crate) fn presented(&self) -> Option<&Presented> {
        self.0.tls.get()?.presented.as_ref()
    }

    /// Returns the headers that name the identity of the certificate to a node.
    pub(crate) fn credential(&self) -> Option<Credential> {
        let identity = self.certificate()?;
        let serial = || self.serial().map(str::to_owned);
        let credential = self.0.credential.get_or_init(|| naming(identity, serial()));
        Some(Arc::clone(credential))
    }
}
