//! Reports the entries that the engine has lost, and a compaction that does not advance.

use std::sync::atomic::Ordering::Relaxed;

use dynamokv_coordinator::View;
use dynamokv_storage::{Family, Loss};

use super::{HealthChecks, own};
use crate::lost;
use crate::problems::Kind;
use crate::recovery::lost_records;

/// The subject of [`Kind::Disk`] for lost entries that are not [`Kind::Lost`].
const ENTRIES: &str = "lost entries";
/// Keys that a problem names.
const NAMED_MAX: usize = 3;

/// Checks the engine. O(losses).
pub(super) fn check<T>(health: &HealthChecks<T>, view: &View) {
    let (engine, problems) = (health.store.engine(), &health.problems);
    let has_only_copies = lost::has_only_copies(view);
    health.registers.acceptor.keep_damaged(has_only_copies);
    let named = engine.losses().into_iter();
    let named = named.filter(|loss| loss.entry.is_some());
    let (keys, others): (Vec<_>, Vec<_>) = named.partition(|loss| {
        has_only_copies && matches!(&loss.entry, Some((family, _)) if *family == Family::OBJECTS)
    });
    health.has_lost_keys.fetch_or(!keys.is_empty(), Relaxed);
    problems.replace(Kind::Lost, own(summary(&keys)));
    match summary(&others) {
        Some(summary) => problems.set(Kind::Disk, ENTRIES, summary),
        None => problems.clear(Kind::Disk, ENTRIES),
    }
    problems.replace(Kind::Compaction, own(engine.compaction_failure()));
}

/// Returns the number of losses and the first keys; `None` if there are none.
fn summary(losses: &[Loss]) -> Option<String> {
    let first = losses.iter().take(NAMED_MAX);
    let first: Vec<String> = first.filter_map(lost_records::name).collect();
    let more = if losses.len() > NAMED_MAX {
        ", ..."
    } else {
        ""
    };
    (!losses.is_empty()).then(|| format!("{} in all: {}{more}", losses.len(), first.join(", ")))
}
