//! Values that expire: readers stop getting them after their time, and a replica deletes them.
//!
//! The clock of a node gives an interval that contains the true time. A TTL is counted from the end
//! of that interval at the write. The value is hidden once the start of the interval has reached
//! its expiry time. So it never expires early, whichever node answers.
//!
//! The *lifetime* of a counter, set or map is the item with the expiry of the whole key. A *stamp*
//! is the expiry that a write of a counter carries itself. `planted::is` enables a deliberate bug,
//! in tests only.

pub(crate) mod deletion;

use dynamokv_coordinator::{Error, PutRequest};
use dynamokv_storage::crdt::{Lifetime, is_counter};
use dynamokv_storage::planted;
use dynamokv_storage::{ObjectKey, State, Value, hide_expired, next_expiry};

use crate::local::clock::{Basis, Clock};

/// Checks whether this node can tell when a value will expire. The reply to the write has the key's
/// values only if it can tell which of them have expired.
///
/// # Errors
/// [`Error::ClockDiffers`] if the write has a ttl; nothing was done.
pub(crate) fn check_clock(clock: &Clock, request: &mut PutRequest) -> Result<(), Error> {
    if !has_ttl(request) && !request.return_values {
        return Ok(());
    }
    let can_tell = hidden_until_ms(clock).map(|_| ());
    request.return_values &= can_tell.is_ok();
    if has_ttl(request) { can_tell } else { Ok(()) }
}

fn has_ttl(request: &PutRequest) -> bool {
    request.options.ttl.is_some_and(|ttl| !ttl.is_zero())
}

/// Returns the state as a client gets it: without expired values.
///
/// # Errors
/// [`Error::ClockDiffers`] if this node cannot tell which values have expired.
pub(crate) fn visible(clock: &Clock, state: State) -> Result<State, Error> {
    if next_expiry(&state).is_none() || planted::is("expired-shown") {
        return Ok(state);
    }
    Ok(hide_expired(state, hidden_until_ms(clock)?))
}

/// Returns the lifetime that holds now for a counter, set or map.
///
/// # Errors
/// As for [`visible`].
pub(crate) fn current(clock: &Clock, stored: Lifetime) -> Result<Lifetime, Error> {
    match stored.expires_ms() {
        Some(_) => Ok(stored.at(hidden_until_ms(clock)?)),
        None => Ok(stored),
    }
}

/// Completes the [`current`] lifetime by the stamps of an item of its key, if that is the counter.
///
/// # Errors
/// As for [`visible`].
pub(crate) fn with_item(
    clock: &Clock,
    current: Lifetime,
    key: &ObjectKey,
    state: &State,
) -> Result<Lifetime, Error> {
    // Usually no stamp matters at any time, and the clock need not be right.
    if !is_counter(key) || current.with_counter(state, u64::MAX) == current {
        return Ok(current);
    }
    Ok(current.with_counter(state, hidden_until_ms(clock)?))
}

/// Returns whether a client gets this value: it is no tombstone, and has not expired.
///
/// # Errors
/// As for [`visible`].
pub(crate) fn is_visible(clock: &Clock, value: &Value) -> Result<bool, Error> {
    match value.expires_ms {
        _ if value.is_tombstone() => Ok(false),
        Some(expires_ms) => Ok(expires_ms > hidden_until_ms(clock)?),
        None => Ok(true),
    }
}

/// Returns the latest time of expiry whose values are hidden now.
///
/// # Errors
/// [`Error::ClockDiffers`] if this node cannot tell.
pub(crate) fn hidden_until_ms(clock: &Clock) -> Result<u64, Error> {
    let reading = clock.read();
    match reading.basis {
        Basis::Disputed => Err(Error::ClockDiffers),
        Basis::Majority | Basis::Kept | Basis::Unheard => Ok(reading.time.earliest_ms),
    }
}

/// As [`visible`], but never fails. For the state after a write that `check_clock` has admitted.
pub(crate) fn visible_after_write(clock: &Clock, state: State) -> State {
    hide_expired(state, clock.read().time.earliest_ms)
}
