//! A store on one gRPC port, which carries copies, hints, partitions, hashes and gossip.

use std::ops::Deref;
use std::sync::Arc;

use dynamokv_handoff::store::{Config, Store};
use dynamokv_rpc::{
    Listener, Peers, PeersConfig, ReplicaService, RunningServer, ServerBuilder, ServerConfig,
};
use dynamokv_security::{Guard, Secret, SecuritySettings};
use dynamokv_storage::Engine;
use tokio::net::TcpListener;

use crate::Result;

/// A running node, which dereferences to its [`Store`]. Dropping it stops it as a crash would.
pub struct Node {
    store: Store<Peers>,
    _server: RunningServer,
}

impl Node {
    /// Starts a node that listens at the address of `config`. With the cluster's `secret`, nodes use
    /// TLS and refuse all others. Without one, the address must be on this machine's loopback.
    pub async fn start(
        mut config: Config,
        engine: Arc<dyn Engine>,
        secret: Option<Secret>,
    ) -> Result<Self> {
        let settings = SecuritySettings {
            secret: secret.into_iter().collect(),
            ports: vec![("address", config.address.clone())],
            ..SecuritySettings::default()
        };
        let (guard, security) = settings
            .load()
            .map_err(|(field, why)| format!("{field}: {why}"))?;

        let listener = TcpListener::bind(&config.address).await?;
        let bound = listener.local_addr()?;
        if bound.ip().is_unspecified() {
            return Err(
                format!("other nodes cannot reach {bound}; listen at one interface").into(),
            );
        }
        // The port 0 stands for any free one.
        if config.address.ends_with(":0") {
            config.address = bound.to_string();
        }

        let connect = |gossip| Peers::secured(Arc::new(gossip), PeersConfig::default(), security);
        Ok(Self::serve(
            Store::start(config, engine, connect)?,
            listener,
            guard,
        ))
    }

    /// Answers the other nodes of a store. `ServerBuilder::add_service` would add a service of your
    /// own to the same port.
    pub fn serve(store: Store<Peers>, listener: impl Listener, guard: Guard) -> Self {
        let service = ReplicaService::new(store.coordinator().clone())
            .with_gossip(store.gossip().clone())
            .with_repair(store.repair().clone());
        let server = ServerBuilder::new(ServerConfig::default())
            .guard(Arc::new(guard))
            .peer(Arc::new(service));

        let health = server.health();
        let _server = RunningServer::spawn(server, listener, async move { health.set_ready(true) });
        Self { store, _server }
    }
}

impl Deref for Node {
    type Target = Store<Peers>;

    fn deref(&self) -> &Store<Peers> {
        &self.store
    }
}
