//! The raw key-value service of a single node: plain keys and values in column families, without a
//! cluster.

use std::sync::Arc;

use dynamokv_rpc::{PauseDetector, RunningServer, ServerBuilder, machine_clock};
use dynamokv_serve::ports::{Port, Tcp};
use dynamokv_storage::{Engine, Error as StorageError, RawOptions, RawStore};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};

use crate::local::engine;
use crate::local::memory::MemoryLimit;
use crate::local::open_files::OpenFiles;
use crate::local::problems::Problems;
use crate::recovery::{engine_restart, lost_records, unknown_loss};
use crate::{Error, NodeConfig, process};

/// A running standalone node. Dropping it stops it without warning.
pub struct Standalone {
    address: String,
    server: RunningServer,
    engine: Arc<dyn Engine>,
}

impl Standalone {
    /// Opens the engine with the configured column families and serves `RawKV`.
    ///
    /// # Errors
    /// The reason why the node cannot start; nothing runs then.
    pub fn start(config: NodeConfig) -> BoxFuture<'static, Result<Self, Error>> {
        Self::start_on_tcp(config).boxed()
    }

    async fn start_on_tcp(config: NodeConfig) -> Result<Self, Error> {
        config.validate()?;
        let mut config = config.with_plain_addresses()?;
        // Read first, since `fit_memory` replaces the setting by the lowest of all limits.
        let limit_mib = config.memory_limit_mib;
        config.fit_memory();
        config.connections_max = OpenFiles::share(&config).connections;
        let (guard, _) = config.load_security()?;
        if !config.insecure && guard.leaves_open(&config.listen, false) {
            let help = "remove `tls-clients`, or set `insecure = true` if this is intended";
            tracing::warn!(address = config.listen, help, "port open to everyone");
        }
        let Port { listener, address } = process::open(&Tcp, &config.listen).await?;
        let options = RawOptions {
            durability: engine::durability(&config),
            value_bytes_max: config.value_bytes_max,
            ..RawOptions::default()
        };
        let engine = engine::open(&config)?;
        // A disk that has lost writes of unknown keys must not serve until an operator accepts
        // that.
        unknown_loss::refuse(engine.as_ref(), &config)
            .map_err(|error| error.in_directory(&config.data_dir))?;
        let store = Arc::new(RawStore::open(engine, options)?);
        let pauses = Arc::new(PauseDetector::default());
        pauses.set_clock(machine_clock());
        let builder = ServerBuilder::new(config.server())
            .close_after_pauses(Arc::clone(&pauses))
            .guard(Arc::new(guard));
        let engine = Arc::clone(store.engine());
        let memory = MemoryLimit::new(limit_mib, Arc::clone(&engine));
        if let Some(memory) = &memory {
            memory.fit_budget(config.value_bytes_max);
            store.limit_memory(memory.clone());
        }
        let builder = builder.raw(store);
        let health = builder.health();
        let server = RunningServer::spawn(builder, listener, async move {
            health.set_ready(true);
            let problems = Problems::default();
            let watch = memory
                .as_ref()
                .map(|memory| memory.watch(&problems, config.value_bytes_max));
            tokio::join!(pauses.run(), OptionFuture::from(watch));
        });
        tracing::info!(%address, engine = engine.name(), "listening, standalone");
        Ok(Self {
            address,
            server,
            engine,
        })
    }

    /// The address of the node, `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The name of the storage engine.
    pub(crate) fn engine(&self) -> &'static str {
        self.engine.name()
    }

    /// Completes when the engine must be opened again, for which the node has to restart. Returns
    /// the reason. Damaged data is no such reason, since the rest stays readable.
    pub(crate) async fn must_reopen(&self) -> Arc<Error> {
        let mut logged = lost_records::Logged::default();
        let go_on = |failure: &_| {
            logged.update(&self.engine.losses());
            matches!(
                failure,
                StorageError::Corrupted { .. } | StorageError::DiskFull { .. }
            )
        };
        engine_restart::failure_to_restart_for(self.engine.as_ref(), go_on).await
    }

    /// Stops cleanly, after the requests in progress have ended.
    pub async fn shutdown(mut self) {
        self.server.stop().await;
    }
}
