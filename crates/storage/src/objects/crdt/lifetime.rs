//! The expiry of a whole counter, set or map.
//!
//! A key that expires has one more item, its *lifetime*. That hides each sibling of an element that
//! was written before the key last expired. No element is rewritten when the lifetime changes, and a
//! write after the expiry stays, even if its node could not read the lifetime.
//!
//! Each sibling of the item has an empty body, and the content type
//! `crdt/lifetime;START;END;SWEPT`: a time, then a time, `unset` or `never`, then `true` or `false`.
//! Once the key has had a string, `;` and the time of that follow. Format 10 may add
//! `;ORIGIN;DELETED;FOLLOWS_DELETE;BRIEF`: two times, and twice `true` or `false`. Format 11 may add
//! `;SINCE`, a time. A tombstone has it too, and so hides old copies until it is collected.
//!
//! A *string* is a value of Redis `SET`, which is stored in the key's counter. A *save* is a string
//! of `SET ... XX`, and its *origin* is the time of the plain string from which it descends; see
//! `stamp`. The *sweep* removes the hidden elements in the background. The *grace time* is how long
//! a tombstone is kept. Formats 10 and 11 are versions of the store's data format.
//!
//! A *life* of a key lasts from its *start*, the last expiry, to its *end*, the next one. To
//! *extend* it is to set a later end. A delete of a string is stored as a start 1 ms after it.
//!
//! Invariant: the lifetime of a string that has ended changes nothing in the next life of its key.
//! Its tombstone has no grace time, so an old copy may return as a sibling of any later lifetime.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::fmt;
use std::sync::Arc;

use dynamokv_vclock::HybridTime;
use smallvec::SmallVec;

use super::{replacing, siblings};
use crate::planted;
use crate::{ObjectKey, Result, State, Value};

/// The sort key of a lifetime. It comes before those of all elements.
pub const LIFETIME_SORT: &[u8] = b"\xffcrdt\x01!";

/// The beginning of the content type of each of its siblings.
const LIFETIME: &str = "crdt/lifetime;";

/// If a key has hidden elements and a new end, their sweep is due this long before its start. That
/// cancels the usual wait before a sweep, or a key that expires every few seconds would never be
/// swept.
const LEFTOVERS_EARLY_MS: u64 = 60_000;

/// Returns whether the key is that of a lifetime.
#[inline]
#[must_use]
pub fn is_lifetime(key: &ObjectKey) -> bool {
    key.sort().is_some_and(|sort| sort == LIFETIME_SORT)
}

/// When a key expires. Of concurrent ends the greatest wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums)]
pub enum End {
    /// No caller has set or removed an expiry.
    #[default]
    Unset,
    /// In milliseconds since the Unix epoch.
    At(u64),
    /// A caller has removed the expiry.
    Never,
}

impl End {
    pub(super) fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "unset" => Self::Unset,
            "never" => Self::Never,
            end_ms => Self::At(end_ms.parse().ok()?),
        })
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unset => f.write_str("unset"),
            Self::At(end_ms) => end_ms.fmt(f),
            Self::Never => f.write_str("never"),
        }
    }
}

/// The span of time whose writes a key shows. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lifetime {
    /// When the key expired before it was written again; 0 if it did not.
    pub start_ms: u64,
    /// When the key expires.
    pub end: End,
    /// Whether all members have removed what was written before the start.
    pub is_swept: bool,
    /// When the key was last set to a string; 0 if it was not. The last string wins, so this
    /// overrides the lifetimes that were written earlier.
    pub string_ms: u64,
    /// The [origin](super::Stamp) of that string if it is a save; otherwise 0.
    pub origin_ms: u64,
    /// The time of the last string that a delete has seen; 0 if there is none. It hides the saves
    /// whose origin is not later.
    pub deleted_ms: u64,
    /// Whether a delete has removed the end. Additions to the counter that the delete has not seen
    /// survive it, and still expire at the end that they have recorded.
    pub follows_delete: bool,
    /// Whether the key has only strings that end, so that its tombstones need no grace time.
    pub is_brief: bool,
    /// When a writer that knew of no end first gave the key one; 0 if that is not recorded. A
    /// lifetime that had ended by then is not extended by this one.
    pub since_ms: u64,
    /// The time of the read, if the counter has a string that this lifetime does not know, and
    /// whose own end has passed; otherwise 0. `with_counter` sets it. Not stored.
    pub(super) as_of_ms: u64,
}

impl Lifetime {
    /// Returns whether a content type states a lifetime.
    #[inline]
    #[must_use]
    pub fn is_in(content_type: &str) -> bool {
        content_type.starts_with(LIFETIME)
    }

    /// Merges the siblings of the item. A state without any gives a lifetime that hides nothing.
    #[must_use]
    pub fn of(state: &State) -> Self {
        // Decode the siblings, and take back the saves that a delete hides.
        let stored = || siblings(state).filter_map(|it| Some((Self::decode(it)?, it.time)));
        let deleted_ms = stored().map(|(it, _)| it.deleted_ms).max().unwrap_or(0);
        let dated = || stored().map(|(it, written)| (it.without_saves(deleted_ms), written));

        // The last string wins. Of a sibling from before it, only a start remains.
        let last = dated().map(|(it, _)| it);
        let last = last.max_by_key(|it| (it.string_ms, it.first_string_ms()));
        let Self {
            string_ms,
            origin_ms,
            ..
        } = last.unwrap_or_default();
        let remains = dated().filter_map(|(it, written)| it.overridden(written, string_ms));

        // An extension takes back an expiry, but not the delete of the last string. So collect the
        // starts that stand for deletes.
        let deletes = dated().map(|(it, _)| it.start_ms);
        let deletes =
            deletes.filter(|start_ms| string_ms > 0 && start_ms.checked_sub(1) == Some(string_ms));
        let deletes = deletes.chain((deleted_ms > 0).then(|| deleted_ms.saturating_add(1)));

        // The siblings that the last string does not override are *standing*. Those that know that
        // string are *informed*.
        let dated_standing =
            || dated().filter(|(it, written)| it.overridden(*written, string_ms).is_none());
        let standing = || dated_standing().map(|(it, _)| it);
        let informed = || standing().filter(|it| it.string_ms == string_ms);

        // An end that is set after the string has ended, and without it, belongs to the next life
        // of the key. The string then counts as deleted.
        let string_end = informed().map(Self::string_end).max().unwrap_or_default();
        let is_next_life = |(it, written): (Self, HybridTime)| {
            (it.string_ms < string_ms || !it.has_string())
                && it.end > string_end
                && (End::At(0)..=End::At(written.millis())).contains(&string_end)
                && !planted::is("ended-string-extended")
        };
        let ended = dated_standing().any(is_next_life);
        let ended = ended.then(|| string_ms.saturating_add(1));
        let least_start_ms = remains.chain(deletes).chain(ended).max().unwrap_or(0);

        // A writer that has missed the last string has seen an earlier one expire, not that one.
        // Its start stays if nothing was left of the string by then.
        let corrected = |mut it: Self| {
            let start_ms = it.start_ms;
            let has_missed = it.string_ms < string_ms && start_ms > string_ms;
            if has_missed && !informed().all(|other| other.is_over(start_ms)) {
                let of_string = Self::longest(informed, 0).at(start_ms);
                it.start_ms = of_string.start_ms.clamp(string_ms, start_ms);
            }
            it
        };

        // A delete that is older than the sweep's tombstone no longer counts. The sweep deletes
        // only the lifetime of a key without an end, so the old copy of that delete must not give
        // the additions an end back.
        let sweeps = siblings(state).filter(|sibling| {
            sibling.is_tombstone() && Self::decode(sibling).is_some_and(|it| it.is_swept)
        });
        let swept_at = sweeps.map(|sibling| sibling.time).max();
        let follows_delete =
            dated_standing().any(|(it, written)| it.follows_delete && Some(written) >= swept_at);

        let lives = Self::in_succession(standing().map(corrected));
        let longest = Self::longest(|| lives.iter().copied(), least_start_ms);
        Self {
            string_ms,
            origin_ms,
            deleted_ms,
            follows_delete: follows_delete && longest.end == End::Unset,
            is_brief: last.is_some() && standing().all(|it| it.is_brief),
            ..longest
        }
    }

    /// Gives each lifetime the start that the earlier ones had when it began. Its writer may not
    /// have seen them, and must not bring back what had expired by then.
    fn in_succession(concurrent: impl Iterator<Item = Self>) -> SmallVec<Self, 2> {
        let mut lives: SmallVec<Self, 2> = concurrent.collect();
        lives.sort_by_key(|it| it.begin_ms());

        for at in 1..lives.len() {
            let (earlier, later) = lives.split_at_mut(at);
            let next = &mut later[0];
            if next.since_ms == 0 || planted::is("ended-key-extended") {
                continue;
            }

            let then = Self::longest(|| earlier.iter().copied(), 0).at(next.since_ms);
            if then.start_ms > next.start_ms {
                next.start_ms = then.start_ms;
                next.is_swept = false;
            }
        }
        lives
    }

    /// Returns the time from which the key is known to be in this life.
    #[must_use]
    pub fn begin_ms(self) -> u64 {
        self.start_ms.max(self.since_ms)
    }

    /// Returns when the last string ends, or by when it has ended.
    fn string_end(self) -> End {
        match self.string_ms {
            0 => End::Unset,
            _ if self.has_string() => self.end,
            _ => End::At(self.start_ms),
        }
    }

    /// Returns whether this sibling keeps nothing at a time, so that it may have been collected.
    fn is_over(self, now_ms: u64) -> bool {
        let left = self.at(now_ms);
        (self.is_brief || self.is_swept) && !left.has_string() && left.end == End::Unset
    }

    /// Takes back the string and the end of a save whose origin was deleted.
    fn without_saves(mut self, deleted_ms: u64) -> Self {
        if (1..=deleted_ms).contains(&self.origin_ms) && self.string_ms > deleted_ms {
            if self.has_string() {
                self.end = End::Unset;
            }
            self.string_ms = deleted_ms;
            self.origin_ms = 0;
        }
        self
    }

    /// Returns the time of the plain string from which the last string descends.
    fn first_string_ms(self) -> u64 {
        match self.origin_ms {
            0 => self.string_ms,
            origin_ms => origin_ms,
        }
    }

    /// Merges concurrent lifetimes, without regard to their strings.
    fn longest<I: Iterator<Item = Self>>(all: impl Fn() -> I, least_start_ms: u64) -> Self {
        let last_start_ms = all().map(|it| it.start_ms).max().unwrap_or(0);

        // A sibling whose end lies beyond the last start is an extension that the writer of that
        // start has missed. The key had not expired then, so the earlier start holds.
        let is_current =
            |it: &Self| it.start_ms == last_start_ms || it.end > End::At(last_start_ms);
        let current = || all().filter(is_current);

        let start_ms = current().map(|it| it.start_ms).min().unwrap_or(0);
        let start_ms = start_ms.max(least_start_ms);
        let ends = current().map(|it| it.end);
        let end = match planted::is("earliest-expiry-wins") {
            true => ends.filter(|end| *end != End::Unset).min(),
            false => ends.max(),
        };
        Self {
            start_ms,
            end: end.unwrap_or_default(),
            is_swept: all().any(|it| it.is_swept && it.start_ms >= start_ms),
            since_ms: current().map(|it| it.since_ms).min().unwrap_or(0),
            ..Self::default()
        }
    }

    /// Returns the start that remains of a sibling which a later string overrides: what had expired
    /// before that string stays hidden. Returns `None` if the string is not later.
    fn overridden(self, written: HybridTime, string_ms: u64) -> Option<u64> {
        let is_earlier = written.millis().max(self.string_ms) < string_ms;
        is_earlier.then(|| self.at(string_ms).start_ms.min(string_ms))
    }

    /// Returns the lifetime that holds at a time. One that has ended is followed by one without an end.
    #[must_use]
    pub fn at(self, now_ms: u64) -> Self {
        match self.end {
            End::At(end_ms) if end_ms <= now_ms => Self {
                start_ms: end_ms.max(self.start_ms),
                end: End::Unset,
                is_swept: false,
                is_brief: false,
                since_ms: 0,
                ..self
            },
            _ => self,
        }
    }

    /// Returns the lifetime with another end.
    #[must_use]
    pub fn ending(self, end: End) -> Self {
        if end == self.end {
            return self;
        }

        Self {
            end,
            follows_delete: false,
            is_brief: self.is_brief && matches!(end, End::At(_)),
            ..self
        }
    }

    /// Returns the lifetime of a string with this time and origin.
    #[must_use]
    pub fn with_string(self, string_ms: u64, origin_ms: u64) -> Self {
        Self {
            string_ms,
            origin_ms,
            follows_delete: false,
            since_ms: 0,
            ..self
        }
    }

    /// Returns the lifetime after a delete that has seen the last string, and one of this time.
    /// That hides these strings and all their saves, for as long as the lifetime is stored.
    #[must_use]
    pub fn without_strings_until(mut self, seen_ms: u64) -> Self {
        let string_ms = self.string_ms.max(seen_ms);
        if string_ms > self.deleted_ms {
            self = self.with_string(string_ms, 0).without_string();
            self.deleted_ms = string_ms;
            self.is_swept = false;
        }
        self
    }

    /// Returns the lifetime of a key that a delete has emptied.
    #[must_use]
    pub fn emptied(self) -> Self {
        Self {
            end: End::Unset,
            follows_delete: true,
            is_brief: true,
            ..self
        }
    }

    /// Returns the sibling by which a sweep says that it is done. It repeats no end, which would
    /// win over a caller that shortens it meanwhile.
    #[must_use]
    pub fn swept(self) -> Self {
        Self {
            end: End::Unset,
            is_swept: true,
            follows_delete: false,
            ..self
        }
    }

    /// Returns the lifetime after a delete. It hides the last string, which may still be on its way
    /// and would otherwise arrive without its end.
    fn without_string(mut self) -> Self {
        if self.has_string() {
            self.start_ms = self.string_ms.saturating_add(1);
            self.is_swept = false;
        }
        self
    }

    /// Returns whether a string was set within this lifetime.
    #[must_use]
    pub fn has_string(self) -> bool {
        self.string_ms >= self.start_ms.max(1)
    }

    /// Returns when the key expires, if it does.
    #[must_use]
    pub fn expires_ms(self) -> Option<u64> {
        match self.end {
            End::At(end_ms) => Some(end_ms),
            End::Unset | End::Never => None,
        }
    }

    /// Returns whether a sibling of an element is a value from before the start, or one that its
    /// [stamp](super::Stamp) ends.
    #[must_use]
    pub fn hides(self, sibling: &Value) -> bool {
        let hides_all = self.start_ms > 0 && planted::is("later-write-expired");
        !sibling.is_tombstone()
            && (sibling.time.millis() < self.start_ms || hides_all || self.hides_by_stamp(sibling))
    }

    /// Returns the state of an element with a tombstone in place of each sibling that is
    /// [hidden](Self::hides). The context stays.
    ///
    /// # Errors
    /// [`Error::InvalidState`](crate::Error::InvalidState) if a sibling has unreadable totals.
    pub fn hide(self, element: State) -> Result<State> {
        let hidden = || siblings(&element).filter(|sibling| self.hides(sibling));
        if hidden().next().is_none() {
            return Ok(element);
        }

        let content_type = replacing(None, hidden())?;
        Ok(element.map(|_, sibling| match self.hides(&sibling) {
            true => Value {
                content_type: content_type.clone(),
                ..Value::tombstone(sibling.time)
            },
            false => sibling,
        }))
    }

    /// Returns the time for a write that has read this lifetime, so that it lies within it however
    /// late the write is applied. Returns `None` if any time does.
    #[must_use]
    pub fn time_of_write(self, now_ms: u64) -> Option<HybridTime> {
        let last_ms = self.expires_ms().map(|end_ms| end_ms.saturating_sub(1));
        let begin_ms = self.begin_ms();
        let within_ms = now_ms.min(last_ms.unwrap_or(u64::MAX)).max(begin_ms);
        (begin_ms > 0 || last_ms.is_some()).then(|| HybridTime::new(within_ms, 0))
    }

    /// Returns the content type of a sibling with this lifetime.
    #[must_use]
    pub fn content_type(self) -> Arc<str> {
        let Self {
            start_ms,
            end,
            is_swept,
            string_ms,
            origin_ms,
            deleted_ms,
            follows_delete,
            is_brief,
            since_ms,
            as_of_ms: _,
        } = self;

        let of_strings =
            || format!(";{string_ms};{origin_ms};{deleted_ms};{follows_delete};{is_brief}");
        let rest = if since_ms > 0 {
            format!("{};{since_ms}", of_strings())
        } else if origin_ms > 0 || deleted_ms > 0 || follows_delete || is_brief {
            of_strings()
        } else if string_ms > 0 {
            format!(";{string_ms}")
        } else {
            String::new()
        };
        format!("{LIFETIME}{start_ms};{end};{is_swept}{rest}").into()
    }

    /// Returns from when on the item has something to remove: elements, or else itself. Returns
    /// `None` if it is deleted.
    #[must_use]
    pub fn due_ms(state: &State) -> Option<u64> {
        let values = siblings(state).filter(|sibling| !sibling.is_tombstone());
        let written_ms = values.map(|value| value.time.millis()).max()?;

        let lifetime = Self::of(state);
        let has_leftovers = lifetime.start_ms > 0 && !lifetime.is_swept;
        Some(match lifetime.expires_ms() {
            Some(_) if has_leftovers => lifetime.start_ms.saturating_sub(LEFTOVERS_EARLY_MS),
            Some(end_ms) => end_ms,
            None => written_ms,
        })
    }

    /// Returns whether a sibling adds nothing to a merge that has this one.
    pub(super) fn includes(self, other: Self, written: HybridTime) -> bool {
        // A delete may yet take this string back, and leave the other.
        if self.deleted_ms < other.deleted_ms || self.first_string_ms() < other.first_string_ms() {
            return false;
        }
        if let Some(start_ms) = other.overridden(written, self.string_ms) {
            return start_ms <= self.start_ms;
        }

        self.start_ms == other.start_ms
            && self.since_ms <= other.since_ms
            && self.end >= other.end
            && self.is_swept >= other.is_swept
            && self.string_ms >= other.string_ms
            && self.follows_delete >= other.follows_delete
    }

    pub(super) fn decode(sibling: &Value) -> Option<Self> {
        let text = sibling.content_type.as_ref()?.strip_prefix(LIFETIME)?;
        let mut fields = text.split(';');

        Some(Self {
            start_ms: fields.next()?.parse().ok()?,
            end: End::parse(fields.next()?)?,
            is_swept: fields.next()?.parse().ok()?,
            string_ms: fields.next().unwrap_or("0").parse().ok()?,
            origin_ms: fields.next().unwrap_or("0").parse().ok()?,
            deleted_ms: fields.next().unwrap_or("0").parse().ok()?,
            follows_delete: fields.next() == Some("true"),
            is_brief: fields.next() == Some("true"),
            since_ms: fields.next().unwrap_or("0").parse().ok()?,
            as_of_ms: 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn merged(concurrent: &[Lifetime]) -> Lifetime {
        let mut state = State::new();
        for (node, lifetime) in (0..).zip(concurrent) {
            let value = Value {
                content_type: Some(lifetime.content_type()),
                ..Value::new(HybridTime(0), "")
            };
            let dot = Dot::new(ActorId::new(node, Epoch(1)), 1);
            state.join(State::delta(dot, value, &CausalContext::new()));
        }
        Lifetime::of(&state)
    }

    /// Returns the lifetime of a writer that has read none.
    fn life(since_ms: u64, end_ms: u64) -> Lifetime {
        Lifetime {
            since_ms,
            end: End::At(end_ms),
            ..Lifetime::default()
        }
    }

    fn any_lifetime() -> impl Strategy<Value = Lifetime> {
        (0..4_u64, 0..6_u64, any::<bool>()).prop_map(|(start_ms, length_ms, is_swept)| {
            let end = match length_ms {
                0 => End::Unset,
                5 => End::Never,
                _ => End::At(start_ms + length_ms),
            };
            Lifetime {
                start_ms,
                end,
                is_swept,
                ..Lifetime::default()
            }
        })
    }

    #[test]
    fn the_format_is_stable() {
        let texts = [End::Unset, End::At(9), End::Never]
            .map(|end| Lifetime::default().ending(end).content_type().to_string());
        assert_eq!(
            texts,
            [
                "crdt/lifetime;0;unset;false",
                "crdt/lifetime;0;9;false",
                "crdt/lifetime;0;never;false"
            ]
        );

        let deleted = Lifetime::default().without_strings_until(4).emptied();
        let saved = Lifetime::default().with_string(6, 3);
        let dated = life(2, 9);
        for (lifetime, text) in [
            (deleted, "crdt/lifetime;5;unset;false;4;0;4;true;true"),
            (saved, "crdt/lifetime;0;unset;false;6;3;0;false;false"),
            (dated, "crdt/lifetime;0;9;false;0;0;0;false;false;2"),
        ] {
            assert_eq!(&*lifetime.content_type(), text);
            assert_eq!(merged(&[lifetime]), lifetime);
        }
    }

    #[test]
    fn the_last_string_has_its_own_end_and_revives_nothing() {
        let string = |string_ms, end| Lifetime {
            string_ms,
            end,
            ..Lifetime::default()
        };
        let last = string(5, End::At(7));
        assert_eq!(&*last.content_type(), "crdt/lifetime;0;7;false;5");

        assert_eq!(merged(&[string(1, End::At(9)), last]), last);
        assert_eq!(merged(&[string(1, End::At(3)), last]).start_ms, 3);
    }

    proptest! {
        /// The oracle makes the same writes one after the other, each with full knowledge.
        #[test]
        fn writers_that_read_no_lifetime_neither_end_a_key_nor_revive_it(
            mut writes in vec((1..30_u64, 1..9_u64), 1..7),
        ) {
            let concurrent = writes.iter().map(|(at_ms, ttl_ms)| life(*at_ms, at_ms + ttl_ms));
            let merged = merged(&Vec::from_iter(concurrent));

            writes.sort_unstable();
            let mut expected = Lifetime::default();
            for (at_ms, ttl_ms) in writes {
                expected = expected.at(at_ms);
                expected.end = expected.end.max(End::At(at_ms + ttl_ms));
            }
            prop_assert_eq!((merged.start_ms, merged.end), (expected.start_ms, expected.end));
        }

        #[test]
        fn a_write_is_shown_until_the_end_that_it_has_read(
            all in vec(any_lifetime(), 1..5),
            written_ms in 0..9_u64,
            now_ms in 3..9_u64,
        ) {
            let read = all[0];
            let time = read.time_of_write(written_ms).unwrap_or(HybridTime::new(written_ms, 0));
            let write = Value::new(time, "");

            if read.end > End::At(now_ms) {
                prop_assert!(!merged(&all).at(now_ms).hides(&write));
            }
            let has_ended = read.expires_ms().is_some_and(|end_ms| end_ms <= now_ms);
            prop_assert_eq!(merged(&[read]).at(now_ms).hides(&write), has_ended);
        }

        #[test]
        fn a_sibling_that_another_includes_changes_no_merge(all in vec(any_lifetime(), 2..8)) {
            let (first, others) = all.split_first().unwrap();
            if others.iter().any(|other| other.includes(*first, HybridTime(0))) {
                prop_assert_eq!(merged(&all), merged(others));
            }
        }
    }
}
