//! Writes the Prometheus metrics of the store, its engine and its disk. `local::metrics::catalogue`
//! names and describes each.

use std::fmt;

use dynamokv_serve::metrics::Page;

use crate::base::Base;
use crate::local::metrics::catalogue as metric;
use crate::local::problems::Kind;

pub(super) fn write(page: &mut Page<'_>, base: &Base) -> fmt::Result {
    let store = &base.store;
    let problems = base.problems.all();
    let is_full = problems
        .iter()
        .any(|problem| problem.kind == Kind::DiskFull);
    page.gauge(&metric::DISK_FULL, u32::from(is_full))?;
    let space = store.engine().disk_space();
    page.gauges(
        &metric::DISK_FREE,
        space.map(|it| ([], it.free_bytes as f64)),
    )?;
    page.gauges(
        &metric::DISK_SPACE,
        space.map(|it| ([], it.capacity() as f64)),
    )?;
    page.gauge(&metric::WRITES_REFUSED, u32::from(store.poison().is_some()))?;

    page.gauge(&metric::TOMBSTONES, store.tombstone_count())?;

    let counters = store.counters();
    page.counter(&metric::DAMAGED, counters.damaged_records)?;
    let losses = store.engine().losses();
    let lost = losses.iter().filter(|loss| loss.entry.is_some()).count();
    page.gauge(&metric::LOST, lost as u64)?;
    page.gauge(&metric::SIBLINGS_MAX, counters.siblings_max)?;
    page.counter(&metric::SIBLINGS_REFUSED, counters.siblings_refused)?;
    page.gauge(&metric::CONTEXT_MAX, counters.context_entries_max)?;

    // The memory engine has no statistics. Its metrics are 0, so that dashboards have no gaps.
    let engine = store
        .engine()
        .statistics()
        .ok()
        .flatten()
        .unwrap_or_default();
    let cache = [
        ([("from", "cache")], engine.cache_hits),
        ([("from", "disk")], engine.cache_misses),
    ];
    page.counters(&metric::CACHE, cache)?;
    page.counter(&metric::STALLED, engine.stalled.as_secs_f64())?;

    page.counter(&metric::LOG_BYTES, engine.log_bytes)?;
    page.counter(&metric::LOG_SYNCS, engine.log_syncs)?;
    page.counter(&metric::FLUSH_BYTES, engine.flush_bytes)?;
    let compaction = [
        ([("direction", "read")], engine.compaction_read_bytes),
        ([("direction", "written")], engine.compaction_written_bytes),
    ];
    page.counters(&metric::COMPACTION_BYTES, compaction)?;
    page.gauge(&metric::COMPACTION_PENDING, engine.compaction_pending_bytes)?;
    page.counter(&metric::BACKGROUND_ERRORS, engine.background_errors)?;

    page.gauge(&metric::MEMORY, engine.memory_bytes)?;
    // An engine that states no limit of its own is bounded by that of the node.
    let memory_max = match engine.memory_bytes_max {
        0 => (base.config.memory_limit_mib.unwrap_or(0) as u64).saturating_mul(1 << 20),
        of_engine => of_engine,
    };
    page.gauge(&metric::MEMORY_MAX, memory_max)?;
    page.gauge(&metric::TABLE_BYTES, engine.table_bytes)
}
