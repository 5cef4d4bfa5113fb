//! Serves the web console, and gossips its address to the other nodes.

use dynamokv_console::{Cluster, Console};
use dynamokv_http::AllowedHosts;
use dynamokv_security::ClientSecurity;
use dynamokv_serve::ports::Tcp;

use crate::process::open;
use crate::process::running::Running;
use crate::{ConfigError, Error, NodeConfig};

/// The key in gossip of the address of a node's console.
const KEY_CONSOLE: &str = "console";

impl Running {
    /// Opens the port `console-listen`, if it is set. The console reaches the cluster through this
    /// node's advertised address, and with this node's credentials.
    pub(in crate::process) async fn serve_console(
        &mut self,
        config: &NodeConfig,
        security: ClientSecurity,
    ) -> Result<(), Error> {
        let Some(address) = &config.console_listen else {
            return Ok(());
        };
        let port = open(&Tcp, address).await?;
        let reached = self.as_reached(&port.address);
        let gossip = self.parts.gossip().clone();
        gossip.with(|gossip| gossip.set_kv(KEY_CONSOLE, reached))?;

        let advertised = self.address.as_str();
        let host = advertised
            .rsplit_once(':')
            .map_or(advertised, |(host, _)| host);
        let mut hosts = config.allowed_hosts.clone();
        hosts.push(host.to_owned());
        let hosts = AllowedHosts::new(&hosts)
            .map_err(|reason| ConfigError::new("allowed-hosts", reason))?;

        let cluster = Cluster::new([advertised.to_owned()], security);
        let console = Console::new(cluster, self.key_routes(config))
            .with_hosts(hosts)
            .with_others(move || {
                gossip.with(|gossip| {
                    let addresses = gossip
                        .members()
                        .filter_map(|state| state.value(KEY_CONSOLE));
                    addresses.map(str::to_owned).collect()
                })
            });
        let server = console
            .serve(port.listener, self.parts.guard())
            .map_err(|reason| Error::listen(address, reason))?;
        self.listeners.console = Some(server.into());
        Ok(())
    }
}
