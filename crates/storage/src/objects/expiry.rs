//! The TTL of values: when the siblings of a key (its *state*) expire, and what readers get of them
//! afterwards. An expired value stays in its record until a write replaces it, so readers hide it.

use crate::objects::crdt;
use crate::objects::value::{State, Value};

impl Value {
    /// Returns whether the value has expired at `now_ms`, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms
            .is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

/// Returns when the next value of the state expires, in milliseconds since the Unix epoch. `None`
/// if none of them does.
#[must_use]
pub fn next_expiry(state: &State) -> Option<u64> {
    let expiries = state.values().filter_map(|(_, value)| value.expires_ms);
    expiries.min()
}

/// Returns when the last value of the state expires, in milliseconds since the Unix epoch:
/// `u64::MAX` if one never does, and 0 if it has only tombstones.
#[must_use]
pub fn lives_until(state: &State) -> u64 {
    let values = state.values().filter(|(_, value)| !value.is_tombstone());
    let ends = values.map(|(_, value)| value.expires_ms.unwrap_or(u64::MAX));
    ends.max().unwrap_or(0)
}

/// Returns the state as readers get it at `now_ms`: with a tombstone in place of each expired
/// value. The context stays, so a write with it replaces the expired values too.
#[must_use]
pub fn hide_expired(state: State, now_ms: u64) -> State {
    if next_expiry(&state).is_none_or(|next_ms| next_ms > now_ms) {
        return state;
    }
    state.map(|_, value| match value.is_expired(now_ms) {
        // If the value has replaced additions to a counter, its tombstone keeps them removed.
        true => crdt::tombstone_of(value),
        false => value,
    })
}
