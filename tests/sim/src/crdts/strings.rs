//! The strings of Redis clients, which every other counter also takes.
//!
//! Each string is a multiple of [`UNIT`], which no sum of additions reaches. So a number that is
//! read falls into a string and additions, and these are judged like the two parts of a field.

use std::time::Duration;

use dynamokv::api::crdt::{Action, Element, Expiry};

use crate::dice::Dice;

/// More than twice the sum of [`ADDITIONS_MAX`] additions, even if each counts twice.
const UNIT: i64 = 1 << 48;
pub(super) const ADDITIONS_MAX: usize = 23;
/// Longer than any run.
const TTL: Duration = Duration::from_secs(86_400);

/// Returns a `SET` whose string tells that so many calls came before it.
pub(super) fn draw_set(earlier: usize, dice: &mut Dice) -> Action {
    let expiries = [None, Some(Expiry::Never), Some(Expiry::After(TTL))];
    Action::Set {
        bytes: ((earlier as i64 + 1) * UNIT).to_string().into(),
        expiry: expiries[dice.index(expiries.len())],
        must_exist: None,
    }
}

/// Returns an element with the string as its bytes, and only the additions as its number.
pub(super) fn split(shown: &Element) -> Element {
    let number = shown.number.unwrap_or(0);
    let string = number.saturating_add(UNIT / 2).div_euclid(UNIT) * UNIT;

    let mut parts = Element::default();
    parts.bytes = (string != 0).then(|| string.to_string().into());
    parts.number = Some(number - string).filter(|sum| *sum != 0 || string == 0);
    parts
}
