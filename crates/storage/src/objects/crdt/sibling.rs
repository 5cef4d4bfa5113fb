//! The forms of the siblings of an *element*: a counter, a member of a set or a field of a map. The
//! content type tells them apart.
//!
//! | content type | body |
//! |---|---|
//! | none, or `crdt/bytes` | the bytes of a field; empty for a member; none in a tombstone |
//! | `crdt/number` | the decimal number that an import has given a counter |
//! | `crdt/totals` | [`Totals`] |
//!
//! *Totals* are what each writer has added to a counter, and a *string* is a counter's bytes from
//! Redis `SET`. The content type of either may continue with a [`Stamp`], which records the expiry
//! of the key. Where the first two forms replace totals, their content type ends with `;removed=`
//! and those totals in hexadecimal. That is the only place in which a tombstone can keep them.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::fmt::Write;
use std::sync::Arc;

use super::totals::Totals;
use crate::planted;
use crate::{Error, Result, Value};

pub(super) const BYTES: &str = "crdt/bytes";
/// The content type of a value that sets a counter to a decimal number.
pub const NUMBER: &str = "crdt/number";
pub(super) const TOTALS: &str = "crdt/totals";
/// The content type of a write that adds a decimal number. It is stored as totals.
pub const ADDITION: &str = "crdt/addition";
const REMOVED: &str = ";removed=";

/// What a sibling says.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Bytes,
    Number,
    Totals,
    Tombstone,
}

impl Form {
    pub(super) fn of(value: &Value) -> Self {
        match value.content_type.as_deref().map(without_parameters) {
            _ if value.is_tombstone() => Self::Tombstone,
            Some(TOTALS) => Self::Totals,
            Some(NUMBER) => Self::Number,
            _ => Self::Bytes,
        }
    }
}

/// Returns a content type up to its first semicolon.
pub(super) fn without_parameters(content_type: &str) -> &str {
    content_type
        .split_once(';')
        .map_or(content_type, |(own, _)| own)
}

/// Returns the content type of a value or tombstone that replaces these siblings: `own`, with all
/// their totals as removed.
///
/// # Errors
/// [`Error::InvalidState`] if a sibling has unreadable totals.
pub fn replacing<'a>(
    own: Option<&str>,
    replaced: impl IntoIterator<Item = &'a Value>,
) -> Result<Option<Arc<str>>> {
    let mut totals = totals_of(replaced)?;
    if totals.is_empty() || planted::is("removed-totals-dropped") {
        return Ok(own.map(Arc::from));
    }
    totals.remove_all();

    let mut text = [own.unwrap_or(BYTES), REMOVED].concat();
    for byte in totals.encode() {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    Ok(Some(text.into()))
}

/// Returns the tombstone for an expired value. The additions that it has replaced stay removed.
pub(crate) fn tombstone_of(value: Value) -> Value {
    Value {
        content_type: value.content_type.filter(|text| removed_in(text).is_some()),
        ..Value::tombstone(value.time)
    }
}

/// Returns the removed totals in a content type, in hexadecimal.
pub(super) fn removed_in(content_type: &str) -> Option<&str> {
    if ![BYTES, NUMBER, ADDITION].contains(&without_parameters(content_type)) {
        return None;
    }
    let (_, removed) = content_type.split_once(REMOVED)?;
    Some(removed)
}

/// Merges the totals that the siblings have.
pub(super) fn totals_of<'a>(siblings: impl IntoIterator<Item = &'a Value>) -> Result<Totals> {
    let mut merged = Totals::default();
    for value in siblings {
        let totals = match value.content_type.as_deref().and_then(removed_in) {
            Some(removed) => from_hex(removed).and_then(|bytes| Totals::decode(&bytes).ok()),
            None if Form::of(value) == Form::Totals => {
                Totals::decode(value.body.as_deref().unwrap_or_default()).ok()
            }
            None => continue,
        };

        merged.merge(totals.ok_or_else(|| Error::InvalidState {
            reason: "the totals of a counter are malformed".into(),
        })?);
    }
    Ok(merged)
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let byte_at = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte_at).collect()
}

/// Reads a number in its one decimal form: without `+`, spaces or leading zeros.
#[must_use]
pub fn parse_number(bytes: &[u8]) -> Option<i64> {
    let text = str::from_utf8(bytes).ok()?;
    let number: i64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}
