//! One start of a node: opens its engine and its ports, and starts its parts between them.
//!
//! The *parts* are the whole node without its listeners.

use std::sync::Arc;

use dynamokv_rpc::{Peers, machine_clock};
use dynamokv_security::{Guard, TlsMode};
use dynamokv_serve::ports::{Ports, Tcp};
use dynamokv_storage::Engine;

use super::parts::{Addresses, Parts};
use super::running::Running;
use super::startup::Environment;
use super::{address, open};
use crate::local::config::FORMER_SELF;
use crate::local::engine;
use crate::local::memory::MemoryLimit;
use crate::local::open_files::OpenFiles;
use crate::recovery::copied_directory;
use crate::{EngineKind, Error, Network, NodeBuilder};

impl NodeBuilder {
    /// Starts the node on the network of the machine.
    pub(super) async fn launch_on_tcp(mut self) -> Result<Running, Error> {
        self.config = self.config.with_plain_addresses()?;
        // Read first, since `fit_memory` replaces the setting by the lowest of all limits.
        let limit_mib = self.config.memory_limit_mib;
        self.config.fit_memory();

        // Wrong settings must stop the node before it migrates its data.
        self.config.validate()?;
        let (guard, security) = self.config.load_security()?;
        // The stand-by answers the health probes with "not ready" until the node takes their port
        // over.
        let stand_by = Arc::clone(&self.stand_by);
        stand_by.begin(&self.config, guard.clone()).await?;

        let opening = self.engine_opener();
        let opened = tokio::task::spawn_blocking(opening).await;
        let part = "opening of the store";
        let engine = opened.map_err(|_| Error::PartEnded { part })??;
        let memory = MemoryLimit::new(limit_mib, Arc::clone(&engine));
        self.config.connections_max = OpenFiles::share(&self.config).connections;

        let port = open(&Tcp, &self.config.listen).await?;
        let address = address::advertised_on_tcp(&self.config, &port.address).await;
        // The first seed creates the cluster, so this node must recognise itself under another
        // name.
        address::respell_first_seed(&mut self.config, &address, &port.address).await;
        self.resolver
            .get_or_insert_with(|| address::system_resolver(&port.address));

        // Close the port while the node loads its state: callers would wait in its backlog, whereas
        // a closed one sends them elsewhere at once. A port that the system has just chosen stays
        // open, since no caller knows it.
        let chosen = self.config.listen.ends_with(":0").then_some(port.listener);

        let peers = self.config.peers();
        let connect = |book| Peers::secured(Arc::new(book), peers, security.clone());
        let config = self.config.clone();
        self.pause_clock.get_or_insert_with(machine_clock);
        let parts = self.start_parts(engine, memory, &address, connect)?;

        let listener = match chosen {
            Some(listener) => listener,
            None => open(&Tcp, &port.address).await?.listener,
        };
        let mut node = Running::serve(parts, &config, address, port.address, listener, guard);

        stand_by.end().await;
        node.open_ports(&config, &Tcp).await?;
        node.announce_http()?;
        #[cfg(feature = "console")]
        node.serve_console(&config, security).await?;
        Ok(node)
    }

    /// Starts the node on a network of the caller, without TLS and without a memory limit.
    pub(super) async fn launch_over(
        mut self,
        network: impl Network,
        ports: &impl Ports,
    ) -> Result<Running, Error> {
        self.config.validate()?;
        let engine = self.engine_opener()()?;

        // That network has no TLS, and other machines do not reach it.
        self.config.secret.clear();
        self.config.secret_file = None;
        self.config.insecure = true;
        let bound = self.config.listen.clone();
        let listening = network.listen(&bound).await;
        let listener = listening.map_err(|reason| Error::listen(&bound, reason))?;

        let mode = if network.identifies_callers() {
            TlsMode::Required
        } else {
            TlsMode::Off
        };
        let guard = Guard {
            nodes: mode,
            clients: mode,
            ..Guard::default()
        };
        let peers = self.config.peers();
        let connect = |book| Peers::over(Arc::new(book), peers, network);
        let config = self.config.clone();
        let address = address::advertised(&config, &bound);
        let parts = self.start_parts(engine, None, &address, connect)?;

        let mut node = Running::serve(parts, &config, address, bound, listener, guard);
        node.open_ports(&config, ports).await?;
        Ok(node)
    }

    /// Returns what opens the engine, which may block for long.
    fn engine_opener(&self) -> impl FnOnce() -> Result<Arc<dyn Engine>, Error> + use<> {
        let open = self.engine.clone().or(self.open_engine.clone());
        let config = self.config.clone();
        move || open.map_or_else(|| engine::open(&config), Ok)
    }

    fn start_parts(
        self,
        engine: Arc<dyn Engine>,
        memory: Option<Arc<MemoryLimit>>,
        address: &str,
        connect: impl FnOnce(Addresses) -> Peers,
    ) -> Result<Parts, Error> {
        let mut config = self.config;
        let brought = self.engine.is_some();
        // A node in memory starts empty each time, so it replaces the member that it was before.
        if config.engine == EngineKind::Memory && !brought {
            config.replace.get_or_insert_with(|| FORMER_SELF.to_owned());
        }

        let has_directory = !brought && config.engine != EngineKind::Memory;
        // The identity tells this directory from a copy of it, which may be outdated.
        let identity = has_directory.then(|| copied_directory::identity_of(&config.data_dir));
        let around = Environment {
            engine,
            directory_identity: identity.transpose()?,
            sync_mode: self.sync_mode,
            random_seed: self.random_seed,
            wall_clock: self.wall_clock,
            address: address.to_owned(),
            resolver: self.resolver,
        };
        let connect = Box::new(|addresses| (self.transport)(connect(addresses)));
        let started = Parts::start_erased(&config, around, connect, &|task| task);
        let parts = started.map_err(|error| {
            if brought {
                error
            } else {
                error.in_directory(&config.data_dir)
            }
        })?;

        if let Some(clock) = self.pause_clock {
            parts.pauses().set_clock(clock);
        }
        if let Some(memory) = memory {
            memory.fit_budget(config.value_bytes_max);
            parts.store().limit_memory(memory.clone());
            parts.services().health.memory.get_or_init(|| memory);
        }
        Ok(parts)
    }
}
