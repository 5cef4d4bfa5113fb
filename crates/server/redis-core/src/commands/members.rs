//! The Redis commands that hashes, sets and sorted sets have in common: scans and random members.
//!
//! A *member* here is also a field of a hash, and its *rank* is its position in the collection.
//! `words` has the name of a command, then its arguments. Work is *charged* to the key's `meter` in
//! estimated nanoseconds, and fails beyond the *allowance* of the request.
//! `expect_replies` fails early if so many replies would not fit. `refuse` marks an error that
//! Redis would not have had, so that a script which ends with it has no effect.

use std::ops::Range;

use bytes::Bytes;
use fastrand::Rng;

use super::{Outcome, collect_exact};
use crate::cost::{self, ReplySize};
use crate::errors::{self, error};
use crate::glob::matches_within;
use crate::number::{integer_in, magnitude, parse, score_text};
use crate::options::{Keyword, Options};
use crate::value::Decode;
use crate::{Key, Reply, integer};

/// Most steps of matching a pattern in one scan. They take about a second.
const MATCH_STEPS_MAX: u64 = 500_000_000;
const MATCH_STEP_WORK: u64 = 2;

/// A collection of distinct members.
pub(super) trait Members: Decode {
    /// The option that asks for the values of the members, if they have any.
    const WITH_VALUES: Option<&[u8]>;

    /// Returns the members in order.
    fn members(&self) -> impl Iterator<Item = &[u8]>;

    /// Returns the members with these ranks, each with its value or null.
    fn entries(&self, ranks: Range<usize>) -> impl Iterator<Item = (Reply, Reply)>;
}

/// Returns what `part` keeps of each member with these ranks and its value.
pub(super) fn select<T: Members, P>(
    key: &mut Key,
    ranks: Range<usize>,
    part: impl Fn(Reply, Reply) -> P,
) -> Result<Vec<P>, Reply> {
    // A `P` is one reply or a pair of them.
    key.expect_replies(ranks.len() * size_of::<P>() / size_of::<Reply>())?;

    let entries = key.read::<T>()?.entries(ranks.clone());
    Ok(collect_exact(
        ranks.len(),
        entries.map(|(member, value)| part(member, value)),
    ))
}

/// Returns what `part` keeps of each member and its value.
pub(super) fn all<T: Members, P>(
    key: &mut Key,
    part: impl Fn(Reply, Reply) -> P,
) -> Result<Vec<P>, Reply> {
    let len = key.read::<T>()?.len();
    ReplySize::of_elements(len as u64)
        .check()
        .map_err(|error| key.refuse(error))?;
    select::<T, P>(key, 0..len, part)
}

/// Runs `HSCAN`, `SSCAN` or `ZSCAN`. The first page has all members.
pub(super) fn scan<T: Members>(key: &mut Key, words: &[Bytes]) -> Outcome {
    let cursor = parse::<i128>(&words[2]).filter(|cursor| cursor.unsigned_abs() <= u64::MAX.into());
    if cursor.is_none() && !words[2].is_empty() {
        return Err(error("ERR invalid cursor"));
    }
    let collection = key.read::<T>()?;
    // Redis does not look at the options for a key that does not exist.
    let pattern = scan_pattern(if collection.len() == 0 {
        &[]
    } else {
        &words[3..]
    })?;
    let ranks = matching::<T>(key, pattern)?;

    let len = ranks.len() * (1 + usize::from(T::WITH_VALUES.is_some()));
    key.expect_replies(len)?;
    let mut page = Vec::with_capacity(len);
    for (member, value) in at_ranks(key.read::<T>()?, &ranks) {
        page.push(member);
        page.extend(T::WITH_VALUES.and(Some(value)));
    }

    // A scan returns scores as strings, also in RESP3.
    for reply in &mut page {
        if let Reply::Double(score) = *reply {
            key.meter.charge(cost::of_printing(score))?;
            *reply = Reply::bulk(score_text(score));
        }
    }
    Ok(Reply::Array(vec![Reply::bulk("0"), Reply::Array(page)]))
}

fn scan_pattern(words: &[Bytes]) -> Result<&[u8], Reply> {
    let mut pattern = &b"*"[..];
    let mut options = Options::new(words);
    while let Some(option) = options.next() {
        match &*option {
            b"match" => pattern = options.value()?,
            b"count" if integer(options.value()?)? > 0 => {}
            _ => return Err(errors::SYNTAX),
        }
    }
    Ok(pattern)
}

/// Returns the ranks of the members that match a pattern.
fn matching<T: Members>(key: &mut Key, pattern: &[u8]) -> Result<Vec<usize>, Reply> {
    let len = key.read::<T>()?.len();
    key.meter.charge(cost::of_visits(len) / 2)?;

    // The match gets one step more than the remaining work pays for, so that running out of steps
    // also exceeds the allowance.
    let steps_max = MATCH_STEPS_MAX.min(key.meter.work_left() / MATCH_STEP_WORK + 1);
    let mut steps = steps_max;
    let mut ranks = Vec::new();
    let ended = key
        .read::<T>()?
        .members()
        .enumerate()
        .try_for_each(|(rank, member)| {
            ranks.extend(matches_within(pattern, member, &mut steps)?.then_some(rank));
            Some(())
        });

    let taken = ended.map_or(steps_max, |()| steps_max - steps);
    key.meter.charge(MATCH_STEP_WORK * taken)?;
    ended.map(|()| ranks).ok_or_else(|| {
        key.refuse(Reply::error(format!(
            "ERR matching the pattern takes more than {MATCH_STEPS_MAX} steps; use a shorter one"
        )))
    })
}

/// Returns the members with these ranks. Consecutive ranks are read as one range.
fn at_ranks(collection: &impl Members, ranks: &[usize]) -> impl Iterator<Item = (Reply, Reply)> {
    let runs = ranks.chunk_by(|rank, next| rank + 1 == *next);
    runs.flat_map(|run| collection.entries(run[0]..run[0] + run.len()))
}

/// Runs `HRANDFIELD`, `SRANDMEMBER` or `ZRANDMEMBER`.
pub(super) fn random<T: Members>(key: &mut Key, words: &[Bytes]) -> Outcome {
    if words.len() > 3 && T::WITH_VALUES.is_none() {
        return Err(errors::SYNTAX);
    }
    let count = words
        .get(2)
        .map(|word| integer_in(word, -i64::MAX..=i64::MAX));
    let count = count.unwrap_or(Ok(1))?;
    let with_values = match words {
        [_, _] | [_, _, _] => false,
        [_, _, _, option] if T::WITH_VALUES == Some(&Keyword::new(option)) => true,
        _ => return Err(errors::SYNTAX),
    };
    if with_values && count.abs() > i64::MAX / 2 {
        return Err(error("ERR value is out of range"));
    }

    let len = key.read::<T>()?.len();
    // A negative count allows the same member to be picked again.
    let may_repeat = count < 0 && len > 0;
    let count = magnitude(count).min(if may_repeat { usize::MAX } else { len });
    ReplySize::of_elements(count as u64)
        .check()
        .map_err(|error| key.refuse(error))?;
    key.meter
        .charge(cost::of_visits(3 * count) + cost::of_bytes(len / 8))?;
    key.expect_replies(count * (1 + usize::from(with_values)))?;

    let mut rng = key.rng();
    let ranks = match may_repeat {
        true => (0..count).map(|_| below(len, &mut rng)).collect(),
        false => pick_distinct(len, count, &mut rng),
    };
    let mut picked = at_ranks(key.read::<T>()?, &ranks);
    Ok(match words.len() {
        2 => picked.next().map_or(Reply::Null, |(member, _)| member),
        _ if with_values => Reply::Pairs(collect_exact(count, picked)),
        _ => Reply::Array(collect_exact(count, picked.map(|(member, _)| member))),
    })
}

/// Returns `count` of `len` ranks, by Floyd's sampling. They are shuffled unless they are all.
fn pick_distinct(len: usize, count: usize, rng: &mut Rng) -> Vec<usize> {
    if count == len {
        return (0..len).collect();
    }

    let mut is_picked = vec![false; len];
    let mut ranks = Vec::with_capacity(count);
    for (position, highest) in (len - count..len).enumerate() {
        let drawn = below(highest + 1, rng);
        let rank = if is_picked[drawn] { highest } else { drawn };
        is_picked[rank] = true;
        ranks.push(rank);
        ranks.swap(position, below(position + 1, rng));
    }
    ranks
}

/// Returns a random position. It is the same on processors of 32 and of 64 bits.
pub(super) fn below(len: usize, rng: &mut Rng) -> usize {
    rng.u64(..len as u64) as usize
}
