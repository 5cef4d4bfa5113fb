//! The Redis commands on single members of sorted sets; those on ranges are in `ranges`. `words`
//! has the name of a command, then its arguments.
//!
//! `key.search` returns the set, and counts the work of that many look-ups against the limit of the
//! request. `key.change` returns it for a write, if the new size fits the limit of values.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::members::{Members, random, scan};
use super::{Outcome, each, len, one, pop_from_first_key};
use crate::Group::SortedSets;
use crate::cost::WRITE_SEARCHES;
use crate::errors::{self, error};
use crate::number::{pop_count, score};
use crate::options::Keyword;
use crate::value::{Collection, Scored, SortedSet};
use crate::{Key, Reply, Spec};

pub(super) const COMMANDS: &[Spec] = &[
    SortedSets.write("zadd", -4, |key, words| zadd(key, words, false)),
    SortedSets.write("zincrby", 4, |key, words| zadd(key, words, true)),
    SortedSets.write("zrem", -3, zrem),
    SortedSets.write("zpopmin", -2, |key, words| zpop(key, words, false)),
    SortedSets.write("zpopmax", -2, |key, words| zpop(key, words, true)),
    SortedSets.write("zmpop", -4, zmpop).keys_counted_at(1),
    SortedSets.read("zscore", 3, |key, words| one(key, words, score_of)),
    SortedSets.read("zmscore", -3, |key, words| each(key, words, score_of)),
    SortedSets.read("zrank", 3, |key, words| zrank(key, words, false)),
    SortedSets.read("zrevrank", 3, |key, words| zrank(key, words, true)),
    SortedSets.read("zcard", 2, len::<SortedSet>),
    SortedSets.read("zrandmember", -2, random::<SortedSet>),
    SortedSets.read("zscan", -3, scan::<SortedSet>),
];

impl Members for SortedSet {
    const WITH_VALUES: Option<&[u8]> = Some(b"withscores");

    fn members(&self) -> impl Iterator<Item = &[u8]> {
        self.names()
    }

    fn entries(&self, ranks: Range<usize>) -> impl Iterator<Item = (Reply, Reply)> {
        self.range(ranks).map(pair)
    }
}

/// The options of `ZADD`.
#[derive(Default)]
struct Flags {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    ch: bool,
    incr: bool,
}

impl Flags {
    /// Notes an option. Returns whether the word is one.
    fn set(&mut self, word: &[u8]) -> bool {
        match &*Keyword::new(word) {
            b"nx" => self.nx = true,
            b"xx" => self.xx = true,
            b"gt" => self.gt = true,
            b"lt" => self.lt = true,
            b"ch" => self.ch = true,
            b"incr" => self.incr = true,
            _ => return false,
        }
        true
    }

    fn check(&self, members: usize) -> Result<(), Reply> {
        Err(if self.nx && self.xx {
            error("ERR XX and NX options at the same time are not compatible")
        } else if u8::from(self.nx) + u8::from(self.gt) + u8::from(self.lt) > 1 {
            error("ERR GT, LT, and/or NX options at the same time are not compatible")
        } else if self.incr && members > 1 {
            error("ERR INCR option supports a single increment-element pair")
        } else {
            return Ok(());
        })
    }

    /// Returns the score that a member gets, or `None` if an option leaves the member alone.
    fn new_score(&self, old: Option<f64>, given: f64) -> Result<Option<f64>, Reply> {
        let Some(old) = old else {
            return Ok((!self.xx).then_some(given));
        };
        let new = if self.incr { old + given } else { given };
        if new.is_nan() && !self.nx {
            return Err(error("ERR resulting score is not a number (NaN)"));
        }
        let is_refused = self.nx || (self.gt && new <= old) || (self.lt && new >= old);
        Ok((!is_refused).then_some(new))
    }
}

fn zadd(key: &mut Key, words: &[Bytes], incr: bool) -> Outcome {
    let mut flags = Flags {
        incr,
        ..Flags::default()
    };
    let options = words[2..].iter().take_while(|word| flags.set(word)).count();
    let (pairs @ [_, ..], []) = words[2 + options..].as_chunks() else {
        return Err(errors::SYNTAX);
    };
    flags.check(pairs.len())?;
    let scored = pairs
        .iter()
        .map(|[word, member]| Ok((score(word)?, member)));
    let scored: Vec<_> = scored.collect::<Result<_, Reply>>()?;

    let set = key.search::<SortedSet>(WRITE_SEARCHES * pairs.len())?;
    // The changes are collected first, so that a command that fails changes nothing.
    let mut changes = BTreeMap::new();
    let mut count = 0;
    let mut added_bytes = 0;
    let mut last_score = None;
    for (given, member) in scored {
        // A member may be named twice, and then has the score from its earlier pair.
        let old = changes.get(member).copied().or_else(|| set.score(member));
        last_score = flags.new_score(old, given)?;
        if let Some(new) = last_score.filter(|new| Some(*new) != old) {
            changes.insert(member, new);
            count += i64::from(old.is_none() || flags.ch);
            added_bytes += old.map_or(SortedSet::size_of(member), |_| 0);
        }
    }
    if !changes.is_empty() {
        let set = key.change::<SortedSet>(added_bytes, 0)?;
        changes
            .into_iter()
            .for_each(|(member, score)| set.insert(member, score));
    }
    Ok(if flags.incr {
        last_score.map_or(Reply::Null, Reply::Double)
    } else {
        Reply::Integer(count)
    })
}

fn zrem(key: &mut Key, words: &[Bytes]) -> Outcome {
    key.search::<SortedSet>(words.len() - 2)?;
    key.remove(|set: &mut SortedSet| words[2..].iter().for_each(|member| set.remove(member)))
}

/// Returns the replies with a member and its score.
fn pair(scored: Scored) -> (Reply, Reply) {
    (Reply::Bulk(scored.member), Reply::Double(scored.score))
}

/// Removes the members with the lowest or highest scores, and returns them in that order.
fn pop(key: &mut Key, is_max: bool, count: usize) -> Result<Vec<(Reply, Reply)>, Reply> {
    // At most as many as the set has. Fails unless two replies for each would fit.
    let count = key.expect_elements::<SortedSet>(count, 2)?;
    key.search::<SortedSet>(count)?;
    key.shrink(|set: &mut SortedSet| {
        let pop = |_| set.take(if is_max { set.len() - 1 } else { 0 });
        (0..count).map(pop).map(pair).collect()
    })
}

fn zpop(key: &mut Key, words: &[Bytes], is_max: bool) -> Outcome {
    let count = pop_count(words)?;
    let popped = pop(key, is_max, count.unwrap_or(1))?;
    Ok(match count {
        Some(_) => Reply::Pairs(popped),
        None => Reply::Array(popped.into_iter().flat_map(<[_; 2]>::from).collect()),
    })
}

fn zmpop(key: &mut Key, words: &[Bytes]) -> Outcome {
    pop_from_first_key(key, words, ["min", "max"], |key, is_max, count| {
        let popped = pop(key, is_max, count)?.into_iter();
        Ok(popped
            .map(|(member, score)| Reply::Array(vec![member, score]))
            .collect())
    })
}

fn score_of(set: &SortedSet, member: &Bytes) -> Reply {
    set.score(member).map_or(Reply::Null, Reply::Double)
}

fn zrank(key: &mut Key, words: &[Bytes], is_reverse: bool) -> Outcome {
    let rank = key.rank(&words[2], is_reverse)?;
    Ok(rank.map_or(Reply::Null, Reply::count))
}
