//! Turmoil's network as nodes and clients take it.

use std::io;
use std::net::Ipv4Addr;

use dynamokv::Network;
use dynamokv::rpc::{Connector, Listener};
use dynamokv_security::Caller;
use turmoil::net::{TcpListener, TcpStream};

use super::OPERATOR;
use crate::host;

/// The network of the simulation that the caller runs in.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turmoil;

/// Where a node listens.
pub(super) struct Listening(TcpListener);

impl Connector for Turmoil {
    type Connection = TcpStream;

    async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        TcpStream::connect(address).await
    }
}

impl Network for Turmoil {
    type Listener = Listening;

    /// On all addresses of the host that the caller runs on; only the port counts.
    async fn listen(&self, address: &str) -> io::Result<Listening> {
        let port = address.rsplit_once(':').map(|(_, port)| port.parse());
        let Some(Ok(port)) = port else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let everywhere = (Ipv4Addr::UNSPECIFIED, port);
        TcpListener::bind(everywhere).await.map(Listening)
    }

    fn identifies_callers(&self) -> bool {
        true
    }
}

impl Listener for Listening {
    type Connection = TcpStream;

    async fn accept(&mut self) -> io::Result<TcpStream> {
        let (stream, _) = self.0.accept().await?;
        Ok(stream)
    }

    /// As if each host had a certificate: nodes have the role `node`, the operator `operate`, all
    /// others `write`.
    fn caller(connection: &TcpStream) -> Caller {
        let address = connection.peer_addr().ok();
        let caller = Caller::at(address);
        let host = address.and_then(|address| turmoil::reverse_lookup(address.ip()));
        let host = host.unwrap_or_default();
        let role = if host::is_node(&host) {
            "node"
        } else if host == OPERATOR {
            "operate"
        } else {
            "write"
        };
        caller.set_encrypted(format!("{host} {role}").parse().ok());
        caller
    }
}
