//! The figures that an engine reports about itself. The terms are those of RocksDB; the log engine
//! leaves the fields at zero that do not apply to it.

use std::time::Duration;

/// Counters of an engine since it was opened, and its current resource usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EngineStatistics {
    /// Blocks found in the cache.
    pub cache_hits: u64,
    /// Blocks read from the disk or its page cache.
    pub cache_misses: u64,
    /// Tables that a filter excluded from a read.
    pub filter_hits: u64,
    /// Time for which writers were delayed because flushes or compactions lagged behind.
    pub stalled: Duration,
    /// Whether writers are stopped now.
    pub writes_stopped: bool,
    /// Bytes appended to the log.
    pub log_bytes: u64,
    /// Syncs of the log.
    pub log_syncs: u64,
    /// Bytes written by flushes.
    pub flush_bytes: u64,
    /// Bytes read by compactions.
    pub compaction_read_bytes: u64,
    /// Bytes written by compactions.
    pub compaction_written_bytes: u64,
    /// Bytes that compactions still have to rewrite. Grows while they lag behind.
    pub compaction_pending_bytes: u64,
    /// Failed flushes and compactions. Check the disk if this is not zero.
    pub background_errors: u64,
    /// Configured memory limit in bytes.
    pub memory_bytes_max: u64,
    /// Memory in use in bytes: blocks, filters, indices and write buffers.
    pub memory_bytes: u64,
    /// Part of it that write buffers use.
    pub write_buffer_bytes: u64,
    /// Size of all tables in use in bytes.
    pub table_bytes: u64,
}
