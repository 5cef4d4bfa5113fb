//! Divides the memory limit among the parts of a node that have a limit of their own.

use std::num::NonZeroUsize;

use dynamokv_serve::system::System;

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

        let mib = |bytes: u64| usize::try_from(bytes >> 20).unwrap_or(usize::MAX);
        Some(Self {
            limit_mib: mib(limit),
            address_space_mib: address_space.map(|reading| mib(reading.limit)),
            counts_reserved: readings.iter().any(|reading| reading.counts_reserved()),
        })
    }
}

impl NodeConfig {
    /// Lowers `memory-limit-mib` to the limits of the system, and caches of the default size to
    /// their shares of it.
    pub(crate) fn fit_memory(&mut self) {
        if self.memory_limit_mib == Some(0) {
            return;
        }
        let of_system = SystemMemory::read().map(|memory| memory.limit_mib);
        if let Some(limit_mib) = of_system.into_iter().chain(self.memory_limit_mib).min() {
            self.fit_into(limit_mib.max(1));
        }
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

    /// Most bytes for each of the idempotency cache and the agenda of tombstones.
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

/// Memory of one write in the idempotency cache, with its share of the index.
const IDEMPOTENCY_RECORD_BYTES: usize = 112;
