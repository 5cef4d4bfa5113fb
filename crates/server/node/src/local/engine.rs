//! Opens the storage engine that the configuration names.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_storage::{
    DirectoryKind, Durability, Engine, Error as StorageError, Family, LogEngine, LogOptions,
    MemoryEngine,
};

use crate::local::config::{DurabilityMode, EngineKind};
use crate::local::open_files::OpenFiles;
use crate::{ConfigError, Error, NodeConfig};

/// Open files of the engine `log` where the process has plenty: 256 GiB of them.
const LOG_FILES_MAX: usize = 16_384;

/// Opens the engine with the column families of a cluster node, or with those of the raw service in
/// standalone mode.
pub(crate) fn open(config: &NodeConfig) -> Result<Arc<dyn Engine>, Error> {
    // From now on, a thread hands its other tasks away before the engine makes it wait for the
    // disk.
    crate::local::blocking::hook_storage();
    let families = if config.standalone {
        config.raw_families()?
    } else {
        Family::CLUSTER.to_vec()
    };
    let opened = match on_disk(config)? {
        None => return Ok(Arc::new(MemoryEngine::new(families))),
        Some(DirectoryKind::Rocksdb) => open_rocksdb(config, families),
        Some(DirectoryKind::Log) => {
            // The stores flush or sync before they acknowledge a write.
            let options = LogOptions {
                buffers_writes: true,
                ..LogOptions::default()
            };
            LogEngine::open(&config.data_dir, families, &options).map(|engine| {
                // The engine reads through half of the descriptors for tables. The other half is
                // for its writes, and for connections to other nodes.
                let files = OpenFiles::now(config).tables;
                engine.limit_open_files(files.map_or(LOG_FILES_MAX, |files| files as usize / 2));
                Arc::new(engine) as Arc<dyn Engine>
            })
        }
    };
    opened.map_err(|error| Error::from(error).in_directory(&config.data_dir))
}

/// Returns the on-disk engine to use, or `None` for data in memory. A store stays with the engine
/// that has written it.
fn on_disk(config: &NodeConfig) -> Result<Option<DirectoryKind>, Error> {
    let asked_for = match config.engine {
        EngineKind::Memory => return Ok(None),
        EngineKind::Auto => None,
        EngineKind::Rocksdb => Some(DirectoryKind::Rocksdb),
        EngineKind::Log => Some(DirectoryKind::Log),
    };
    let found = DirectoryKind::of(&config.data_dir);
    let usual = if cfg!(feature = "rocksdb") {
        DirectoryKind::Rocksdb
    } else {
        DirectoryKind::Log
    };

    match (asked_for, found) {
        (Some(asked_for), Some(found)) if asked_for != found => {
            let directory = config.data_dir.display();
            let asked_for = name(asked_for);
            let found = name(found);
            let reason = format!(
                "is `{asked_for}`, but {directory} holds a store of `{found}`: set `{found}`, \
                 or choose another `data-dir`"
            );
            Err(ConfigError::new("engine", reason).into())
        }
        (Some(DirectoryKind::Rocksdb), None) if !cfg!(feature = "rocksdb") => {
            let reason = "is `rocksdb`, but this program was built without it: set `log`, or build it \
             with the feature `rocksdb`";
            Err(ConfigError::new("engine", reason).into())
        }
        (asked_for, found) => Ok(found.or(asked_for).or(Some(usual))),
    }
}

fn name(engine: DirectoryKind) -> &'static str {
    match engine {
        DirectoryKind::Rocksdb => "rocksdb",
        DirectoryKind::Log => "log",
    }
}

#[cfg(feature = "rocksdb")]
fn open_rocksdb(
    config: &NodeConfig,
    families: Vec<Family>,
) -> Result<Arc<dyn Engine>, StorageError> {
    let options = rocks_options(config);
    let engine = dynamokv_storage::RocksEngine::open(&config.data_dir, families, &options)?;
    Ok(Arc::new(engine))
}

#[cfg(not(feature = "rocksdb"))]
fn open_rocksdb(config: &NodeConfig, _: Vec<Family>) -> Result<Arc<dyn Engine>, StorageError> {
    let path = config.data_dir.as_path().into();
    Err(StorageError::NotBuiltIn { path })
}

#[cfg(feature = "rocksdb")]
fn rocks_options(config: &NodeConfig) -> dynamokv_storage::RocksOptions {
    dynamokv_storage::RocksOptions {
        memory_bytes: config.memory_mib.saturating_mul(1 << 20),
        tables_open_max: OpenFiles::now(config).tables,
        ..Default::default()
    }
}

/// Replaces a damaged database of a cluster node by what can still be read of it. No process may
/// have it open.
pub(crate) async fn rebuild(mut config: NodeConfig) -> Result<(), Error> {
    config.fit_memory();
    let work = move || match on_disk(&config)? {
        #[cfg(feature = "rocksdb")]
        Some(DirectoryKind::Rocksdb) => {
            let path = &config.data_dir;
            let options = rocks_options(&config);
            Ok(dynamokv_storage::RocksEngine::rebuild(
                path,
                Family::CLUSTER,
                &options,
            )?)
        }
        Some(DirectoryKind::Log) => {
            let path = &config.data_dir;
            let options = LogOptions::default();
            Ok(LogEngine::rebuild(path, Family::CLUSTER, &options)?)
        }
        // The memory engine has no files.
        _ => Ok(()),
    };
    let done = tokio::task::spawn_blocking(work).await;
    let part = "rebuild of the database";
    done.map_err(|_| Error::PartEnded { part })?
}

pub(crate) fn durability(config: &NodeConfig) -> Durability {
    match config.durability {
        DurabilityMode::Sync => Durability::Sync,
        DurabilityMode::Interval => {
            Durability::Interval(Duration::from_millis(config.sync_interval_ms))
        }
        DurabilityMode::Os => Durability::Os,
    }
}
