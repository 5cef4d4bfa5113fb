//! What the siblings of a counter record about the expiry of their key, from data format 10 on.
//!
//! A counter holds *additions*, which are stored as the *totals* of each writer, or a *string*, the
//! value of Redis `SET`. The *lifetime* of a key says when it expires (its *end*), and hides what
//! was written before it last expired.
//!
//! A counter and its [`Lifetime`] are two items, so a reader can meet one without the other.
//! Strings and additions therefore carry a *stamp* in their content type: `;origin=TIME`, then
//! `;end=END`, and from format 11 on `;from=TIME`.
//!
//! - A string ends at its own end, unless the lifetime knows that string or a later one. So an old
//!   copy stays hidden after both tombstones of its key are collected.
//! - A *save* is a string of `SET ... XX`. Its *origin* is the time of the plain string from which
//!   it descends, and a delete that has seen that string or a later one hides it.
//! - Additions that a delete has not seen keep the latest end that they have seen.
//! - An addition leaves the totals from before its lifetime as siblings. Readers hide them, and
//!   count them again if an extension shows that the key had not expired.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::cmp::Reverse;
use std::fmt::Write;
use std::sync::Arc;

use super::sibling::{ADDITION, BYTES, Form, TOTALS, totals_of};
use super::{End, Lifetime, replacing, siblings};
use crate::planted;
use crate::{Error, Result, State, Value};

const ORIGIN: &str = "origin=";
const END: &str = "end=";
const FROM: &str = "from=";

/// Greatest number of earlier lifetimes whose totals stay apart until the *sweep*, which removes
/// hidden siblings in the background.
const EARLIER_LIVES_MAX: usize = 7;

/// The parameters of a string or an addition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stamp {
    /// The origin of a save, in milliseconds since the Unix epoch; 0 for any other write.
    pub origin_ms: u64,
    /// The end of the key when it was written.
    pub end: End,
    /// For an addition, when the lifetime of its key began; 0 if that is not known.
    pub from_ms: u64,
}

impl Stamp {
    /// Reads the stamp of a sibling of an element.
    #[must_use]
    pub fn of(sibling: &Value) -> Self {
        let parameter = |name: &str| {
            let mut parameters = sibling.content_type.as_ref()?.split(';');
            parameters.find_map(|parameter| parameter.strip_prefix(name))
        };

        let time = |name| parameter(name).map_or(0, |text| text.parse().unwrap_or(0));

        Self {
            origin_ms: time(ORIGIN),
            end: parameter(END).and_then(End::parse).unwrap_or_default(),
            from_ms: time(FROM),
        }
    }

    /// Returns the origin of a save of a counter whose expired siblings are hidden; 0 if it has no
    /// string. Of concurrent strings the latest origin counts, since the save replaces them all.
    #[must_use]
    pub fn origin_of_save(counter: &State) -> u64 {
        let origin_of = |string: &Value| match Self::of(string).origin_ms {
            0 => string.time.millis(),
            origin_ms => origin_ms,
        };
        let strings = siblings(counter).filter(|sibling| Form::of(sibling) == Form::Bytes);
        strings.map(origin_of).max().unwrap_or(0)
    }

    /// Returns the content type of a string with this stamp, which replaces these siblings.
    ///
    /// # Errors
    /// As for [`replacing`].
    pub fn of_string<'a>(
        self,
        replaced: impl IntoIterator<Item = &'a Value>,
    ) -> Result<Option<Arc<str>>> {
        let own = (self != Self::default()).then(|| self.after(BYTES));
        replacing(own.as_deref(), replaced)
    }

    /// Returns the content type of an addition with this stamp. It also names the totals of the
    /// siblings that its read has `seen`, so that `of_totals` passes on only the end of others.
    ///
    /// # Errors
    /// As for [`replacing`].
    pub fn of_addition<'a>(
        self,
        seen: impl IntoIterator<Item = &'a Value>,
    ) -> Result<Option<Arc<str>>> {
        replacing(Some(&self.after(ADDITION)), seen)
    }

    /// Returns the siblings of a record that an addition leaves in place: the totals of earlier
    /// lifetimes. Beyond a limit, the oldest go if the others have all their additions.
    pub(super) fn earlier_lives<'a>(addition: &Value, record: &'a State) -> Vec<&'a Value> {
        let from_ms = from_ms(addition, record);
        let is_earlier = |it: &&Value| it.time.millis() < from_ms && Form::of(it) == Form::Totals;
        let mut earlier: Vec<_> = siblings(record).filter(is_earlier).collect();

        if earlier.len() > EARLIER_LIVES_MAX {
            earlier.sort_by_key(|sibling| Reverse(sibling.time));
            let oldest = earlier.split_off(EARLIER_LIVES_MAX);
            let known = totals_of(earlier.iter().copied()).unwrap_or_default();
            let has_more = |it: &&Value| totals_of([*it]).is_ok_and(|own| own.exceeds(&known));
            earlier.extend(oldest.into_iter().filter(has_more));
        }
        earlier
    }

    /// Returns the content type of the totals that an addition leaves in a record. One without an
    /// end passes on that of the additions that it has not seen, unless it would expire at once.
    pub(super) fn of_totals(addition: &Value, record: &State) -> Result<String> {
        let mut stamp = Self::of(addition);
        stamp.from_ms = match Self::earlier_lives(addition, record).is_empty() {
            true => 0,
            false => from_ms(addition, record),
        };
        if stamp.end != End::Unset {
            return Ok(stamp.after(TOTALS));
        }

        let now = End::At(addition.time.millis());
        for sibling in siblings(record) {
            let end = end_of_additions([sibling]);
            let is_unseen =
                || Ok::<_, Error>(totals_of([sibling])?.exceeds(&totals_of([addition])?));
            if end > stamp.end.max(now) && is_unseen()? {
                stamp.end = end;
            }
        }
        Ok(stamp.after(TOTALS))
    }

    /// Returns the content type `own`, followed by the parameters of this stamp.
    fn after(self, own: &str) -> String {
        let mut text = own.to_owned();

        // Writing to a string cannot fail.
        if self.origin_ms > 0 {
            let _ = write!(text, ";{ORIGIN}{}", self.origin_ms);
        }
        if self.end != End::Unset {
            let _ = write!(text, ";{END}{}", self.end);
        }
        if self.from_ms > 0 {
            let _ = write!(text, ";{FROM}{}", self.from_ms);
        }
        text
    }
}

/// Returns when the lifetime of an addition began. If its writer could not read that, the totals of
/// the record tell.
fn from_ms(addition: &Value, record: &State) -> u64 {
    let stored = || siblings(record).map(|it| Stamp::of(it).from_ms).max();
    match Stamp::of(addition).from_ms {
        _ if planted::is("expired-totals-counted") => 0,
        0 if record.len() > 1 => stored().unwrap_or(0),
        from_ms => from_ms,
    }
}

impl Lifetime {
    /// Completes the lifetime that holds at a time by the stamps of the key's counter.
    #[must_use]
    pub fn with_counter(mut self, counter: &State, now_ms: u64) -> Self {
        // With `as_of_ms`, `hides` also hides the strings whose own end has passed.
        if siblings(counter).any(|sibling| self.has_outlived(sibling, now_ms)) {
            self.as_of_ms = now_ms;
        }

        // A string that is later than the lifetime knows brings its own end.
        if let Some(string) = self.ending_string(counter)
            && string.time.millis() > self.string_ms
        {
            let Stamp { origin_ms, end, .. } = Stamp::of(string);
            return self
                .with_string(string.time.millis(), origin_ms)
                .ending(end);
        }

        // After a delete, the additions that it has not seen give the key their end.
        if !self.follows_delete || planted::is("survivor-endless") {
            return self;
        }
        let survivors = siblings(counter).filter(|sibling| !self.hides(sibling));
        self.ending(end_of_additions(survivors)).at(now_ms)
    }

    /// Returns the string that readers get of a counter, if it has an end of its own.
    #[must_use]
    pub fn ending_string(self, counter: &State) -> Option<&Value> {
        let is_shown = |value: &Value| Form::of(value) == Form::Bytes && !self.hides(value);
        let shown = counter.values().filter(|(_, value)| is_shown(value));

        let (_, last) = shown.max_by_key(|(dot, value)| (value.time, **dot))?;
        (Stamp::of(last).end != End::Unset).then_some(last)
    }

    /// Returns whether a sibling is hidden by its own stamp.
    pub(super) fn hides_by_stamp(self, sibling: &Value) -> bool {
        let is_deleted_save = self.deleted_ms > 0
            && (1..=self.deleted_ms).contains(&Stamp::of(sibling).origin_ms)
            && !planted::is("save-outlives-delete");
        is_deleted_save || self.as_of_ms > 0 && self.has_outlived(sibling, self.as_of_ms)
    }

    /// Returns whether a sibling is a string that this lifetime does not know, and that has ended.
    fn has_outlived(self, sibling: &Value, now_ms: u64) -> bool {
        sibling.time.millis() > self.string_ms
            && Form::of(sibling) == Form::Bytes
            && matches!(Stamp::of(sibling).end, End::At(end_ms) if end_ms <= now_ms)
            && !planted::is("own-end-ignored")
    }
}

/// Returns the time after which the tombstone of a sibling needs no grace time, if there is one.
///
/// For a string that is its own end, at which it is hidden unless a lifetime says otherwise. For a
/// *brief* lifetime, whose key has only strings that end, it is when nothing is left to hide.
pub(crate) fn ends_by_ms(sibling: &Value) -> Option<u64> {
    if let Some(lifetime) = Lifetime::decode(sibling) {
        let end_ms = lifetime.expires_ms().unwrap_or(sibling.time.millis());
        return lifetime.is_brief.then_some(end_ms);
    }

    match Stamp::of(sibling).end {
        End::At(end_ms) if Form::of(sibling) == Form::Bytes => Some(end_ms),
        _ => None,
    }
}

/// Returns the latest end that the additions among these siblings have seen.
fn end_of_additions<'a>(siblings: impl IntoIterator<Item = &'a Value>) -> End {
    let totals = siblings
        .into_iter()
        .filter(|sibling| Form::of(sibling) == Form::Totals);
    let ends = totals.map(|sibling| Stamp::of(sibling).end);
    ends.max().unwrap_or_default()
}
