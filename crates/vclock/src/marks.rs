//! Marks: what a causal context records about its writes besides their dots.
//!
//! A *dot* is the id of a write, and can only name one that has been seen. Marks also reach writes
//! that have not: a *cut* replaces all writes before a time, and a replaced request takes all its
//! *attempts* (its first execution and its retries) along. Marks merge like the dots, in any order.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::inline::InlineVec;
use crate::{Actor, ActorId, Dot, Error, HybridTime, varint, wire};

/// Metadata of a write, for last-writer-wins, expiry and retries. See
/// [`Siblings::marked_delta`](crate::Siblings::marked_delta).
///
/// A mark lets a write replace values that it has not seen. Merge such states with `join_marked`,
/// because plain `join` keeps the values that the marks should replace. A context remembers the 4
/// latest replaced requests, and the 16 latest retries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mark {
    /// The write replaces all values before this time, seen or not. At the same time, it replaces
    /// those with a lower dot.
    pub cut: Option<HybridTime>,
    /// When its value is gone at the latest, in milliseconds since the Unix epoch; `None` for never.
    pub expires_ms: Option<u64>,
    /// The request, if that may be carried out more than once.
    pub attempt: Option<Attempt>,
}

/// One execution of a request that its sender may retry elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Attempt {
    /// The same in all attempts of the request.
    pub id: u64,
    /// When it was made.
    pub time: HybridTime,
    /// The idempotency window in seconds. Attempts that are further apart belong to two requests
    /// that have used one id.
    pub window_s: u64,
    /// Whether the request is known to have had another attempt.
    #[cfg_attr(feature = "serde", serde(rename = "is_repeat"))]
    pub is_retry: bool,
}

impl Attempt {
    /// A context remembers so many of the latest requests whose values were replaced.
    pub const LATEST_MAX: usize = 4;
    /// Beside them, it remembers so many of the latest that are known to have been retried.
    pub const RETRIES_MAX: usize = 16;

    /// Creates an attempt that is not known to be a retry.
    pub const fn new(id: u64, time: HybridTime, window_s: u64) -> Self {
        Self {
            id,
            time,
            window_s,
            is_retry: false,
        }
    }

    fn is_same_request(&self, other: &Self) -> bool {
        let window_ms = self.window_s.max(other.window_s).saturating_mul(1_000);
        self.id == other.id && self.time.millis().abs_diff(other.time.millis()) <= window_ms
    }

    fn merge(&mut self, other: &Self) {
        self.time = self.time.max(other.time);
        self.window_s = self.window_s.max(other.window_s);
        self.is_retry |= other.is_retry;
    }

    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice([self.id.to_le_bytes(), self.time.0.to_le_bytes()].as_flattened());
        let window_s = self.window_s.min(u64::MAX >> 1);
        varint::put(out, window_s << 1 | u64::from(self.is_retry));
    }

    #[inline(always)]
    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        let id = take_u64(input)?;
        let time = HybridTime(take_u64(input)?);
        let packed = varint::take(input, FIELD)?;
        Ok(Self {
            id,
            time,
            window_s: packed >> 1,
            is_retry: packed & 1 == 1,
        })
    }
}

/// The marks of all writes of a context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Marks<A = ActorId> {
    /// The greatest cut, with the dot of its write.
    pub(crate) cut: Option<(HybridTime, Dot<A>)>,
    /// The latest expiry; `None` if a write had none, or no mark.
    pub(crate) expires_by_ms: Option<u64>,
    /// The attempts whose values are not known to be replaced, ascending by dot.
    pub(crate) live: InlineVec<(Dot<A>, Attempt), INLINE_LIVE>,
    /// The requests whose values were replaced, ascending by id. The oldest are forgotten.
    pub(crate) replaced: InlineVec<Attempt, INLINE_REPLACED>,
}

/// While an overwrite is joined, each list has one attempt more than before and after.
const INLINE_LIVE: usize = 2;
const INLINE_REPLACED: usize = Attempt::LATEST_MAX + 1;

impl<A: Ord + Clone> Marks<A> {
    /// What is known of writes without marks.
    pub(crate) const fn new() -> Self {
        Self {
            cut: None,
            expires_by_ms: None,
            live: InlineVec::new(),
            replaced: InlineVec::new(),
        }
    }

    /// Returns whether these are the marks of [`Self::new`].
    pub(crate) fn is_empty(&self) -> bool {
        self.live.is_empty()
            && self.replaced.is_empty()
            && self.cut.is_none()
            && self.expires_by_ms.is_none()
    }

    /// Returns the latest time of a write that is known.
    pub(crate) fn latest(&self) -> Option<HybridTime> {
        let live = self.live.iter().map(|(_, attempt)| attempt);
        let attempts = live.chain(self.replaced.iter()).map(|attempt| attempt.time);
        attempts.chain(self.cut.as_ref().map(|cut| cut.0)).max()
    }

    /// Returns whether the value of another attempt of this request was replaced.
    pub(crate) fn is_replaced(&self, attempt: &Attempt) -> bool {
        let mut replaced = self.replaced.iter();
        replaced.any(|other| other.is_same_request(attempt))
    }

    /// Adds a write that has seen all others.
    pub(crate) fn add(&mut self, dot: &Dot<A>, mark: &Mark) {
        self.cut = self.cut.take().max(mark.cut.map(|cut| (cut, dot.clone())));
        self.expires_by_ms = later(self.expires_by_ms, mark.expires_ms);
        // An attempt may have seen the value of another attempt of its own request. Marking that
        // request as replaced would remove this attempt's value too.
        let is_own = |seen: &Attempt| mark.attempt.is_some_and(|own| own.is_same_request(seen));
        let mut own = mark.attempt;
        for (_, seen) in core::mem::take(&mut self.live).iter() {
            match &mut own {
                Some(own) if is_own(seen) => own.is_retry = true,
                _ => self.replace(seen),
            }
        }
        self.forget_oldest();
        if let Some(own) = own {
            self.live.push((dot.clone(), own));
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        if other.cut > self.cut {
            self.cut.clone_from(&other.cut);
        }
        self.expires_by_ms = later(self.expires_by_ms, other.expires_by_ms);
        for (dot, attempt) in other.live.iter() {
            match self.live.binary_search_by_key(&dot, |(at, _)| at) {
                Ok(at) => self.live[at].1.merge(attempt),
                Err(at) => self.live.insert(at, (dot.clone(), *attempt)),
            }
        }
        other.replaced.iter().for_each(|other| self.replace(other));
        self.forget_oldest();
    }

    /// Notes that the request with this id was retried.
    pub(crate) fn note_retry(&mut self, id: u64) {
        let live = self.live.iter_mut().map(|(_, attempt)| attempt);
        for attempt in live.chain(self.replaced.iter_mut()) {
            attempt.is_retry |= attempt.id == id;
        }
    }

    /// Notes that the value of an attempt was replaced. [`Self::forget_oldest`] must follow.
    pub(crate) fn replace(&mut self, attempt: &Attempt) {
        // The list is too short for a binary search to pay.
        let replaced = &mut self.replaced;
        match replaced.iter().position(|known| known.id >= attempt.id) {
            Some(at) if replaced[at].id == attempt.id => replaced[at].merge(attempt),
            Some(at) => replaced.insert(at, *attempt),
            None => replaced.push(*attempt),
        }
    }

    /// Bounds the replaced requests: keeps the `LATEST_MAX` latest, and the `RETRIES_MAX` latest
    /// retries.
    pub(crate) fn forget_oldest(&mut self) {
        let replaced = &mut self.replaced;
        if replaced.len() <= Attempt::LATEST_MAX {
            return;
        }

        // An overwrite leaves one request too many, which is found without sorting. Among equal
        // times, the first has the lowest id.
        if replaced.len() == Attempt::LATEST_MAX + 1 {
            let oldest = replaced.iter().min_by_key(|attempt| attempt.time);
            if let Some(&Attempt {
                id,
                is_retry: false,
                ..
            }) = oldest
            {
                replaced.retain(|attempt| attempt.id != id);
            }
            return;
        }

        replaced.sort_unstable_by_key(|attempt| Reverse((attempt.time, attempt.id)));
        let mut all = 0;
        let mut retries = 0;
        replaced.retain(|attempt| {
            all += 1;
            retries += usize::from(attempt.is_retry);
            all <= Attempt::LATEST_MAX || attempt.is_retry && retries <= Attempt::RETRIES_MAX
        });
        replaced.sort_unstable_by_key(|attempt| attempt.id);
    }

    /// Refuses marks that were read in another form than the canonical one.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), Error> {
        let rule = if self.replaced.len() > Attempt::LATEST_MAX + Attempt::RETRIES_MAX {
            "at most 20 replaced requests are kept"
        } else if !self.live.is_sorted_by(|(a, _), (b, _)| a < b)
            || !self.replaced.is_sorted_by(|a, b| a.id < b.id)
        {
            "attempts must ascend"
        } else if self.is_empty() {
            "empty marks are left out"
        } else {
            return Ok(());
        };
        Err(Error::NotCanonical { field: FIELD, rule })
    }

    /// Upper bound of the encoded size, with dots of [`ActorId`].
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        70 + 56 * self.live.len() + 26 * self.replaced.len()
    }
}

/// Format: `[flags]`, then the cut's time (8 bytes LE) and dot and the expiry (varint), each if set;
/// the count of live attempts, each after its dot; the count of replaced ones, and these. An
/// attempt is `[id, 8 bytes LE][time, 8 bytes LE][twice the window, plus 1 for a retry, varint]`.
impl<A: Actor> Marks<A> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        out.push(flag(self.cut.is_some(), HAS_CUT) | flag(self.expires_by_ms.is_some(), EXPIRES));
        if let Some((time, dot)) = &self.cut {
            out.extend(time.0.to_le_bytes());
            dot.encode_after(None, out);
        }
        if let Some(expires_by_ms) = self.expires_by_ms {
            varint::put(out, expires_by_ms);
        }
        varint::put(out, self.live.len() as u64);
        let mut previous = None;
        for (dot, attempt) in self.live.iter() {
            dot.encode_after(previous, out);
            attempt.encode(out);
            previous = Some(dot);
        }
        varint::put(out, self.replaced.len() as u64);
        self.replaced.iter().for_each(|attempt| attempt.encode(out));
    }

    /// Decodes into a box, since the marks are too large to be moved cheaply.
    pub(crate) fn decode(input: &mut &[u8]) -> Result<Box<Self>, Error> {
        let flags = varint::take_byte(input, FIELD)?;
        let mut marks = Box::new(Self::new());

        if flags & HAS_CUT != 0 {
            let time = HybridTime(take_u64(input)?);
            marks.cut = Some((time, Dot::decode_after(None, input)?));
        }
        if flags & EXPIRES != 0 {
            marks.expires_by_ms = Some(varint::take(input, FIELD)?);
        }

        for _ in 0..wire::take_count(input)? {
            let dot = Dot::decode_after(marks.live.last().map(|(dot, _)| dot), input)?;
            marks.live.push((dot, Attempt::decode(input)?));
        }
        for _ in 0..wire::take_count(input)? {
            marks.replaced.push(Attempt::decode(input)?);
        }

        // Refuse all but the one canonical encoding.
        if flags & !(HAS_CUT | EXPIRES) != 0 {
            let rule = "only known flags are set";
            return Err(Error::NotCanonical { field: FIELD, rule });
        }
        marks.check()?;
        Ok(marks)
    }
}

/// Returns the later of two expiries, where `None` is never.
fn later(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    Some(one?.max(other?))
}

#[inline]
fn take_u64(input: &mut &[u8]) -> Result<u64, Error> {
    let split = input.split_first_chunk();
    let (bytes, rest) = split.ok_or(Error::Truncated { field: FIELD })?;
    *input = rest;
    Ok(u64::from_le_bytes(*bytes))
}

const FIELD: &str = "marks";
const HAS_CUT: u8 = 1;
const EXPIRES: u8 = 2;

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_latest_requests_and_the_latest_repeats_are_remembered(
            rounds in prop::collection::vec(
                prop::collection::vec((0..40_u64, 0..6_u64, prop::bool::weighted(0.3)), 1..4),
                0..50,
            ),
        ) {
            let mut marks = Marks::<u64>::new();
            let mut oracle = BTreeMap::new();
            for round in rounds {
                for (id, time, is_retry) in round {
                    let attempt = Attempt { is_retry, ..Attempt::new(id, HybridTime(time), 1) };
                    marks.replace(&attempt);
                    oracle.entry(id).or_insert(attempt).merge(&attempt);
                }
                marks.forget_oldest();

                let all = oracle.clone();
                oracle.retain(|_, own| {
                    let later = all.values().filter(|at| (at.time, at.id) > (own.time, own.id));
                    let later_retries = later.clone().filter(|at| at.is_retry).count();
                    later.count() < Attempt::LATEST_MAX
                        || own.is_retry && later_retries < Attempt::RETRIES_MAX
                });
                prop_assert!(marks.replaced.iter().eq(oracle.values()));
            }
        }
    }

    #[test]
    fn the_format_is_stable() {
        let golden = [
            &b"\x03\x01\0\0\0\0\0\0\0\x02\x03\x04"[..], // flags, cut, expiry
            b"\x01\x05\x06\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x12", // live
            b"\x01\x0a\0\0\0\0\0\0\0\x0b\0\0\0\0\0\0\0\x19", // replaced
        ]
        .concat();

        let mut marks = Marks::<u64>::new();
        marks.cut = Some((HybridTime(1), Dot::new(2, 3)));
        marks.expires_by_ms = Some(4);
        marks
            .live
            .push((Dot::new(5, 6), Attempt::new(7, HybridTime(8), 9)));
        marks.replaced.push(Attempt {
            is_retry: true,
            ..Attempt::new(10, HybridTime(11), 12)
        });

        let mut encoded = Vec::new();
        marks.encode(&mut encoded);
        assert_eq!(encoded, golden);
        assert_eq!(*Marks::decode(&mut &golden[..]).unwrap(), marks);
    }
}
