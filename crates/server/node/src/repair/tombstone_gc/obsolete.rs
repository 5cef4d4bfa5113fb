//! Decides from when on a record is *obsolete*: all values that it has, replaces or hides have
//! expired, on whichever node they are. Such a record can be collected while a member is down.
//!
//! A *cut* is the mark by which a last-writer-wins write removes all earlier values, seen or not. A
//! *touch* gives a value a new TTL. `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: readers get the same values with an obsolete record and without it, whatever an absent
//! member brings back. `docs/internals/deletes.md` has the argument.

use dynamokv_api::KeyspaceSettings;
use dynamokv_storage::planted;
use dynamokv_storage::{State, lives_until};

/// Returns whether the record also beats earlier values that its writers have not seen. Either sign
/// is enough: a cut stays after last-writer-wins is switched off, and that setting also applies to
/// records that were written before it.
pub(super) fn hides_unseen(state: &State, keyspace: &KeyspaceSettings) -> bool {
    let hides = keyspace.last_writer || state.context().cut().is_some();
    hides && !planted::is("unseen-values-ignored")
}

/// Returns by when all these values have expired, in milliseconds since the Unix epoch, apart from
/// retries of their writes. Returns `None` if one of them may never expire.
pub(super) fn expired_by_ms(state: &State, keyspace: &KeyspaceSettings) -> Option<u64> {
    let context = state.context();
    let times = state.values().map(|(_, value)| value.time);
    let written_ms = times.chain(context.latest()).max()?.millis();

    // While the keyspace is still being created, it may have values that `ttl-max` never bounded.
    let ttl_max_s = keyspace.ttl_max_s.filter(|_| !keyspace.pending);
    let after_ttl_max = |ms: u64| ms.checked_add(ttl_max_s?.get().checked_mul(1_000)?);

    // The context knows the latest expiry of all writes that it has seen, also of replaced ones,
    // unless one of them has none or did not record it.
    match context.expires_by_ms() {
        Some(mark_ms) if !hides_unseen(state, keyspace) => Some(mark_ms),
        // The context knows nothing of unseen values, so only `ttl-max` bounds their expiry.
        Some(mark_ms) => Some(mark_ms.max(after_ttl_max(written_ms)?)),
        // A touch keeps the time of its value, so only its expiry shows how late it may have been.
        None if context.cut().is_none() => after_ttl_max(written_ms.max(lives_until(state))),
        // With a cut, the tombstone of an expired value keeps that time too, and has no expiry that
        // would show a touch.
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_storage::Value;
    use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime, Mark};

    use super::*;

    /// Judges a tombstone that was written at 100 s.
    fn expired_by_s(settings: &str, has_cut: bool, mark_s: Option<u64>) -> Option<u64> {
        let time = HybridTime::new(100_000, 0);
        let mut mark = Mark::default();
        mark.cut = has_cut.then_some(time);
        mark.expires_ms = mark_s.map(|at_s| at_s * 1_000);

        let dot = Dot::new(ActorId::new(1, Epoch(1)), 1);
        let state = State::marked_delta(dot, Value::tombstone(time), &CausalContext::new(), &mark);
        expired_by_ms(&state, &settings.parse().unwrap()).map(|at_ms| at_ms / 1_000)
    }

    #[test]
    fn siblings_need_the_mark_or_a_longest_ttl() {
        assert_eq!(expired_by_s("ttl-s=30", false, Some(110)), Some(110));
        assert_eq!(expired_by_s("ttl-s=30", false, None), None);
        assert_eq!(expired_by_s("ttl-max-s=30", false, Some(110)), Some(110));
        assert_eq!(expired_by_s("ttl-max-s=30", false, None), Some(130));
    }

    #[test]
    fn a_last_writer_needs_both_also_if_the_setting_has_changed() {
        assert_eq!(expired_by_s("last-writer", true, Some(110)), None);
        assert_eq!(expired_by_s("last-writer", false, Some(110)), None);
        assert_eq!(expired_by_s("ttl-s=30", true, Some(110)), None);
        assert_eq!(expired_by_s("ttl-max-s=30", true, None), None);
        assert_eq!(expired_by_s("ttl-max-s=30", true, Some(110)), Some(130));
        assert_eq!(expired_by_s("ttl-max-s=30", true, Some(900)), Some(900));
    }
}
