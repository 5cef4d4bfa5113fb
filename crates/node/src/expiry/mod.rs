//! Values that expire: readers stop getting them a little before their time, and a replica deletes
//! them after it.
//!
//! Expired values are hidden by the clock of the node that answers, so only nodes whose clock agrees
//! with those of the others take part.

pub(crate) mod deletion;

use std::time::Duration;

use dynamokv_coordinator::{Error, PutRequest};
use dynamokv_gossip::Feature;
use dynamokv_storage::planted::{self, Bug};
use dynamokv_storage::{ObjectStore, State, hide_expired, next_expiry};

use crate::clock::{Clock, disagreement};
use crate::cluster_settings::Features;

/// Greatest difference between clocks that agree, and the time by which values are hidden early. No
/// reader gets a value after it has expired, whichever node answers.
pub(crate) const SKEW: Duration = Duration::from_secs(1);
const EARLY_MS: u64 = SKEW.as_millis() as u64;

/// Checks whether a client's write can have its ttl; see also [`check_clock`].
///
/// # Errors
/// [`Error::ExpiryOff`] or [`Error::ClockDiffers`]; nothing was done.
pub(crate) fn admit(
    clock: &Clock,
    features: &Features,
    request: &mut PutRequest,
) -> Result<(), Error> {
    if has_ttl(request) && !features.is_on(Feature::Expiry) {
        return Err(Error::ExpiryOff);
    }
    check_clock(clock, request)
}

/// Checks whether this node can tell when a value will expire. The reply to the write has the key's
/// values only if it can tell which of them have expired.
///
/// # Errors
/// [`Error::ClockDiffers`] if the write has a ttl; nothing was done.
pub(crate) fn check_clock(clock: &Clock, request: &mut PutRequest) -> Result<(), Error> {
    if !has_ttl(request) && !request.return_values {
        return Ok(());
    }
    let can_tell = now_ms(clock).map(|_| ());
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
    if next_expiry(&state).is_none() || planted::is(Bug::ExpiredShown) {
        return Ok(state);
    }
    Ok(hide_expired(state, hidden_until_ms(clock)?))
}

/// Returns the latest time of expiry whose values are hidden now.
///
/// # Errors
/// [`Error::ClockDiffers`] if this node cannot tell.
pub(crate) fn hidden_until_ms(clock: &Clock) -> Result<u64, Error> {
    Ok(now_ms(clock)?.saturating_add(EARLY_MS))
}

/// As [`visible`], after a write that was [admitted](admit).
pub(crate) fn visible_after_write(clock: &Clock, state: State) -> State {
    hide_expired(state, clock.now_ms().saturating_add(EARLY_MS))
}

/// Returns why this node refuses requests for values that expire; `None` if it accepts them, or has
/// never had such values.
pub(crate) fn why_refused(clock: &Clock, store: &ObjectStore) -> Option<String> {
    if !store.has_expiring_values() || now_ms(clock).is_ok() {
        return None;
    }
    let check = clock.check_within(SKEW);
    let unknown = || "no other member's clock is known".to_owned();
    Some(disagreement(&check).unwrap_or_else(unknown))
}

fn now_ms(clock: &Clock) -> Result<u64, Error> {
    let confirmed = clock.confirmed_within(SKEW);
    confirmed.ok_or(Error::ClockDiffers)
}
