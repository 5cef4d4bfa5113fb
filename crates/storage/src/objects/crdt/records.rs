//! The rules of elements that a backup or an import brings.
//!
//! The elements of one key travel in several batches. So the record of an element says what holds
//! for its whole key in *notes*: further values, with one of these content types.
//!
//! | content type | meaning |
//! |---|---|
//! | that of a [`Lifetime`] | the key has this lifetime, since the time of the note |
//! | [`FROM`], [`TO`] | a *span*: the key has no elements between these sort keys, except the kept |
//! | [`KEPT`] | the sort key of an element of the span |
//!
//! An *element* is a counter, a member of a set or a field of a map. A counter can also hold a
//! *string*, the value of Redis `SET`. The *lifetime* is the expiry of the whole key. A *stamp* is
//! what a sibling records of that lifetime, and *totals* are the additions to a counter.

use dynamokv_vclock::HybridTime;

use super::sibling::{Form, totals_of};
use super::{Lifetime, Stamp, parse_number, siblings};
use crate::{Result, State, Value};

/// The note with the least sort key of a span.
pub const FROM: &str = "crdt/from";
/// The note with the least sort key after a span.
pub const TO: &str = "crdt/to";
/// The note with the sort key of an element that stays.
pub const KEPT: &str = "crdt/kept";

/// Returns the lifetime that a note with this content type states.
#[must_use]
pub fn lifetime_in(content_type: &str) -> Option<Lifetime> {
    Lifetime::decode(&Value {
        content_type: Some(content_type.into()),
        ..Value::tombstone(HybridTime(0))
    })
}

/// Returns whether an element was added to since it was last set or removed.
#[must_use]
pub fn has_additions(element: &State) -> bool {
    siblings(element).any(|sibling| Form::of(sibling) == Form::Totals)
}

/// Returns whether a sibling of a counter is a string.
#[must_use]
pub fn is_string(sibling: &Value) -> bool {
    Form::of(sibling) == Form::Bytes
}

/// Returns when the string of a counter was set; `None` if it has none.
#[must_use]
pub fn string_time(counter: &State) -> Option<HybridTime> {
    let strings = siblings(counter).filter(|sibling| is_string(sibling));
    strings.map(|string| string.time).max()
}

/// Returns whether a sibling of an element has a stamp, which needs format 10.
#[must_use]
pub fn has_stamps(element: &State) -> bool {
    siblings(element).any(|sibling| Stamp::of(sibling) != Stamp::default())
}

/// Returns when `element` was set to a number that may contain additions of `other`, which a join
/// would count again. An export, for example, turns additions into such a number.
///
/// # Errors
/// [`Error::InvalidState`](crate::Error::InvalidState) if a sibling has unreadable totals.
pub fn overlap(element: &State, other: &State) -> Result<Option<HybridTime>> {
    let known = totals_of(siblings(element))?;
    let Some(first_ms) = totals_of(siblings(other))?.first_ms_beyond(&known) else {
        return Ok(None);
    };

    let is_number = |sibling: &Value| {
        Form::of(sibling) != Form::Totals
            && sibling.body.as_deref().and_then(parse_number).is_some()
    };
    let unseen = element
        .values()
        .filter(|(dot, sibling)| is_number(sibling) && !other.context().covers(dot));
    let set_at = unseen.map(|(_, sibling)| sibling.time).max();
    Ok(set_at.filter(|time| time.millis() >= first_ms))
}
