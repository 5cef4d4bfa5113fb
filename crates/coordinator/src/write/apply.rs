//! The coordinator's own copy of a write: a new one, or that of an earlier attempt.
//!
//! A write gets a new dot unless the [idempotency cache](crate::idempotency) knows an earlier
//! attempt. Then the delta of that attempt is rebuilt and replicated again, since it may have
//! reached fewer than W nodes.
//!
//! Invariant: attempts of one write pass this node one at a time, so a later one finds the earlier
//! one in the cache.
//!
//! A *dot* is the unique id of a write. Its *delta* is the state that it produces, which each
//! replica merges into its own. A *mark* names the request of a value, so that replicas recognize
//! two attempts of one write.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_storage::{
    Delta, Error as StorageError, ObjectKey, Part, State, Value, WriteOrder, WriteSeq,
};
use dynamokv_vclock::{Attempt, CausalContext, HybridTime};
use tokio::time::Instant;

use super::TimeLimits;
use crate::idempotency::{self, FirstAttempt, WriteId};
use crate::{
    Coordinator, Error, HintSink, LocalRole, Membership, PutRequest, ReplicaTransport, WriteOptions,
};

/// A write that this node has stored.
pub(super) struct Applied {
    /// What the other replicas get.
    pub(super) delta: Delta,
    /// The context for the client: that of its request, and the dot of the write.
    pub(super) seen: CausalContext,
    /// The write to the store, which is not synced yet.
    pub(super) seq: WriteSeq,
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    /// Applies the write here, unless its idempotency key shows that this was done before.
    pub(super) fn apply_idempotently(
        &self,
        request: &PutRequest,
        write_options: WriteOptions,
        role: LocalRole,
        time: &TimeLimits,
    ) -> Result<Applied, Error> {
        let mut order = WriteOrder::default();
        order.last_writer = write_options.last_writer;
        order.place_of = write_options.time;
        let Some(id) = idempotency::id_of(request) else {
            return self.apply(request, write_options, &order, role, time);
        };

        let content = idempotency::content_of(request);
        let window_s = self.shared.idempotency_window.as_secs();
        // The content of the mark. Its time is a placeholder, since the store uses that of the
        // value.
        let mut attempt = Attempt::new(id.of_attempts(content), HybridTime(0), window_s);
        attempt.is_retry = write_options.repeated;

        // Replicate the first attempt again if this node knows it.
        let recent = &self.shared.replica.objects().idempotency;
        let _lock = recent.lock(id);
        if let Some(first) = recent.find(id, Instant::now()) {
            if let Some(again) = self.apply_again(request, id, &first, order, attempt, role)? {
                return Ok(again);
            }
            attempt.is_retry = true;
        }

        // Otherwise issue a dot, with a mark by which replicas recognize other attempts.
        order.attempt = Some(attempt);
        let mut applied = self.apply(request, write_options, &order, role, time)?;
        // The delta carries the id, so that the other replicas put the write into their caches too.
        applied.delta = applied.delta.of_write(id.0);
        recent.remember_own(id, &applied.delta, request, content, Instant::now());

        // If a later write has already replaced an earlier attempt, the delta lacks the context of
        // the request. The client gets that context back anyway, or its next write would leave
        // siblings. The replicas get the whole record instead of the delta: one that has missed the
        // later write would otherwise show this value beside those that the request has seen.
        if !applied.seen.ge(&request.context) {
            applied.seen.merge(&request.context);
            if let Some(record) = self.sendable_record(&request.key) {
                applied.delta = record.into();
            }
        }
        Ok(applied)
    }

    /// Returns this node's record of a key, if it fits into a message.
    fn sendable_record(&self, key: &ObjectKey) -> Option<State> {
        let record = self.shared.replica.store().get(key).ok().flatten()?;
        Part::fits(&record, Part::BYTES_MAX).then_some(record)
    }

    /// Stores the delta of the first attempt again, which changes no value, so that it reaches the
    /// replicas that lack it. Returns `None` if it cannot be rebuilt, and the record cannot replace
    /// it.
    fn apply_again(
        &self,
        request: &PutRequest,
        id: WriteId,
        first: &FirstAttempt,
        mut order: WriteOrder,
        mut attempt: Attempt,
        role: LocalRole,
    ) -> Result<Option<Applied>, Error> {
        let replica = &self.shared.replica;
        let key = &request.key;
        let value = first.value(request).ok_or(Error::IdempotencyKeyReused)?;

        // Rebuild the delta. The cache has only its hash, and not whether it was marked as a retry,
        // so both forms are tried.
        let has_marks = replica.store().has_marks();
        let deltas = [false, true].map(|is_retry| {
            attempt.is_retry = is_retry;
            order.attempt = Some(attempt);
            order.delta(first.dot, value.clone(), &request.context, has_marks)
        });
        let seen = deltas[1].context().clone();
        let mut deltas = deltas.into_iter().map(Delta::from);
        let same = deltas.find(|delta| first.has_made(delta));
        let is_same = same.is_some();

        // If neither matches, as when that attempt had another context, send the whole record
        // instead. It must cover the first dot, and fit into a message.
        let state = same.map(|delta| State::clone(&delta)).or_else(|| {
            self.sendable_record(key)
                .filter(|record| record.context().covers(&first.dot))
        });
        let Some(mut state) = state else {
            return Ok(None);
        };

        // The key remembers the mark of a request for longer if that is known to have been retried.
        state.note_retry(attempt.id);
        let delta = Delta::from(state);
        let delta = if is_same { delta.of_write(id.0) } else { delta };

        // `hold` merges the delta into this node's copy, with a hint if the role is a fallback's.
        // The first attempt was applied, so a failure here leaves the outcome unknown.
        let held = replica.hold(key, &delta, role);
        let seq = held.map_err(|error| self.unknown(request, replica.view().me, &error))?;
        Ok(Some(Applied { delta, seen, seq }))
    }

    /// Issues a new dot and stores the value, if the write is still in time.
    fn apply(
        &self,
        request: &PutRequest,
        write_options: WriteOptions,
        order: &WriteOrder,
        role: LocalRole,
        time: &TimeLimits,
    ) -> Result<Applied, Error> {
        let now_ms = (self.shared.wall_clock)();
        let ttl = request.options.ttl.filter(|ttl| !ttl.is_zero());
        let from_ms = || self.shared.ttl_clock.get().map_or(now_ms, |clock| clock());
        let expires_ms = ttl.map(|ttl| from_ms().saturating_add(milliseconds(ttl)));
        let value = Value {
            time: timestamp(&self.shared.last_time, now_ms),
            body: request.value.clone(),
            content_type: request.content_type.clone(),
            expires_ms: request
                .value
                .as_ref()
                .and(write_options.expires_ms.or(expires_ms)),
        };

        // The store checks the time under the key's lock, since waiting for that may take long.
        let replica = &self.shared.replica;
        let in_time = || self.check_in_time(time, write_options);
        let applied =
            replica.apply_ordered(&request.key, value, &request.context, order, role, in_time);
        let applied = applied.map_err(|error| match error {
            // The store has refused before writing. These errors otherwise come from a failed sync,
            // and would tell the client that the outcome is unknown.
            Error::Storage(error @ (StorageError::Poisoned { .. } | StorageError::Closed)) => {
                let reason = error.to_string().into();
                StorageError::NotWritten { reason }.into()
            }
            error => error,
        })?;

        Ok(Applied {
            seen: applied.delta.context().clone(),
            delta: applied.delta,
            seq: applied.seq,
        })
    }
}

/// Returns the time of a write. After the wall clock was set far back, times begin anew from there:
/// otherwise this node would remain the last writer until its restart.
fn timestamp(last: &AtomicU64, now_ms: u64) -> HybridTime {
    let after = |last: u64| {
        let now = HybridTime::new(now_ms, 0);
        let next = HybridTime(last.saturating_add(1));
        match next.millis() <= now_ms.saturating_add(SET_BACK_MAX_MS) {
            true => now.max(next),
            false => now,
        }
    };

    let (Ok(before) | Err(before)) = last.try_update(Relaxed, Relaxed, |last| Some(after(last).0));
    after(before)
}

/// Greatest step back of the wall clock over which the times of writes go on rising.
const SET_BACK_MAX_MS: u64 = 10_000;

pub(super) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_rise_unless_the_clock_was_set_far_back() {
        let clock = AtomicU64::new(0);
        let first = timestamp(&clock, 100_000);
        assert!(timestamp(&clock, 99_000) > first);
        assert_eq!(timestamp(&clock, 50_000).millis(), 50_000);
    }
}
