//! **A crash leaves what was synced.** After a crash an engine has a prefix of its batches, and
//! that prefix holds all batches that were synced, or flushed if only the process has ended.
//! Checked at each start of a node on the log engine.

use dynamokv::storage::engine::EVERYTHING;
use dynamokv::storage::{Engine, Family, FaultEngine, Result, Snapshot};

use super::Violation;

const NAME: &str = "crashes_leave_what_was_synced";

/// Compares `found` with each allowed prefix of `before`, the account of the batches up to the
/// crash. At least `kept_min` unsynced batches must have survived.
///
/// # Errors
/// `found` is none of them.
pub fn check(before: &FaultEngine, kept_min: usize, found: &FaultEngine) -> Result<(), Violation> {
    let mut kept = kept_min..=before.unsynced();
    if kept.any(|kept| is_same(&before.image(kept), found)) {
        return Ok(());
    }
    let least = before.image(kept_min);
    let found = found.snapshot();
    let least = least.snapshot();
    let differences = Family::CLUSTER.into_iter().flat_map(|family| {
        let keys = [&*least, &*found].map(|view| keys(view, &family));
        let mut keys: Vec<_> = keys.into_iter().flatten().collect();
        keys.sort();
        keys.dedup();
        keys.retain(|key| least.get(&family, key).ok() != found.get(&family, key).ok());
        keys.into_iter()
            .map(move |key| format!("{family}/{}", key.escape_ascii()))
    });
    let differences: Vec<String> = differences.take(DIFFERENCES).collect();
    let story = format!(
        "the content after a crash is no prefix of the batches with all {} that had to survive of the \
         {} unsynced ones; it differs from the shortest one in {}",
        kept_min,
        before.unsynced(),
        differences.join(", ")
    );
    Err(Violation::of_cluster(NAME, story))
}

/// The number of keys that are listed.
const DIFFERENCES: usize = 5;

fn is_same(one: &FaultEngine, other: &FaultEngine) -> bool {
    let one = one.snapshot();
    let other = other.snapshot();
    Family::CLUSTER.iter().all(|family| {
        let views = [&*one, &*other].map(|view| view.range(family, EVERYTHING));
        let [Ok(one), Ok(other)] = views else {
            return false;
        };
        one.map(Result::ok).eq(other.map(Result::ok))
    })
}

fn keys(view: &dyn Snapshot, family: &Family) -> Vec<Vec<u8>> {
    let entries = view.range(family, EVERYTHING).into_iter().flatten();
    entries.flatten().map(|(key, _)| key.to_vec()).collect()
}

#[cfg(test)]
mod tests {
    use dynamokv::storage::Batch;

    use super::*;

    fn holding(keys: &[&'static str]) -> FaultEngine {
        let disk = FaultEngine::new(Family::CLUSTER);
        keys.iter().for_each(|key| put(&disk, key));
        disk
    }

    fn put(disk: &FaultEngine, key: &'static str) {
        let mut batch = Batch::new();
        batch.put(&Family::META, key, "v");
        disk.write(batch).unwrap();
    }

    #[test]
    fn any_prefix_that_has_the_synced_batches_is_right_and_nothing_else() {
        let before = holding(&["a"]);
        before.sync().unwrap();
        put(&before, "b");
        put(&before, "c");
        let holds =
            |kept_min, keys: &[&'static str]| check(&before, kept_min, &holding(keys)).is_ok();
        assert!(holds(0, &["a"]) && holds(0, &["a", "b"]) && holds(2, &["a", "b", "c"]));
        assert!(!holds(1, &["a"]), "it was flushed");
        assert!(!holds(0, &[]) && !holds(0, &["a", "c"]) && !holds(0, &["a", "b", "c", "d"]));
        let lost = check(&before, 0, &holding(&[])).unwrap_err().to_string();
        assert!(lost.ends_with("in meta/a"), "{lost}");
    }
}
