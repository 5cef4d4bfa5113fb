//! Reports the progress of anti-entropy to operators: when each partition was last compared with
//! another replica, and for how long the two have differed.
//!
//! An *exchange* is one such comparison, and one of the two replicas *leads* it.

use std::time::Duration;

use dynamokv_antientropy::Prefix;
use dynamokv_handoff::repair::Repair;
use dynamokv_rpc::pb;
use tokio::time::Instant;

use super::admin_format::count;

/// Returns the results of the exchanges that this node leads, for partitions that both nodes still
/// own.
pub(super) fn report(repair: &Repair) -> pb::ExchangesResponse {
    let rows = repair.led_pairs();
    let now = Instant::now();
    // The Merkle trees are built in parts, the *buckets*. `counted` is the number of those built.
    let (counted, buckets) = repair.trees().ready_share();
    let total = repair.exchanged();

    let exchanges = rows.iter().map(|(pair, row)| pb::PartitionExchange {
        partition: pair.partition.0,
        peer: pair.peer.to_string(),
        compared_ms_ago: row
            .compared
            .map(|at| millis(now.saturating_duration_since(at))),
        differs_for_ms: row.age(now).map(millis),
    });

    pb::ExchangesResponse {
        buckets_counted: count(counted),
        buckets: count(buckets),
        keys: repair.trees().keys(Prefix::ROOT),
        tree_bytes: repair.trees().leaves().1 as u64,
        exchanges: exchanges.collect(),
        oldest_difference_ms: rows
            .values()
            .filter_map(|row| row.age(now))
            .max()
            .map(millis),
        objects_pulled: total.objects_pulled,
        bytes_pulled: total.bytes_pulled,
        objects_pushed: total.objects_pushed,
        bytes_pushed: total.bytes_pushed,
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
