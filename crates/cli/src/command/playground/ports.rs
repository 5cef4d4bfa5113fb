//! Chooses the ports of a node of `dynamokv playground`: the usual ones where they are free, so
//! that examples run unchanged.

use std::io;
use std::net::{Ipv4Addr, TcpListener};

use tokio::net::TcpSocket;

use crate::output::note;

const GRPC: u16 = 7070;
const HTTP: u16 = 8080;
const REDIS: u16 = 6379;

/// The addresses of one node.
pub(super) struct Addresses {
    pub(super) grpc: String,
    pub(super) http: String,
    pub(super) redis: String,
}

/// Returns free addresses; with an `offset`, preferably the usual ports plus that.
pub(super) fn choose(offset: Option<u16>) -> io::Result<Addresses> {
    // Each port is held until all are chosen.
    let [grpc, http, redis] = [GRPC, HTTP, REDIS].map(|usual| {
        let preferred = offset.and_then(|offset| reserve(usual + offset).ok());
        if preferred.is_none() && offset == Some(0) {
            note(&format!(
                "warning: port {usual} is in use, so examples that name it reach another server; \
                 give them an address of n1"
            ));
        }
        preferred.map_or_else(|| reserve(0), Ok)
    });

    Ok(Addresses {
        grpc: grpc?.local_addr()?.to_string(),
        http: http?.local_addr()?.to_string(),
        redis: redis?.local_addr()?.to_string(),
    })
}

fn reserve(port: u16) -> io::Result<TcpListener> {
    // The port is first tried on all addresses. On macOS, a listener on loopback would succeed
    // beside a server on all addresses, and take its clients.
    let on_all = TcpSocket::new_v4()?;
    on_all.set_reuseaddr(true)?;
    on_all.bind((Ipv4Addr::UNSPECIFIED, port).into())?;
    drop(on_all);

    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_left_to_its_server() {
        let server = reserve(0).unwrap();
        let taken = server.local_addr().unwrap();

        let chosen = choose(Some(taken.port() - HTTP)).unwrap();
        assert_ne!(chosen.http, taken.to_string());
    }
}
