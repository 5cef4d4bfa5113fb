//! Serves the console, and tells the other nodes where.

use dynamokv_console::{Cluster, Console};
use dynamokv_http::{AllowedHosts, Server};
use dynamokv_security::ClientSecurity;
use dynamokv_serve::ports::Tcp;

use super::parts::Parts;
use super::{as_reached, open};
use crate::{ConfigError, Error, NodeConfig};

/// The key in gossip of the address of a node's console.
const KEY_CONSOLE: &str = "console";

/// The console asks this node at its `advertised` address, and the others, as this node.
pub(super) async fn serve(
    address: &str,
    config: &NodeConfig,
    parts: &Parts,
    advertised: &str,
    security: ClientSecurity,
) -> Result<Server, Error> {
    let port = open(&Tcp, address).await?;
    let host = advertised
        .rsplit_once(':')
        .map_or(advertised, |(host, _)| host);
    let reached = as_reached(&port.address, advertised);
    let gossip = parts.gossip().clone();
    gossip.with(|gossip| gossip.set_kv(KEY_CONSOLE, reached))?;
    let mut hosts = config.allowed_hosts.clone();
    hosts.push(host.to_owned());
    let hosts =
        AllowedHosts::new(&hosts).map_err(|reason| ConfigError::new("allowed-hosts", reason))?;
    let keys = dynamokv_http::key_routes(parts.service(), config.http());
    let console = Console::new(Cluster::new([advertised.to_owned()], security), keys)
        .with_hosts(hosts)
        .with_others(move || {
            gossip.with(|gossip| {
                let addresses = gossip
                    .members()
                    .filter_map(|state| state.value(KEY_CONSOLE));
                addresses.map(str::to_owned).collect()
            })
        });
    console
        .serve(port.listener, parts.guard())
        .map_err(|reason| Error::listen(address, reason))
}
