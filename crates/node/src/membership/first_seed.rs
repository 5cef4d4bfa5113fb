//! Recognises this node in the first of its seeds, however that address is spelt.
//!
//! The first seed [creates the cluster](super::bootstrap), so no two nodes may take it for their own.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::NodeConfig;

/// Longest delay of a start by one name.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

/// Replaces the first seed by the `advertised` address, if it leads only to this node. `bound` is
/// the address of the listener.
pub(crate) async fn respell(config: &mut NodeConfig, advertised: &str, bound: &str) {
    if !config.founds() || config.seeds.iter().any(|seed| seed == advertised) {
        return;
    }
    // A lone seed may be a name for whichever nodes run, and no other seed could tell of a cluster.
    let ([first, _, ..], Ok(bound)) = (config.seeds.as_mut_slice(), bound.parse::<SocketAddr>())
    else {
        return;
    };

    let mut targets = resolve(first).await;
    targets.retain(|target| target.is_ipv4() || bound.is_ipv6());
    let aliases = resolve(advertised).await;
    let is_own = |target: &SocketAddr| {
        // Each machine has the loopback addresses.
        let is_unique = !target.ip().is_loopback();
        let is_bound = *target == bound && !bound.ip().is_unspecified();
        is_bound || is_unique && (aliases.contains(target) || is_interface(*target, bound))
    };

    if !targets.is_empty() && targets.iter().all(is_own) {
        advertised.clone_into(first);
    }
}

async fn resolve(address: &str) -> Vec<SocketAddr> {
    match timeout(LOOKUP_MAX, lookup_host(address)).await {
        Ok(Ok(found)) => found.collect(),
        _ => Vec::new(),
    }
}

/// Returns whether the listener is on all interfaces, and `target` is one of them.
fn is_interface(target: SocketAddr, bound: SocketAddr) -> bool {
    // This sends nothing. Only the route to an own address has that address as its source.
    let source = || {
        let socket = UdpSocket::bind((bound.ip(), 0))?;
        socket.connect(target)?;
        socket.local_addr()
    };

    bound.ip().is_unspecified()
        && target.port() == bound.port()
        && source().is_ok_and(|source| source.ip().to_canonical() == target.ip())
}
