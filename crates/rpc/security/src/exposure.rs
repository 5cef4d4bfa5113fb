//! Finds ports that other machines can use without any identity, and tells local addresses from
//! others.

use std::net::{IpAddr, SocketAddr};

use crate::{Guard, TlsMode};

impl Guard {
    /// Returns whether other machines reach the port at `address`, `host:port`, and some callers
    /// need no identity there. `serves_nodes` says whether other nodes call that port too.
    pub fn leaves_open(&self, address: &str, serves_nodes: bool) -> bool {
        let is_strict =
            self.clients == TlsMode::Required && (self.nodes == TlsMode::Required || !serves_nodes);
        !is_strict && !is_local(address)
    }
}

/// Returns whether `host:port` is `localhost` or a loopback address. It resolves no name.
pub(crate) fn is_local(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = address.parse().map(|address: SocketAddr| address.ip());
    let is_loopback = ip.is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback());
    host.eq_ignore_ascii_case("localhost") || is_loopback
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_beyond_this_machine_are_open_without_identities() {
        for (address, local) in [
            ("127.0.0.1:7070", true),
            ("[::1]:7070", true),
            ("LocalHost:7070", true),
            ("[::ffff:127.0.0.1]:7070", true),
            ("0.0.0.0:7070", false),
            ("[::]:7070", false),
            ("10.0.0.1:7070", false),
            ("n1:7070", false),
        ] {
            assert_eq!(
                Guard::default().leaves_open(address, true),
                !local,
                "{address}"
            );
        }
        for (nodes, clients, for_nodes, for_clients) in [
            (TlsMode::Required, TlsMode::Required, false, false),
            (TlsMode::Optional, TlsMode::Required, true, false),
            (TlsMode::Required, TlsMode::Optional, true, true),
        ] {
            let guard = Guard {
                nodes,
                clients,
                ..Guard::default()
            };
            let open = |serves_nodes| guard.leaves_open("n1:7070", serves_nodes);
            assert_eq!((open(true), open(false)), (for_nodes, for_clients));
        }
    }
}
