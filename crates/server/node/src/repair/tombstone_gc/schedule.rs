//! Decides which step of the collection a tombstone needs next, and when. It does no I/O.
//!
//! A tombstone is due for removal at the earlier of two times:
//!
//! - The grace time has passed since all members confirmed it under the present ring.
//! - The key has only ever had values that expire, all have expired, and their writes can no longer
//!   be retried. The tombstone is *harmless* to lose then, and needs no earlier confirmation.
//!
//! Both need all members. Without some, a tombstone is due when it is [obsolete](super::obsolete):
//! all values that it replaces have expired. A member *confirms* a tombstone by stating that it
//! holds nothing older. `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: at each of these times, no disk that may still be restored has a deleted value that a
//! reader would get.

use std::time::Duration;

use dynamokv_storage::planted;
use dynamokv_storage::{ObjectKey, State, TombstoneConfirmation, crdt, lives_until};

use super::obsolete::{expired_by_ms, hides_unseen};
use crate::NodeConfig;
use crate::base::keyspaces::Keyspaces;
use crate::local::clock;

/// Longest time between two searches of the index.
const HORIZON_MAX: Duration = Duration::from_secs(3_600);

/// What a tombstone needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// All members must confirm it, which starts the grace time.
    Confirmation,
    /// It must wait for this long.
    Time(Duration),
    /// It can be deleted, if the live members agree.
    Removal,
    /// It must wait for absent members, or for the end of a membership change.
    Members,
}

/// The rules at one moment, and under one ring.
pub(super) struct Schedule<'a> {
    pub(super) config: &'a NodeConfig,
    pub(super) keyspaces: &'a Keyspaces,
    /// Number of the membership change that made the ring.
    pub(super) change: u64,
    pub(super) now_ms: u64,
}

impl Schedule<'_> {
    /// The time between two searches of the index. What is due later need not be on the due queue.
    pub(super) fn horizon(&self) -> Duration {
        HORIZON_MAX.min(self.config.tombstone_grace() / 4)
    }

    /// Returns the next step of a tombstone. `proof` is its saved confirmation. `expires_by_ms` is
    /// the latest expiry of the key's values, if all values that the key ever had expire.
    pub(super) fn needs(
        &self,
        key: &ObjectKey,
        proof: Option<TombstoneConfirmation>,
        expires_by_ms: Option<u64>,
    ) -> Needs {
        let harmless_in = expires_by_ms.map_or(Duration::MAX, |at_ms| self.harmless_in(at_ms));
        let left = match self.grace_left(key, proof) {
            Some(left) => left.min(harmless_in),
            // A confirmation would be wasted: its grace time would end no sooner.
            None if harmless_in <= self.grace(key) => harmless_in,
            None => return Needs::Confirmation,
        };

        if left.is_zero() {
            Needs::Removal
        } else {
            Needs::Time(left)
        }
    }

    /// As [`needs`](Self::needs), while a member is absent or a membership change is open.
    /// `has_majorities` is whether most members and most owners of the key are live.
    pub(super) fn needs_among_live(
        &self,
        key: &ObjectKey,
        proof: Option<TombstoneConfirmation>,
        state: &State,
        has_majorities: bool,
    ) -> Needs {
        // Under last-writer-wins, a tombstone also hides values that it has not seen. Without these
        // majorities, the absent members can keep such a value alive by giving it a new TTL.
        let may_be_renewed =
            !has_majorities && hides_unseen(state, &self.keyspaces.get(key.keyspace()));
        let obsolete_in = self.obsolete_in(key, state).filter(|_| !may_be_renewed);
        let among_all = self.needs(key, proof, state.context().expires_by_ms());

        match (obsolete_in, among_all) {
            (Some(Duration::ZERO), _) => Needs::Removal,
            (Some(left), Needs::Time(usual)) => Needs::Time(left.min(usual)),
            (Some(left), _) | (None, Needs::Time(left)) => Needs::Time(left),
            (None, _) => Needs::Members,
        }
    }

    /// Returns whether a record is [obsolete](super::obsolete).
    pub(super) fn is_obsolete(&self, key: &ObjectKey, state: &State) -> bool {
        self.obsolete_in(key, state) == Some(Duration::ZERO)
    }

    /// Returns the time until a record is obsolete, or `None` if it may never be.
    fn obsolete_in(&self, key: &ObjectKey, state: &State) -> Option<Duration> {
        // A Redis string carries an expiry of its own. That proves nothing while the string is
        // there, since the expiry of its whole key may override it.
        if crdt::is_element(key) && lives_until(state) == u64::MAX {
            return None;
        }

        let at_ms = expired_by_ms(state, &self.keyspaces.get(key.keyspace()))?;
        self.keyspaces.is_known().then(|| self.harmless_in(at_ms))
    }

    /// Returns what is left of the grace time, or `None` without a valid confirmation. A
    /// confirmation is void under another ring, and if its time is in the future, which shows that
    /// a clock was set back.
    pub(super) fn grace_left(
        &self,
        key: &ObjectKey,
        proof: Option<TombstoneConfirmation>,
    ) -> Option<Duration> {
        let proof = proof.filter(|proof| proof.change == self.change)?;
        let age = Duration::from_millis(self.now_ms.checked_sub(proof.since_ms)?);
        Some(self.grace(key).saturating_sub(age))
    }

    /// Returns how long a confirmed tombstone is kept: `tombstone-grace-s`, or less if the
    /// keyspace's `ttl-max` makes all deleted values expire sooner.
    pub(super) fn grace(&self, key: &ObjectKey) -> Duration {
        if planted::is("tombstone-collected-early") {
            return Duration::ZERO;
        }

        let keyspace = self.keyspaces.get(key.keyspace());
        let ttl_max_s = keyspace.ttl_max_s.filter(|_| !keyspace.pending);
        let expired = ttl_max_s.map_or(Duration::MAX, |ttl_s| {
            // The clock may be off three times: at the write, at the confirmation, and now.
            Duration::from_secs(ttl_s.get()) + 3 * clock::skew_max(self.config)
        });
        expired.min(self.config.tombstone_grace())
    }

    /// Returns the time until no old disk can bring back a value that a reader would get, and no
    /// write of one can be retried any more.
    fn harmless_in(&self, expires_by_ms: u64) -> Duration {
        if planted::is("expired-tombstone-kept") {
            return Duration::MAX;
        }
        if planted::is("expiry-not-awaited") {
            return Duration::ZERO;
        }

        let retry_time = self.config.idempotency_window() + self.config.operations_ended_after();
        let harmless = Duration::from_millis(expires_by_ms) + retry_time;
        harmless.saturating_sub(Duration::from_millis(self.now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u64 = 86_400;
    const NOW_S: u64 = 100 * DAY_S;

    fn needs(proof: Option<(u64, u64)>, expires_by_s: Option<u64>) -> Needs {
        let schedule = Schedule {
            config: &NodeConfig::default(),
            keyspaces: &Keyspaces::default(),
            change: 7,
            now_ms: NOW_S * 1_000,
        };
        let proof = proof.map(|(change, since_s)| TombstoneConfirmation {
            change,
            since_ms: since_s * 1_000,
        });
        let key = ObjectKey::new("a", "k").unwrap();
        schedule.needs(&key, proof, expires_by_s.map(|at_s| at_s * 1_000))
    }

    fn time(seconds: u64) -> Needs {
        Needs::Time(Duration::from_secs(seconds))
    }

    #[test]
    fn a_confirmation_counts_for_its_ring_after_the_grace_time() {
        let long_ago = NOW_S - 10 * DAY_S;
        assert_eq!(needs(None, None), Needs::Confirmation);
        assert_eq!(needs(Some((7, long_ago)), None), Needs::Removal);
        assert_eq!(needs(Some((7, long_ago + 1)), None), time(1));
        assert_eq!(needs(Some((6, long_ago)), None), Needs::Confirmation);
        assert_eq!(needs(Some((7, NOW_S + 1)), None), Needs::Confirmation);
    }

    #[test]
    fn the_expiry_of_all_values_shortens_the_wait_and_never_lengthens_it() {
        assert_eq!(needs(None, Some(NOW_S - 180)), Needs::Removal);
        assert_eq!(needs(None, Some(NOW_S - 60)), time(120));
        assert_eq!(needs(None, Some(NOW_S + DAY_S)), time(DAY_S + 180));
        let next_year = Some(NOW_S + 365 * DAY_S);
        let long_ago = NOW_S - 10 * DAY_S;
        assert_eq!(needs(None, next_year), Needs::Confirmation);
        assert_eq!(needs(Some((7, long_ago)), next_year), Needs::Removal);
    }
}
