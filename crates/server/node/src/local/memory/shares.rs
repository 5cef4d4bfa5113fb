//! Divides the memory limit among the parts of a node that have a limit of their own.

use std::num::NonZeroUsize;

use dynamokv_serve::system::System;
use dynamokv_settings::{Loaded, Origin};

use crate::NodeConfig;
use crate::local::config::MIB;

/// The memory that the operating system allows this process. A program fits its threads and its
/// allocator to it; a node fits its caches by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SystemMemory {
    /// The lowest limit of the control groups, `RLIMIT_DATA` and a quarter of `RLIMIT_AS`, in MiB.
    pub limit_mib: usize,
    /// There is an `RLIMIT_DATA` or `RLIMIT_AS`, which also count memory that is mapped but was
    /// never used.
    pub counts_reserved: bool,
    /// `RLIMIT_AS` in MiB, if there is one.
    pub address_space_mib: Option<usize>,
}

impl SystemMemory {
    /// Reads the limits from Linux. Returns `None` if there is none, and on other systems.
    #[must_use]
    pub fn read() -> Option<Self> {
        let readings = System::new(None).read();
        let limit = readings.iter().map(|reading| reading.usable()).min()?;
        let address_space = readings
            .iter()
            .find(|reading| reading.is_of_address_space());

        Some(Self {
            limit_mib: mib(limit),
            address_space_mib: address_space.map(|reading| mib(reading.limit)),
            counts_reserved: readings.iter().any(|reading| reading.counts_reserved()),
        })
    }
}

impl NodeConfig {
    /// Raises `cache-mib` and `memory-mib` to their shares of the memory, unless they were set: a
    /// tenth of the memory limit each, and without a limit a twentieth of the machine. For a
    /// program whose only work is one node.
    pub fn grow_caches(loaded: &mut Loaded<Self>) {
        let machine_mib = System::machine_bytes().map(mib);
        if let Some(share_mib) = cache_share(loaded.settings.limit_mib(), machine_mib) {
            grow_caches_to(loaded, share_mib);
        }
    }

    /// Lowers `memory-limit-mib` to the limits of the system, and caches of the default size to
    /// their shares of it.
    pub(crate) fn fit_memory(&mut self) {
        if let Some(limit_mib) = self.limit_mib() {
            self.fit_into(limit_mib.max(1));
        }
    }

    /// The lowest limit of the system and the settings.
    fn limit_mib(&self) -> Option<usize> {
        if self.memory_limit_mib == Some(0) {
            return None;
        }
        let of_system = SystemMemory::read().map(|memory| memory.limit_mib);
        of_system.into_iter().chain(self.memory_limit_mib).min()
    }

    pub(super) fn fit_into(&mut self, limit_mib: usize) {
        let usual = Self::default();
        self.memory_limit_mib = Some(limit_mib);
        if self.cache_mib == usual.cache_mib {
            self.cache_mib = usual.cache_mib.min(limit_mib / 10);
        }
        if self.memory_mib == usual.memory_mib {
            self.memory_mib = usual.memory_mib.min(limit_mib / 4).max(4);
        }
        let cache_mib = self.cache_mib;
        let memory_mib = self.memory_mib;
        tracing::info!(limit_mib, cache_mib, memory_mib, "memory limit");
    }

    /// Most threads that read records for requests. Each has a stack and a heap of its own.
    pub(crate) fn read_threads(&self, worker_threads: usize) -> usize {
        let limit_mib = self.memory_limit_mib.filter(|mib| *mib > 0);
        // One thread for each 128 MiB of the limit.
        let affordable = limit_mib.unwrap_or(usize::MAX) / 128;
        affordable.clamp(2, (2 * worker_threads).clamp(4, 16))
    }

    /// Most bytes for each of the idempotency cache and the due queue of tombstones.
    pub(crate) fn table_bytes_max(&self) -> usize {
        let limit_mib = self.memory_limit_mib.filter(|mib| *mib > 0);
        limit_mib.map_or(usize::MAX, |mib| mib.saturating_mul(MIB) / 20)
    }

    /// Most writes in the idempotency cache.
    pub(crate) fn idempotency_records_max(&self) -> NonZeroUsize {
        let usual = dynamokv_coordinator::Config::default().idempotency_records_max;
        let fitting = NonZeroUsize::new(self.table_bytes_max() / IDEMPOTENCY_RECORD_BYTES);
        fitting.map_or(NonZeroUsize::MIN, |fitting| fitting.min(usual))
    }
}

/// Returns the size of each cache. Without a limit, other programs may need the machine too.
pub(super) fn cache_share(limit_mib: Option<usize>, machine_mib: Option<usize>) -> Option<usize> {
    match limit_mib.filter(|limit| machine_mib.is_none_or(|machine| *limit <= machine)) {
        Some(limit_mib) => Some(limit_mib / 10),
        None => Some(machine_mib? / 20),
    }
}

pub(super) fn grow_caches_to(loaded: &mut Loaded<NodeConfig>, share_mib: usize) {
    if *loaded.origin("cache-mib") == Origin::Default {
        loaded.settings.cache_mib = loaded.settings.cache_mib.max(share_mib);
    }
    if *loaded.origin("memory-mib") == Origin::Default {
        loaded.settings.memory_mib = loaded.settings.memory_mib.max(share_mib);
    }
}

fn mib(bytes: u64) -> usize {
    usize::try_from(bytes >> 20).unwrap_or(usize::MAX)
}

/// Memory of one write in the idempotency cache, with its share of the index.
const IDEMPOTENCY_RECORD_BYTES: usize = 112;
