//! Every metric of a node, with name, type and description. No other metric is exported.

use dynamokv_serve::metrics::Metric;
use prometheus_client::metrics::MetricType;

macro_rules! metrics {
    ($($id:ident: $kind:ident $name:literal $help:literal)*) => {
        $(pub(crate) const $id: Metric = Metric {
            name: concat!("dynamokv_", $name),
            kind: MetricType::$kind,
            help: $help,
        };)*
    };
}

metrics! {
    BUILD: Gauge "build" "Always 1; the labels name the node, its cluster and its release"
    UPTIME: Gauge "uptime_seconds" "Seconds since the start of the node"
    PAUSES: Counter "pauses" "Times that the process has stood still or got no CPU time, and has then refused older writes"
    PAUSED: Counter "paused_seconds" "Seconds of those pauses, each measured between two heartbeats that are 0.25 s apart"
    BACKGROUND_HELD: Counter "background_held_seconds" "Seconds for which transfers, repair and backups have waited so that requests stay fast"
    READY: Gauge "ready" "1 if the node is a member of the ring and serves reads and writes"
    PROBLEMS: Gauge "problems" "Current problems by kind; docs/reference/problems.md explains each kind"
    PROBLEMS_OLDEST: Gauge "problems_oldest_seconds" "Age in seconds of the oldest problem of the kind; 0 if none"
    MEMORY_RESIDENT: Gauge "memory_resident_bytes" "Resident memory of the process, without mapped files"
    MEMORY_USED: Gauge "memory_used_bytes" "Memory that counts against the limit; 0 without a limit"
    MEMORY_LIMIT: Gauge "memory_limit_bytes" "The memory limit that is closest to being reached; 0 if there is none"
    BUDGET: Gauge "memory_budget_bytes" "Memory for requests being read and replies not yet sent; 0 without a memory limit"
    BUDGET_USED: Gauge "memory_budget_used_bytes" "Part of the memory budget that is in use or reserved"
    BUDGET_REFUSED: Counter "memory_budget_refused" "Requests that were refused because the memory budget had no room"
    BUDGET_CLOSED: Counter "memory_budget_closed" "Stalled connections that were closed because others waited for their memory"
    CERTIFICATE_EXPIRES: Gauge "certificate_expires_seconds" "Seconds until the earliest expiry in this node's certificate chain; absent without TLS"
    BACKUP_AGE: Gauge "backup_age_seconds" "Seconds since the last complete backup of all keyspaces began; absent until the first backup"

    REQUESTS: Counter "requests" "Client requests received by this node, by operation and outcome"
    REQUEST_SECONDS: Histogram "request_duration_seconds" "Duration of client requests in seconds, by operation"
    KEYSPACE_REQUESTS: Counter "keyspace_requests" "Client requests by keyspace and operation; `*` is all keyspaces beyond the first 100"
    KEYSPACE_ERRORS: Counter "keyspace_errors" "Failed client requests by keyspace, not counting compare-and-set conflicts"
    KEYSPACE_SECONDS: Histogram "keyspace_request_duration_seconds" "Duration of client requests in seconds, by keyspace"
    HOTTEST: Gauge "hottest_key_requests_per_second" "Recent requests of the hottest key, with its keyspace; `dynamokv top` names it"
    LARGEST: Gauge "largest_key_bytes" "Size of the largest key written since the start or found by `dynamokv top`, with its keyspace"
    QUORUM_FAILURES: Counter "quorum_failures" "Requests that failed to reach a quorum, by operation and reason"
    QUORUM_MISSING: Counter "quorum_missing_replies" "Replies that were missing or did not count when a request failed to reach a quorum, by reason"
    READ_SIBLINGS: Histogram "read_siblings" "Siblings per key read"
    OPERATIONS: Gauge "operations" "Reads and writes coordinated by this node, including answered ones that continue in the \
     background"

    WATCHES: Gauge "watches" "Watch capacity in use; a waiting watch takes one unit for each 4 KiB of its request"
    WATCHES_MAX: Gauge "watches_max" "Total watch capacity; one keyspace can use half of it"
    WATCHES_ENDED: Counter "watches_ended" "Answered watches, by outcome; the request metrics do not include them"
    WATCH_READS: Counter "watch_reads" "Reads made for watches; watches of the same key share a read"

    IN_FLIGHT: Gauge "requests_in_flight" "Requests in progress, from clients and from other nodes"
    IN_FLIGHT_MAX: Gauge "requests_in_flight_max" "Maximum number of requests in progress, from clients and from other nodes"
    REFUSED: Counter "requests_refused" "Requests refused with RESOURCE_EXHAUSTED because too many were in progress"
    CONNECTIONS: Gauge "connections" "Open connections to the gRPC port"
    CONNECTIONS_MAX: Gauge "connections_max" "Maximum number of open connections"
    CONNECTIONS_REFUSED: Counter "connections_refused" "Connections closed at once because too many were open"
    REDIS_CONNECTIONS: Gauge "redis_connections" "Open connections of Redis clients"
    REDIS_CONNECTIONS_REFUSED: Counter "redis_connections_refused" "Connections of Redis clients that were refused at `connections-max`"

    NODES_KNOWN: Gauge "nodes_known" "Nodes known to this one, including itself"
    NODES_LIVE: Gauge "nodes_live" "Nodes that this node considers live, including itself"
    PHI: Gauge "phi" "Suspicion that a node is down, by node; above `phi-threshold` it counts as down"
    SICKNESS: Gauge "gossip_sickness" "Local health multiplier of the failure detector; 0 is healthy"
    GOSSIP_ROUNDS: Counter "gossip_rounds" "Gossip rounds started"
    GOSSIP_MESSAGES: Counter "gossip_messages" "Gossip messages, by direction"
    GOSSIP_BYTES: Counter "gossip_bytes" "Bytes of gossip messages, by direction"
    GOSSIP_FAILED: Counter "gossip_exchanges_failed" "Gossip exchanges that failed, timed out or were refused"
    NODES_DOWN: Counter "nodes_down_events" "Times that a node was declared down"
    NODES_UP: Counter "nodes_up_events" "Times that a node was declared live"

    CLOCK_AGREES: Gauge "clock_agrees" "1 if the clock of this node's machine agrees with those of most members"
    CLOCK_CORRECTION: Gauge "clock_correction_seconds" "Seconds that this node adds to the clock of its machine"
    CLOCK_UNCERTAINTY: Gauge "clock_uncertainty_seconds" "Uncertainty in seconds of this node's estimate of the cluster's time"
    CLOCK_CONFIRMED: Gauge "clock_confirmed" "1 if this node trusts the time enough to delete expired data; 0 after a clock jump, or while most clocks disagree"
    CLOCK_AHEAD: Gauge "clock_ahead_seconds" "Seconds by which this node's clock is ahead of the others'; negative if it is behind"

    PARTITIONS_OWNED: Gauge "partitions_owned" "Partitions of the current ring for which this node is a replica"
    PARTITIONS: Gauge "partitions" "Partitions of the ring"
    PARTITIONS_FORGOTTEN: Gauge "partitions_forgotten" "Partitions that this node must refill from other replicas before it counts in their reads"
    CHANGE: Gauge "membership_change_number" "Number of the last finished membership change"
    CHANGE_OPEN: Gauge "membership_change_open" "1 while a membership change is open"
    TRANSFER_PARTITIONS: Gauge "transfer_partitions" "Partitions that this node gains in the open or last membership change"
    TRANSFER_COMPLETE: Gauge "transfer_partitions_complete" "Gained partitions whose data is complete"

    HINTS: Gauge "hints" "Hints for single objects, by target"
    HINT_RANGES: Gauge "hint_ranges" "Hints for whole ranges of keys, by target"
    HINTS_OLDEST: Gauge "hints_oldest_seconds" "Age in seconds of the oldest hint, by target"
    HINTS_DELIVERED: Counter "hints_delivered" "Objects delivered as hints, by target"

    EXPIRED: Counter "expired_keys" "Eventually consistent keys whose expired values this node has deleted"
    TOMBSTONES: Gauge "tombstones" "Deleted eventually consistent keys, items, members and fields whose records this node still has; counted anew after a start"
    TOMBSTONES_WAIT: Gauge "tombstones_wait_for" "1 for each node that must confirm tombstones before they can be deleted"

    EXCHANGE_LAG: Gauge "exchange_lag_seconds" "Longest time in seconds since anti-entropy compared a pair of replicas, among the pairs that this node leads"
    EXCHANGE_NEVER: Gauge "exchange_pairs_not_compared" "Pairs of replicas led by this node that it has not compared since its start"
    EXCHANGE_PAIRS_DIFFER: Gauge "exchange_pairs_differ" "Pairs of replicas led by this node that are known to differ"
    EXCHANGE_DIFFERS: Gauge "exchange_oldest_difference_seconds" "Age in seconds of the oldest known difference between replicas; 0 if none"
    EXCHANGE_OBJECTS: Counter "exchange_objects" "Objects transferred to repair replicas, by direction"
    EXCHANGE_BYTES: Counter "exchange_bytes" "Bytes transferred to repair replicas, by direction"
    KEYS: Gauge "keys" "Keys in the Merkle trees of this node, including tombstones"
    TREES_COUNTED: Gauge "hash_tree_counted_ratio" "Fraction of the Merkle trees that is built, from 0 to 1"

    DISK_FREE: Gauge "disk_free_bytes" "Free space on the disk of the data directory; absent with the engine `memory`"
    DISK_SPACE: Gauge "disk_room_bytes" "The part of the free space that writes can use before the disk counts as full; absent with the engine `memory`"
    DISK_FULL: Gauge "disk_full" "1 while writes are refused because the disk is full"
    WRITES_REFUSED: Gauge "storage_poisoned" "1 after a failed fsync: writes are refused until the node is restarted"
    DAMAGED: Counter "damaged_records" "Damaged records found"
    LOST: Gauge "lost_entries" "Entries whose values the engine has lost, until they are written or deleted"
    SIBLINGS_MAX: Gauge "siblings_max" "Most siblings that a write has left under one key since the start"
    SIBLINGS_REFUSED: Counter "siblings_refused" "Writes refused because the key has too many or too large siblings"
    CONTEXT_MAX: Gauge "context_entries_max" "Most entries that a write has left in the context of one key since the start"
    CACHE: Counter "storage_cache_reads" "Blocks read, from the cache or from disk"
    STALLED: Counter "storage_stalled_seconds" "Seconds for which writers were delayed by pending flushes or compactions"
    LOG_BYTES: Counter "storage_log_bytes" "Bytes appended to the log"
    LOG_SYNCS: Counter "storage_log_syncs" "Fsyncs of the log"
    FLUSH_BYTES: Counter "storage_flush_bytes" "Bytes written by flushes"
    COMPACTION_BYTES: Counter "storage_compaction_bytes" "Bytes read and written by compactions, by direction"
    COMPACTION_PENDING: Gauge "storage_compaction_pending_bytes" "Bytes that pending compactions have to rewrite"
    BACKGROUND_ERRORS: Counter "storage_background_errors" "Failed flushes and compactions"
    MEMORY: Gauge "storage_memory_bytes" "Memory of the engine: the index of keys, or blocks, filters and indices; and write buffers"
    MEMORY_MAX: Gauge "storage_memory_max_bytes" "Memory limit of the storage engine, or of the node if the engine has no limit of its own"
    TABLE_BYTES: Gauge "storage_table_bytes" "Bytes of live tables on disk"
}
