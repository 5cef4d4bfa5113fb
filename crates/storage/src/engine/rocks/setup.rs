//! The options with which RocksDB is opened, each with its reason. A *table* is an SST file, a
//! *write buffer* is a memtable, and the *young* tables are those of level 0.

use rocksdb::statistics::StatsLevel;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType,
    DBRecoveryMode, DataBlockIndexType, Options, WriteBufferManager,
};

use crate::engine::Family;

/// Refuses a processor on which RocksDB would crash: `.cargo/config.toml` compiles it for SSE 4.2.
pub(super) fn check_processor() -> crate::Result<()> {
    #[cfg(target_arch = "x86_64")]
    if !is_x86_feature_detected!("sse4.2") {
        return Err(crate::Error::Engine {
            engine: "rocksdb",
            reason:
                "the processor lacks SSE 4.2; give a virtual machine the processor type of its \
                     host, or use the engine `log`"
                    .into(),
        });
    }
    Ok(())
}

/// Memory and disk settings of a [`RocksEngine`](super::RocksEngine).
#[derive(Clone, Debug)]
pub struct RocksOptions {
    /// Memory limit in bytes for blocks, filters, indices and write buffers together. Writers wait
    /// if flushes cannot keep up with it. At least 4 MiB is used. Default 128 MiB.
    pub memory_bytes: usize,
    /// Size of the log in bytes at which the oldest write buffer is flushed. Limits the time to
    /// open. Default 256 MiB.
    pub log_bytes_max: u64,
    /// Greatest rate of flushes and compactions in bytes per second, which leaves the rest of the
    /// disk to syncs of the log. If it stays below several times the rate of the writes, writers
    /// are delayed. At least 1 MiB. Default 512 MiB.
    pub background_bytes_per_sec_max: u64,
    /// Free disk space in bytes below which writes fail with
    /// [`Error::DiskFull`](crate::Error::DiskFull), except those with a [`Claim`](crate::Claim) on
    /// this reserve. Writes also leave free space for a flush and a compaction: the size of the
    /// write buffers, and that of the tables up to 2 GiB, or of a merge of level 0 if that is more.
    /// After filling the disk completely RocksDB may need a restart. Default 64 MiB.
    pub free_space_bytes_min: u64,
    /// Greatest number of open tables; further ones are opened when they are read. The default
    /// `None` keeps all open: reads are faster, but the process must be allowed to open that many
    /// files.
    pub tables_open_max: Option<u32>,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            memory_bytes: 128 << 20,
            log_bytes_max: 256 << 20,
            background_bytes_per_sec_max: 512 << 20,
            free_space_bytes_min: 64 << 20,
            tables_open_max: None,
        }
    }
}

/// Resources that all families of a database share.
pub(super) struct Setup {
    pub(super) database: Options,
    pub(super) cache: Cache,
    pub(super) write_buffers: WriteBufferManager,
    write_buffers_max: usize,
    write_buffer_bytes: usize,
}

/// Size of the tables that one compaction should read. It is no bound: RocksDB widens a compaction
/// up to twice this size, and ignores it for level 0.
pub(super) const COMPACTION_BYTES_TARGET: u64 = 1 << 30;

const BLOCK_BYTES: usize = 4 << 10;
/// Inserts into a larger write buffer miss the caches of the processor more often.
const WRITE_BUFFER_BYTES_MAX: usize = 64 << 20;
/// A write buffer grows by so much. The C library keeps freed blocks for each thread that has written.
const ARENA_BLOCK_BYTES: usize = 128 << 10;
/// Number of young tables that are merged at once.
const YOUNG_TABLES: usize = 8;
/// The filter of a write buffer takes 1 % of the limit of all buffers, even while it is empty.
const FILTERED_FAMILIES_MAX: usize = 8;
const MEMORY_BYTES_MIN: usize = 4 << 20;
const BACKGROUND_BYTES_MIN: u64 = 1 << 20;

impl Setup {
    pub(super) fn new(options: &RocksOptions) -> Self {
        let memory = options.memory_bytes.max(MEMORY_BYTES_MIN);
        // This cache type has no locks, unlike the LRU cache.
        let cache = Cache::new_hyper_clock_cache(memory, 0);
        // At most half of the memory, charged to the cache, so that one limit covers both. Writers
        // wait when it is reached.
        let write_buffers_max = memory / 2;
        let write_buffers = WriteBufferManager::new_write_buffer_manager_with_cache(
            write_buffers_max,
            true,
            cache.clone(),
        );
        Self {
            database: database(options, &write_buffers),
            cache,
            write_buffers,
            write_buffers_max,
            // A quarter of the memory: one buffer is flushed while the next one takes writes.
            // Smaller buffers would mean more tables to merge.
            write_buffer_bytes: (memory / 4).min(WRITE_BUFFER_BYTES_MAX),
        }
    }

    /// Returns whether writers wait for a flush.
    pub(super) fn write_buffers_are_full(&self) -> bool {
        self.write_buffers.get_usage() >= self.write_buffers_max
    }

    /// Returns the options of all families of a database.
    pub(super) fn families(&self, names: &[&str]) -> Vec<ColumnFamilyDescriptor> {
        let filtered = names.iter().filter(|name| gains_by_filter(name));
        let has_room = filtered.count() <= FILTERED_FAMILIES_MAX;

        let describe = |name: &&str| {
            let options = self.family(has_room && gains_by_filter(name));
            ColumnFamilyDescriptor::new(*name, options)
        };
        names.iter().map(describe).collect()
    }

    fn family(&self, filters_write_buffers: bool) -> Options {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(&self.cache);
        // Charged to the cache too, since they grow with the data. Those of the newest tables stay
        // in memory, since every read uses them.
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // The first put to a key asks the filters of about ten tables. With sixteen bits for each
        // key, one such put in a hundred reads a block in vain.
        tables.set_bloom_filter(16.0, false);
        // A get that misses the caches copies and checks a whole block.
        tables.set_block_size(BLOCK_BYTES);
        // Once they outgrow the cache, a miss reads 4 KiB of an index or filter, and not all of it.
        tables.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        tables.set_partition_filters(true);
        // Most reads are for one key, and a hash index within the block saves the search.
        tables.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);

        let mut family = Options::default();
        family.set_block_based_table_factory(&tables);
        // No prefix extractor: it helps scans within one prefix, but every scan here covers many
        // tokens.
        //
        // The tables of level 0 are rewritten soon, so only the others are compressed. With dynamic
        // levels the second entry is for the base level, which may be the last: without compression
        // there, one merge would unpack the whole database.
        family.set_compression_per_level(&[DBCompressionType::None, DBCompressionType::Lz4]);
        // Each merge of young tables rewrites the next level too, so fewer and larger merges cost
        // writers less. In return, a read that misses the record cache checks the filters of more
        // tables.
        family.set_level_zero_file_num_compaction_trigger(YOUNG_TABLES as i32);
        let young_bytes = YOUNG_TABLES * self.write_buffer_bytes;
        family.set_max_bytes_for_level_base(young_bytes.max(256 << 20) as u64);
        family.set_max_compaction_bytes(COMPACTION_BYTES_TARGET);
        family.set_write_buffer_size(self.write_buffer_bytes);
        family.set_max_write_buffer_number(4);
        family.set_arena_block_size(ARENA_BLOCK_BYTES);

        if filters_write_buffers {
            family.set_memtable_prefix_bloom_ratio(0.02);
            family.set_memtable_whole_key_filtering(true);
        }
        family
    }
}

/// Returns whether a family should have a filter for data that is in no table yet. Its size does not
/// follow the data, so the small families of a node have none.
fn gains_by_filter(name: &str) -> bool {
    let is_of_node = Family::CLUSTER.iter().any(|family| family.as_str() == name);
    !is_of_node || name == Family::OBJECTS.as_str()
}

fn database(options: &RocksOptions, write_buffers: &WriteBufferManager) -> Options {
    // By default RocksDB allocates the space for a whole log or table when it creates the file,
    // which can exceed the reserve of the disk. That option has no setter, and a test checks its
    // effect.
    let without_claims = Options::default().get_options_from_string("allow_fallocate=false");
    let mut database = without_claims.unwrap_or_default();
    database.create_if_missing(true);
    database.create_missing_column_families(true);
    database.set_write_buffer_manager(write_buffers);
    if let Some(tables) = options.tables_open_max {
        database.set_max_open_files(i32::try_from(tables).unwrap_or(i32::MAX));
    }

    database.set_max_total_wal_size(options.log_bytes_max);
    // The log is passed to the operating system by a flush, not by each write.
    database.set_manual_wal_flush(true);
    // After a crash, the log is read up to the first torn record: a prefix of the writes, without
    // gaps.
    database.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    // If a synced log is missing, opening fails instead of losing data. RocksDB does not notice
    // this for the newest log; the file `SYNCED` does. Logs are not recycled
    // (`recycle_log_file_num`), although that would make syncs cheaper, because RocksDB can then
    // find gaps after a crash.
    database.set_track_and_verify_wals_in_manifest(true);
    // All families are flushed together. Otherwise, the log would reach far back for a family with
    // few writes, and damage there would keep the database from opening, because tables of other
    // families would be newer.
    database.set_atomic_flush(true);

    // Spreads the writing of new tables, so that a flush does not delay the fsync of the log. Not
    // by direct I/O (`use_direct_io_for_flush_and_compaction`), since the page cache answers reads
    // that miss the block cache.
    database.set_bytes_per_sync(1 << 20);
    let rate = options.background_bytes_per_sec_max;
    let rate = i64::try_from(rate.max(BACKGROUND_BYTES_MIN)).unwrap_or(i64::MAX);
    // Not auto-tuned: that reduces the rate to a twentieth while there are few writes, and delays
    // the next burst.
    database.set_ratelimiter(rate, REFILL_MICROS, FAIRNESS);
    let cores = std::thread::available_parallelism().map_or(2, |cores| cores.get());
    database.set_max_background_jobs(cores.clamp(2, 8) as i32);
    // Files are deleted in the background, not by the reader that used them last.
    database.set_avoid_unnecessary_blocking_io(true);

    // RocksDB's own log: four files of at most 16 MiB.
    database.set_keep_log_file_num(4);
    database.set_max_log_file_size(16 << 20);
    // Counters only, since timers and histograms would slow down each read.
    database.enable_statistics();
    database.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
    database.set_stats_dump_period_sec(0);
    database
}

/// Refilled a hundred times a second, so that waits are short. One turn in ten goes to low-priority
/// requests, as by default.
const REFILL_MICROS: i64 = 10_000;
const FAIRNESS: i32 = 10;
