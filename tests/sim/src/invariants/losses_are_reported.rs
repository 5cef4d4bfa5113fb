//! **No loss in silence.** An engine whose files were cut short or deleted has all that it had
//! synced, or reports a loss. If it names the lost entries, no other one has changed. Checked at
//! the first start after such a fault.

use dynamokv::storage::{Batch, Engine, FaultEngine, Loss};

use super::{Violation, crashes_leave_what_was_synced};

const NAME: &str = "losses_are_reported";

/// Compares `found`, the readable content, with `before`, the account of the batches up to
/// `damage`. `reported` has the losses of an engine that reports lost writes.
///
/// # Errors
/// More was lost than the engine reports.
pub(crate) fn check(
    before: &FaultEngine,
    damage: &str,
    reported: Option<&[Loss]>,
    found: &FaultEngine,
) -> Result<(), Violation> {
    let is_unnamed = |loss: &Loss| loss.entry.is_none();
    if reported.is_some_and(|losses| losses.is_empty() || losses.iter().any(is_unnamed)) {
        return Ok(());
    }
    let named = reported.unwrap_or_default();
    let mut deletes = Batch::new();
    for (family, key) in named.iter().filter_map(|loss| loss.entry.as_ref()) {
        deletes.delete(family, key.clone());
    }
    let explains = |kept| {
        let rest = before.image(kept);
        let deleted = rest.write(deletes.clone()).and_then(|()| rest.sync());
        deleted.is_ok() && crashes_leave_what_was_synced::check(&rest, 0, found).is_ok()
    };
    if (0..=before.unsynced()).any(explains) {
        return Ok(());
    }
    let story = format!(
        "{damage}, and more was lost than the {} entries that the engine names",
        named.len()
    );
    Err(Violation::of_cluster(NAME, story))
}

#[cfg(test)]
mod tests {
    use dynamokv::storage::Family;

    use super::*;

    fn holding(entries: &[(&'static str, &'static str)]) -> FaultEngine {
        let disk = FaultEngine::new(Family::CLUSTER);
        let mut batch = Batch::new();
        for (key, value) in entries {
            batch.put(&Family::OBJECTS, *key, *value);
        }
        disk.write(batch).unwrap();
        disk.sync().unwrap();
        disk
    }

    #[test]
    fn only_a_loss_without_a_key_excuses_an_older_value() {
        let before = holding(&[("a", "new"), ("b", "new")]);
        let holds = |reported: Option<&[Loss]>, found: &[(&'static str, &'static str)]| {
            check(&before, "a file is missing", reported, &holding(found)).is_ok()
        };
        let loss = |entry| [Loss::new("log", "is missing", entry)];
        let named = loss(Some((Family::OBJECTS, "a".into())));
        let unnamed = loss(None);
        let rest = [("b", "new")];
        let older = [("a", "old"), ("b", "new")];
        assert!(holds(None, &[("a", "new"), ("b", "new")]) && !holds(None, &rest));
        assert!(holds(Some(&named), &rest) && !holds(Some(&named), &[]));
        assert!(holds(Some(&unnamed), &older) && !holds(Some(&named), &older));
    }
}
