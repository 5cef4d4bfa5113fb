//! Divides the file descriptors of the process, so that connections never take those that the
//! engine needs.

use crate::NodeConfig;

/// Raises the limit of open files to the greatest that this process may set. For programs that run
/// a node or a gateway.
pub fn raise_open_files_limit() {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let limit = getrlimit(Resource::Nofile);
        let set = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
        if let Err(error) = raise(limit.current, limit.maximum, set) {
            tracing::warn!(%error, limit = limit.current, "limit of open files not raised");
        }
    }
}

/// Sets the soft limit to the hard one, or else to `OPEN_MAX` of macOS, which refuses an unlimited
/// soft limit. `None` is no limit.
#[cfg(unix)]
fn raise<E>(
    soft: Option<u64>,
    hard: Option<u64>,
    set: impl Fn(Option<u64>) -> Result<(), E>,
) -> Result<(), E> {
    const OPEN_MAX: u64 = 10_240;
    if soft == hard {
        return Ok(());
    }
    set(hard).or_else(|error| match soft {
        Some(soft) if soft < OPEN_MAX => set(Some(OPEN_MAX)),
        _ => Err(error),
    })
}

/// File descriptors by use. The rest is for log files and for connections to other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenFiles {
    /// Data files (*tables*) that the engine keeps open; `None` for all.
    pub(crate) tables: Option<u32>,
    /// Connections accepted by gRPC, and as many by each of HTTP and Redis.
    pub(crate) connections: usize,
}

impl OpenFiles {
    /// Divides the current limit of the process.
    pub(crate) fn now(config: &NodeConfig) -> Self {
        Self::of(limit(), config)
    }

    /// Divides the current limit, as [`now`](Self::now) does, and logs the result.
    pub(crate) fn share(config: &NodeConfig) -> Self {
        let limit = limit();
        let shares = Self::now(config);
        let Self {
            tables,
            connections,
        } = shares;
        tracing::info!(limit, tables, connections, "open files");
        if connections < config.connections_max {
            tracing::info!(
                limit,
                "`connections-max` is {}, but the limit of open files allows only \
                 {connections}: raise the limit (`ulimit -Hn`, or `LimitNOFILE` of systemd)",
                config.connections_max
            );
        }
        shares
    }

    fn of(limit: Option<u64>, config: &NodeConfig) -> Self {
        let limit = limit.map_or(usize::MAX, |limit| {
            usize::try_from(limit).unwrap_or(usize::MAX)
        });
        // At most a quarter goes to accepted connections, and another quarter stays free for other
        // uses. The engine gets the rest.
        let quarter = limit / 4;
        let listeners = 1 + [&config.http_listen, &config.redis_listen]
            .into_iter()
            .flatten()
            .count();
        let connections = config.connections_max.min(quarter / listeners).max(1);
        let tables = (limit - quarter).saturating_sub(connections * listeners);
        let tables = u32::try_from(tables).ok();
        Self {
            tables: tables.filter(|tables| *tables < TABLES_ALL),
            connections,
        }
    }
}

/// The current limit of open files; `None` if there is none.
pub(crate) fn limit() -> Option<u64> {
    #[cfg(unix)]
    {
        rustix::process::getrlimit(rustix::process::Resource::Nofile).current
    }
    #[cfg(not(unix))]
    None
}

/// More tables than a node ever has: 32,768 of 64 MiB are 2 TiB. Lookups are faster if all stay
/// open.
const TABLES_ALL: u32 = 32_768;

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn the_soft_limit_rises_although_the_hard_one_is_refused() {
        for (soft, hard, raised) in [
            (256, Some(20_000), 20_000),
            (256, None, 10_240),
            (256, Some(1 << 20), 10_240),
            (20_000, None, 20_000),
        ] {
            let now = std::cell::Cell::new(soft);
            let as_macos = |limit: Option<u64>| {
                now.set(limit.filter(|limit| *limit <= 24_576).ok_or(())?);
                Ok::<_, ()>(())
            };
            let result = raise(Some(soft), hard, as_macos);
            assert_eq!((now.get(), result.is_ok()), (raised, raised > soft));
        }
    }

    #[test]
    fn connections_leave_enough_files_to_the_engine() {
        let alone = NodeConfig::default();
        let with_http = NodeConfig {
            http_listen: Some("127.0.0.1:0".to_owned()),
            ..NodeConfig::default()
        };
        for (limit, config, tables, connections) in [
            (None, &alone, None, 4_096),
            (Some(1 << 20), &with_http, None, 4_096),
            (Some(65_536), &with_http, None, 4_096),
            (Some(1_024), &alone, Some(512), 256),
            (Some(1_024), &with_http, Some(512), 128),
            (Some(16), &with_http, Some(8), 2),
        ] {
            let shares = OpenFiles {
                tables,
                connections,
            };
            assert_eq!(OpenFiles::of(limit, config), shares, "{limit:?}");
        }
        for limit in 0..5_000 {
            for config in [&alone, &with_http] {
                let shares = OpenFiles::of(Some(limit), config);
                assert!(shares.connections >= 1);
            }
        }
    }
}
