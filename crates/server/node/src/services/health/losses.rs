//! A health check: reports the entries that the storage engine has lost to damage, and a compaction
//! that does not advance.

use std::sync::atomic::Ordering::Relaxed;

use dynamokv_coordinator::View;
use dynamokv_security::{Access, Role};
use dynamokv_storage::{Family, Loss, ObjectKey, ObjectStore};

use super::{HealthChecks, own};
use crate::base::lost;
use crate::local::problems::{Kind, Problem};

/// The subject of [`Kind::Disk`] for lost entries that are not [`Kind::Lost`].
const ENTRIES: &str = "lost entries";
/// Keys that a problem names.
const NAMED_MAX: usize = 3;

/// Checks the engine. O(losses).
pub(super) fn check(health: &HealthChecks, view: &View) {
    let engine = health.store.engine();
    let problems = &health.problems;
    let has_only_copies = lost::has_only_copies(view);
    // A damaged linearizable key is usually deleted, and fetched from the other replicas. Without
    // any, it is kept, so that reads report the damage.
    health.registers.acceptor.keep_damaged(has_only_copies);
    let named = engine.losses().into_iter();
    let named = named.filter(|loss| loss.entry.is_some());
    // A lost record is a lost key only if no other node has a copy to repair it from.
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

/// Returns the number of losses; `None` if there are none.
fn summary(losses: &[Loss]) -> Option<String> {
    (!losses.is_empty()).then(|| format!("{} in all", losses.len()))
}

/// Adds to the problem [`Kind::Lost`] the first lost keys that the caller may read. O(losses).
pub(crate) fn name_keys(problems: &mut [Problem], store: &ObjectStore, caller: &Access) {
    let Some(problem) = problems.iter_mut().find(|of| of.kind == Kind::Lost) else {
        return;
    };

    let may_read = |key: &&ObjectKey| {
        let identity = caller.identity();
        identity.is_none_or(|of| of.has_for_key(Role::Read, key.keyspace().as_str(), key.key()))
    };
    let lost = store.lost_records();
    let readable = lost.iter().map(|record| &record.key).filter(may_read);
    let names: Vec<String> = readable.take(NAMED_MAX).map(ToString::to_string).collect();

    if !names.is_empty() {
        let more = if lost.len() > names.len() {
            ", ..."
        } else {
            ""
        };
        problem.reason += &format!(": {}{more}", names.join(", "));
    }
}
