//! The worker that deletes the expired values of keys that are not linearizable.
//!
//! The first live replica of a key deletes them like a client that has read them: a newer value
//! stays, and the tombstone keeps a replica that was away from bringing them back. If the first
//! replica does not delete them, the next one does so a minute later.
//!
//! `planted::is` enables a deliberate bug, in tests only.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv_coordinator::{Error, Membership, Options, PutRequest, View};
use dynamokv_ring::Token;
use dynamokv_storage::planted;
use dynamokv_storage::{Cursor, ObjectKey, State, Value, crdt};
use dynamokv_vclock::CausalContext;
use futures_util::stream::{self, StreamExt};
use tokio::time::Instant;

use crate::base::workers::{Ended, Worker};
use crate::base::{Base, keyspaces};

const EVERY: Duration = Duration::from_secs(1);
/// Greatest number of objects in one step.
const PAGE_ITEMS: usize = 1_024;
/// Deletes in progress at the same time.
const AT_ONCE: usize = 128;
/// After this time, the next replica does what the one before it has not done.
const TURN_MS: u64 = 60_000;

/// Deletes expired values for as long as the node runs.
pub(crate) async fn run(base: &Base, expired: &AtomicU64, worker: &Worker) -> Ended {
    let mut after = None;
    loop {
        let began = Instant::now();
        let (deleted, overdue) = step(base, &mut after, worker).await?;
        worker.did(deleted as u64, "keys");
        expired.fetch_add(deleted as u64, Relaxed);
        // Deletes that fail must not keep the node busy.
        if after.is_none() || (deleted == 0 && overdue.is_some()) {
            worker.rest(EVERY).await;
        } else {
            worker
                .pace(base.coordinator.pace(), began, overdue.unwrap_or_default())
                .await;
        }
    }
}

/// Handles the page of expired objects after the cursor `after`, and advances that. Returns the
/// number of keys whose values this node has deleted, and how overdue the first one was.
async fn step(
    base: &Base,
    after: &mut Option<Cursor>,
    worker: &Worker,
) -> Result<(usize, Option<Duration>), crate::Error> {
    let from = after.take();
    let Some(now_ms) = base.clock.confirmed_ms() else {
        return Ok((0, None));
    };

    let view = base.cluster.view();
    // The index of expiry times may have entries left from partitions that this node has given
    // away. These are asked for too, since the store deletes an entry that it finds outdated.
    let is_wanted = |token, expired_ms| {
        is_turn(&view, token, now_ms - expired_ms) || !view.stores(view.me, token)
    };
    let (mut due, next) = base
        .store
        .expired(now_ms, from.as_ref(), PAGE_ITEMS, is_wanted)?;
    *after = next;
    due.retain(|expired| is_turn(&view, expired.key.token(), now_ms - expired.expires_ms));
    // Skip keys from an earlier life of their keyspace, such as those that were set aside at its
    // creation. They take no deletes, and must not slow the worker down as failures do.
    due.retain(|expired| !base.keyspaces.is_superseded(expired.key.keyspace()));
    let overdue = due
        .first()
        .map(|first| Duration::from_millis(now_ms - first.expires_ms));

    let deletes = due
        .into_iter()
        .map(|expired| delete(base, expired.key, now_ms, worker));
    // Expiry takes at most an eighth of the requests in flight, so that clients are not refused.
    let at_once = (base.config.in_flight_max / 8).clamp(1, AT_ONCE);
    let deleted = stream::iter(deletes).buffer_unordered(at_once);
    let deleted = deleted.filter(|deleted| std::future::ready(*deleted));
    Ok((deleted.count().await, overdue))
}

/// Returns whether it is for this node to delete a value that expired so long ago.
fn is_turn(view: &View, token: Token, overdue_ms: u64) -> bool {
    let owners = view.read_ring().owners(token).iter();
    let mut live = owners.filter(|owner| **owner == view.me || view.live.contains(owner));
    let turn = live.position(|owner| *owner == view.me);
    turn.is_some_and(|turn| overdue_ms / TURN_MS >= turn as u64)
}

async fn delete(base: &Base, key: ObjectKey, now_ms: u64, worker: &Worker) -> bool {
    let Ok(Some(state)) = base.store.get(&key) else {
        return false;
    };
    let (age, keyspace) = base.keyspaces.find(key.keyspace());
    // The key is not of the present life of its keyspace, for example from before a clear.
    if age.is_ne() {
        return false;
    }
    let context = context_of_expired(&state, now_ms, keyspace.last_writer);
    if context.is_empty() {
        return false;
    }
    let Ok(request) = tombstone(key, &state, context).inspect_err(|error| worker.note(error))
    else {
        return false;
    };

    // Where the last writer wins, the tombstone takes the time of the deleted values, so that it
    // hides no later write.
    let write_options = keyspaces::in_place(&state, &request.context);
    let deleted = base.coordinator.write(request, write_options).await;
    deleted.inspect_err(|error| worker.note(error)).is_ok()
}

/// Returns the delete of those siblings of a state that a context covers.
///
/// # Errors
/// The totals of a counter are unreadable.
pub(crate) fn tombstone(
    key: ObjectKey,
    state: &State,
    context: CausalContext,
) -> Result<PutRequest, Error> {
    // In a counter, set or map, the tombstone records the additions of the siblings that it
    // replaces as removed. Otherwise an old copy could make them count again.
    let gone = state.values().filter(|(dot, _)| context.covers(dot));
    let content_type = match crdt::is_element(&key) {
        true => crdt::replacing(None, gone.map(|(_, value)| value))?,
        false => None,
    };

    Ok(PutRequest {
        key,
        value: None,
        content_type,
        context,
        return_values: false,
        idempotency_key: None,
        options: Options::default(),
    })
}

/// Returns the context of a client that has seen everything but the values that stay. Empty if
/// nothing has expired. Where the last writer wins, older values go with the expired one that has
/// hidden them.
fn context_of_expired(state: &State, now_ms: u64, last_writer: bool) -> CausalContext {
    let values = || state.values().map(|(_, value)| value);
    let expired = values().filter(|value| value.is_expired(now_ms));
    let Some(newest) = expired.map(|value| value.time).max() else {
        return CausalContext::new();
    };
    context_of(state, |value| {
        let is_hidden = last_writer && value.time < newest;
        value.is_expired(now_ms) || is_hidden || planted::is("renewal-deleted")
    })
}

/// Returns a context that covers the tombstones of a state, and the values that `goes` accepts.
pub(crate) fn context_of(state: &State, goes: impl Fn(&Value) -> bool) -> CausalContext {
    let stays = |value: &Value| !value.is_tombstone() && !goes(value);
    if !state.values().any(|(_, value)| stays(value)) {
        return state.context().clone();
    }

    let gone = state.values().filter(|(_, value)| !stays(value));
    state.context().only(gone.map(|(dot, _)| *dot))
}

#[cfg(test)]
mod tests {
    use dynamokv_vclock::{ActorId, Dot, Epoch, HybridTime};

    use super::*;

    fn dot(counter: u64) -> Dot {
        Dot::new(ActorId::new(1, Epoch(1)), counter)
    }

    /// The value of each counter is as old as the counter says.
    fn state(expiries: &[(u64, Option<u64>)]) -> State {
        let mut state = State::new();
        for (counter, expires_ms) in expiries {
            let value = Value {
                expires_ms: *expires_ms,
                ..Value::new(HybridTime(*counter), "x")
            };
            state.join(State::delta(dot(*counter), value, &CausalContext::new()));
        }
        state
    }

    #[test]
    fn only_expired_values_are_deleted() {
        let state = state(&[(1, Some(10)), (2, Some(20)), (3, None)]);
        let covered = |now_ms, last_writer| {
            let context = context_of_expired(&state, now_ms, last_writer);
            [1, 2, 3].map(|counter| context.covers(&dot(counter)))
        };
        assert_eq!(covered(9, false), [false, false, false]);
        assert_eq!(covered(10, false), [true, false, false]);
        assert_eq!(covered(20, false), [true, true, false]);
        assert_eq!(covered(20, true), [true, true, false]);
    }

    #[test]
    fn earlier_tombstones_go_with_an_expired_value() {
        let mut state = state(&[(2, Some(10)), (3, None)]);
        let tombstone = Value::tombstone(HybridTime(1));
        state.join(State::delta(dot(1), tombstone, &CausalContext::new()));
        let context = context_of_expired(&state, 10, false);
        assert_eq!(
            [1, 2, 3].map(|counter| context.covers(&dot(counter))),
            [true, true, false]
        );
        assert!(context_of_expired(&state, 9, false).is_empty());
    }

    #[test]
    fn where_the_last_writer_wins_an_older_value_does_not_come_back() {
        let state = state(&[(1, None), (2, Some(10))]);
        assert!(!context_of_expired(&state, 10, false).covers(&dot(1)));
        assert_eq!(context_of_expired(&state, 10, true), *state.context());
    }
}
