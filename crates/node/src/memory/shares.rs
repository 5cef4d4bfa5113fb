//! Divides the memory limit among the parts of a node that have a limit of their own.

use std::num::NonZeroUsize;

use super::system::System;
use crate::NodeConfig;
use crate::config::MIB;

/// Returns whether the operating system leaves this process little memory: it has an `RLIMIT_DATA`,
/// or a control group with at most 512 MiB. An allocator should reserve nothing ahead then.
#[must_use]
pub fn memory_is_tight() -> bool {
    let mut limits = System::new(None).read().into_iter();
    limits.any(|reading| reading.counts_reserved() || reading.limit <= 512 << 20)
}

impl NodeConfig {
    /// Lowers `memory-limit-mib` to the limits of the system, and caches of the default size to
    /// their shares of it.
    pub(crate) fn fit_memory(&mut self) {
        if self.memory_limit_mib == Some(0) {
            return;
        }
        let limits = System::new(None).read().into_iter();
        let limits = limits.filter_map(|reading| usize::try_from(reading.limit >> 20).ok());
        if let Some(limit_mib) = limits.chain(self.memory_limit_mib).min() {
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
        let (cache_mib, memory_mib) = (self.cache_mib, self.memory_mib);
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

/// With its share of the index.
const IDEMPOTENCY_RECORD_BYTES: usize = 112;
