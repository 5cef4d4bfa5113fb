//! A health check: reports a problem while the disk has little free space, before writes stop.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_storage::Engine;

use super::{HealthChecks, own};
use crate::local::blocking::Duty;
use crate::local::problems::Kind;
use crate::local::ticks;

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The share by which the data must be able to grow. A share of the disk would be no measure, since
/// other files may fill most of it.
const GROWTH_PERCENT: u64 = 15;
const FREE_SPACE_BYTES_MIN: u64 = 512 << 20;

/// Checks for as long as the node runs.
pub(crate) async fn watch(health: &HealthChecks) {
    let engine = Arc::clone(health.store.engine());
    while engine.disk_space().is_some() {
        let engine = Arc::clone(&engine);
        let shortage = Box::pin(async move { shortage(engine.as_ref()) });
        let shortage = health.blocking.run_loop(Duty::Background, shortage);
        // Reports the shortage as a problem of this node, or ends that problem.
        health.problems.replace(Kind::DiskLow, own(shortage.await));
        ticks::sleep(LOOK_EVERY).await;
    }
}

/// Describes the shortage of free space; `None` if there is none.
fn shortage(engine: &dyn Engine) -> Option<String> {
    let free_space_bytes = engine.disk_space()?.capacity();
    let statistics = engine.statistics().ok().flatten();
    let data_bytes = statistics.map_or(0, |statistics| statistics.table_bytes);
    is_low(free_space_bytes, data_bytes)
        .then(|| format!("writes stop after {} MiB", free_space_bytes >> 20))
}

/// Returns whether the free space is low. A disk without any is reported as another kind of
/// problem.
fn is_low(free_space_bytes: u64, data_bytes: u64) -> bool {
    let wanted_bytes = FREE_SPACE_BYTES_MIN.max(data_bytes / 100 * GROWTH_PERCENT);
    (1..wanted_bytes).contains(&free_space_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_must_let_the_data_grow() {
        for (free_space_mib, data_mib, expected) in [
            (0, 100, false),
            (11, 0, true),
            (512, 0, false),
            (14_000, 100_000, true),
            (16_000, 100_000, false),
        ] {
            let low = is_low(free_space_mib << 20, data_mib << 20);
            assert_eq!(low, expected, "{free_space_mib} {data_mib}");
        }
    }
}
