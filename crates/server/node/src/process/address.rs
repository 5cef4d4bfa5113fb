//! Finds the address that a node advertises, and resolves names by the system.

use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use futures_util::FutureExt;
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::NodeConfig;
use crate::membership::seeds::{LOOKUP_MAX, Resolver};

/// Returns the resolver of a node whose listener is `bound` to this address.
///
/// A name that has addresses of the listener's family stands for only those. It may list each node
/// once for IPv4 and once for IPv6, and nodes with the same settings listen in only one of them.
pub(super) fn system_resolver(bound: &str) -> Resolver {
    let is_ipv6 = bound.parse().is_ok_and(|bound: SocketAddr| bound.is_ipv6());
    let resolve = move |name: String| async move {
        let found = lookup_host(name).await?;
        let (like, unlike): (Vec<_>, Vec<_>) = found.partition(|it| it.is_ipv6() == is_ipv6);
        let addresses = if like.is_empty() { unlike } else { like };
        Ok(addresses.iter().map(ToString::to_string).collect())
    };
    Arc::new(move |name| resolve(name).boxed())
}

/// Returns the address at which other nodes reach the listener that is `bound` to this one.
pub(super) fn advertised(config: &NodeConfig, bound: &str) -> String {
    let given = config.advertise.clone();
    given.unwrap_or_else(|| reachable(bound.to_owned(), gethostname::gethostname()))
}

/// Returns the address to advertise if none is configured. Other nodes cannot reach `0.0.0.0`, but
/// they can mostly reach a container by its host name.
fn reachable(local: String, host: OsString) -> String {
    match (local.parse::<SocketAddr>(), host.into_string()) {
        (Ok(address), Ok(host)) if address.ip().is_unspecified() => {
            format!("{host}:{}", address.port())
        }
        _ => local,
    }
}

/// As [`advertised`], but prefers an IP address for a node whose platform, such as Kubernetes,
/// chooses its host. Other nodes seldom resolve the name of such a host.
pub(super) async fn advertised_on_tcp(config: &NodeConfig, bound: &str) -> String {
    let by_name = advertised(config, bound);
    let is_on_platform = config.expect > 0 || config.remove_after_s.is_some();
    let listener = bound.parse::<SocketAddr>().ok();
    let listener = listener.filter(|it| it.ip().is_unspecified() && config.advertise.is_none());
    let Some(listener) = listener.filter(|_| is_on_platform) else {
        return by_name;
    };

    // The first nodes start before the platform lists any, so the route to this node's own name is
    // the last resort.
    for name in config.seeds.iter().chain([&by_name]) {
        let targets = resolve(name).await.into_iter();
        let mut sources = targets.filter_map(|target| source_towards(target, listener).ok());
        if let Some(source) = sources.find(|source| !source.is_loopback()) {
            return SocketAddr::new(source, listener.port()).to_string();
        }
    }
    by_name
}

/// Replaces the first seed by the `advertised` address, if it leads only to this node. The first
/// seed [creates the cluster](crate::membership::bootstrap), so no two nodes may take it for their
/// own. `bound` is the address of the listener.
pub(super) async fn respell_first_seed(config: &mut NodeConfig, advertised: &str, bound: &str) {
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
    // Only the route to an own address has that address as its source.
    bound.ip().is_unspecified()
        && target.port() == bound.port()
        && source_towards(target, bound).is_ok_and(|source| source == target.ip())
}

/// Returns the address from which this machine would call `target`. This sends nothing.
fn source_towards(target: SocketAddr, bound: SocketAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((bound.ip(), 0))?;
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip().to_canonical())
}

#[cfg(test)]
mod tests {
    use super::reachable;

    #[test]
    fn an_unspecified_address_is_advertised_by_host_name() {
        let of = |local: &str| reachable(local.to_owned(), "box".into());
        assert_eq!(of("0.0.0.0:7070"), "box:7070");
        assert_eq!(of("[::]:7070"), "box:7070");
        assert_eq!(of("127.0.0.1:7070"), "127.0.0.1:7070");
        assert_eq!(of("inside:7070"), "inside:7070");
    }
}
