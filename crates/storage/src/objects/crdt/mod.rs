//! The rules of counters, sets and maps, as pure functions of a state.
//!
//! An *element* is a counter, a member of a set, or a field of a map. Each is one item, and replicas
//! merge it like any other. Its siblings say what it holds:
//!
//! - A member is present while it has a value. So an add wins over a remove that has not seen it.
//! - Of the bytes of a field, the last ones win. Those of a counter are a *string* of Redis.
//! - A counter is the sum of the additions that no remove has seen. The coordinator of an addition
//!   raises the totals of its own actor, under the lock by which it issues the dot.
//!
//! A *state* is the siblings of one item with their causal context. A *dot* is the id of a write:
//! an *actor*, which is a node in one of its epochs, and a counter. The *totals* of a counter are
//! what each actor has added, and how much of that was removed. The *lifetime* is one more item,
//! which holds the expiry of the whole key.
//!
//! Invariant: a write carries on the totals of all siblings that it replaces; any write but an
//! addition as [removed](replacing). A whole state thus has the totals of each dot in its context.
//! A part of one may not, so an actor keeps its epoch only while its record has its totals.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

mod lifetime;
#[cfg(test)]
mod lives;
#[doc(hidden)]
pub mod records;
mod sibling;
mod stamp;
#[cfg(test)]
mod tests;
mod totals;

use bytes::Bytes;
use dynamokv_vclock::{ActorId, CausalContext};

pub use self::lifetime::{End, LIFETIME_SORT, Lifetime, is_lifetime};
pub(crate) use self::sibling::tombstone_of;
pub use self::sibling::{ADDITION, NUMBER, parse_number, replacing};
use self::sibling::{Form, removed_in, totals_of, without_parameters};
pub use self::stamp::Stamp;
pub(crate) use self::stamp::ends_by_ms;
use crate::planted;
use crate::{Error, ObjectKey, Result, State, Value, WriteOrder};

/// The sort keys of all elements begin with this, and those of other items do not.
pub const SORT_PREFIX: &[u8] = b"\xffcrdt\x01";
/// The least sort key after all elements.
pub const SORT_END: &[u8] = b"\xffcrdt\x02";

/// From this number of siblings on, a write also replaces those of its kind that it has not read.
const CROWDED: usize = 8;

/// Returns whether the key is that of an element, or of their [`Lifetime`].
#[inline]
#[must_use]
pub fn is_element(key: &ObjectKey) -> bool {
    key.sort().is_some_and(|sort| sort.starts_with(SORT_PREFIX))
}

/// Returns whether the key is that of a counter, which may have a string.
#[inline]
#[must_use]
pub fn is_counter(key: &ObjectKey) -> bool {
    key.sort().and_then(|sort| sort.strip_prefix(SORT_PREFIX)) == Some(b"c")
}

/// Returns whether a write with this key and content type is an addition, which counts once for
/// each node that coordinates it.
#[inline]
#[must_use]
pub fn is_addition(key: &ObjectKey, content_type: Option<&str>) -> bool {
    is_element(key) && content_type.map(without_parameters) == Some(ADDITION)
}

/// What an element holds. It has both bytes and a number only after concurrent writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Content {
    /// The bytes of a field; empty for a member.
    pub bytes: Option<Bytes>,
    /// When the bytes expire, in milliseconds since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// The number of a counter. Concurrent additions can take it beyond 64 bits.
    pub number: Option<i128>,
}

impl Content {
    /// Reads a state whose expired values are [hidden](crate::hide_expired). O(siblings × actors).
    ///
    /// # Errors
    /// [`Error::InvalidState`] if a sibling has unreadable totals.
    pub fn of(state: &State) -> Result<Self> {
        let sum = totals_of(siblings(state))?.sum();
        let mut bytes = last(state, Form::Bytes);
        let mut start = last(state, Form::Number).and_then(|body| parse_number(body));

        // Additions count on from bytes that are a number. They leave those bytes in place, so that
        // the number counts once however many sides of a partition add to it.
        if sum.is_some() && start.is_none() {
            start = bytes.and_then(|body| parse_number(body));
            bytes = bytes.filter(|_| start.is_none());
        }

        let expires_ms = siblings(state)
            .filter(|value| bytes.is_some() && value.body.as_ref() == bytes)
            .map(|value| value.expires_ms.unwrap_or(u64::MAX))
            .max();
        let terms = sum.into_iter().chain(start.map(i128::from));
        Ok(Self {
            bytes: bytes.cloned(),
            expires_ms: expires_ms.filter(|end_ms| *end_ms < u64::MAX),
            number: terms.reduce(i128::saturating_add),
        })
    }

    /// Returns whether the element exists.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.bytes.is_some() || self.number.is_some()
    }

    /// Returns the number as clients get it: the nearest one of 64 bits.
    #[must_use]
    pub fn clamped_number(&self) -> Option<i64> {
        let clamp = |number: i128| number.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
        self.number.map(clamp)
    }
}

/// Returns all values and tombstones of a state.
pub fn siblings(state: &State) -> impl Iterator<Item = &Value> {
    state.values().map(|(_, value)| value)
}

/// Returns the body of the last sibling of a form.
fn last(state: &State, form: Form) -> Option<&Bytes> {
    let of_form = state.values().filter(|(_, value)| Form::of(value) == form);
    let (_, value) = of_form.max_by_key(|(dot, value)| (value.time, **dot))?;
    value.body.as_ref()
}

/// Returns the context of a write: what it has `read`, and those siblings of its coordinator's
/// `record` that it replaces unread. No client merges the siblings of an element, so they would
/// pile up otherwise.
pub(crate) fn widen(
    record: &State,
    write: &Value,
    read: &CausalContext,
    order: &WriteOrder,
) -> CausalContext {
    let is_retry = order.attempt.is_some_and(|attempt| attempt.is_retry);
    let is_addition = write.content_type.as_deref().map(without_parameters) == Some(ADDITION);
    let earlier_lives = is_addition.then(|| Stamp::earlier_lives(write, record));
    let is_replaced = |sibling: &Value| {
        // An addition carries on all totals, so it replaces them. Only those of earlier lifetimes
        // stay apart.
        if let Some(kept) = &earlier_lives {
            return matches!(Form::of(sibling), Form::Totals | Form::Tombstone)
                && !kept.contains(&sibling);
        }
        // A lifetime replaces those that add nothing to it.
        if let Some(lifetime) = Lifetime::decode(write) {
            return Lifetime::decode(sibling)
                .is_some_and(|other| lifetime.includes(other, sibling.time))
                && Form::of(sibling) == Form::of(write);
        }

        // With `place_of`, the write counts as made at that earlier time. A sibling after it may
        // belong to the next lifetime of the key, and so stays.
        if order
            .place_of
            .is_some_and(|time| time.millis() < sibling.time.millis())
        {
            return false;
        }

        record.len() >= CROWDED && !is_retry && are_alike(sibling, write)
    };

    let mut context = read.clone();
    let mut replaced = record
        .values()
        .filter(|(_, value)| is_replaced(value))
        .peekable();
    if replaced.peek().is_some() {
        context.merge(&record.context().only(replaced.map(|(dot, _)| *dot)));
    }
    context
}

/// Returns whether two siblings have the same form, origin and removed totals. Only a string of
/// `SET ... XX` has an *origin*: the time of the plain string from which it descends.
fn are_alike(one: &Value, other: &Value) -> bool {
    let [one, other] = [one, other].map(|sibling| {
        let removed = sibling.content_type.as_deref().and_then(removed_in);
        (Form::of(sibling), Stamp::of(sibling).origin_ms, removed)
    });
    one == other
}

/// What the actor of this node has added to a record, before that changes.
///
/// A sibling can be taken away before its successor arrives: by a [part](crate::Part) of a state,
/// or by a *mark*, with which a write replaces values that it has not seen. The actor would then
/// count on from lower totals, and the merge by maximum would drop additions.
pub(crate) struct OwnTotals {
    actor: ActorId,
    progress: u128,
}

impl OwnTotals {
    /// Returns `None` unless the key is an element to which the actor has added.
    #[inline]
    pub(crate) fn of(key: &ObjectKey, record: &State, actor: ActorId) -> Option<Self> {
        let progress = is_element(key).then(|| progress_of(record, actor))?;
        (progress > 0).then_some(Self { actor, progress })
    }

    /// Returns whether the changed record still has them. If not, the node needs a new epoch.
    pub(crate) fn are_in(&self, record: &State) -> bool {
        progress_of(record, self.actor) >= self.progress
    }
}

fn progress_of(record: &State, actor: ActorId) -> u128 {
    totals_of(siblings(record)).map_or(0, |totals| totals.progress(actor))
}

/// Turns an addition into the totals that `actor` stores for it.
pub(crate) fn count(record: &State, actor: ActorId, addition: &mut Value) -> Result<()> {
    let amount = addition.body.as_deref().and_then(parse_number);
    let amount = amount.ok_or_else(|| Error::InvalidState {
        reason: "the amount of an addition is no decimal number".into(),
    })?;
    let actor = match planted::is("totals-by-node") {
        true => ActorId::new(actor.node, dynamokv_vclock::Epoch(0)),
        false => actor,
    };

    let mut totals = totals_of(siblings(record))?;
    totals.begin(actor, addition.time.millis());
    totals.add(actor, amount);

    // The totals must not expire with an earlier lifetime than the additions that they carry on.
    let carried = siblings(record).filter(|sibling| Form::of(sibling) == Form::Totals);
    addition.time = carried.fold(addition.time, |time, sibling| time.max(sibling.time));
    addition.body = Some(totals.encode().into());
    addition.content_type = Some(Stamp::of_totals(addition, record)?.into());
    Ok(())
}
