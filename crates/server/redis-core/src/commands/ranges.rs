//! The Redis commands on ranges of sorted sets, such as `ZRANGE` and `ZCOUNT`. Each first turns its
//! range into *ranks*, the positions of members from the lowest score on. `words` has the name of a
//! command, then its arguments.
//!
//! `key.search` returns the set, and counts the work of that many look-ups against the limit of the
//! request.

use std::ops::Range;

use bytes::Bytes;

use self::By::{Lex, Rank, Score};
use super::Outcome;
use super::members::select;
use crate::Group::SortedSets;
use crate::errors::{self, error};
use crate::number::{magnitude, parse, positions};
use crate::options::Options;
use crate::value::{Collection, SortedSet};
use crate::{Key, Reply, Spec, integer};

pub(super) const COMMANDS: &[Spec] = &[
    SortedSets.read("zrange", -4, |key, words| range(key, words, None, None)),
    SortedSets.read("zrevrange", -4, |key, words| {
        range(key, words, Some(Rank), Some(true))
    }),
    SortedSets.read("zrangebyscore", -4, |key, words| {
        range(key, words, Some(Score), Some(false))
    }),
    SortedSets.read("zrevrangebyscore", -4, |key, words| {
        range(key, words, Some(Score), Some(true))
    }),
    SortedSets.read("zrangebylex", -4, |key, words| {
        range(key, words, Some(Lex), Some(false))
    }),
    SortedSets.read("zrevrangebylex", -4, |key, words| {
        range(key, words, Some(Lex), Some(true))
    }),
    SortedSets.read("zcount", 4, |key, words| count(key, words, Score)),
    SortedSets.read("zlexcount", 4, |key, words| count(key, words, Lex)),
    SortedSets.write("zremrangebyrank", 4, |key, words| remove(key, words, Rank)),
    SortedSets.write("zremrangebyscore", 4, |key, words| {
        remove(key, words, Score)
    }),
    SortedSets.write("zremrangebylex", 4, |key, words| remove(key, words, Lex)),
];

/// What the two ends of a range are.
#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Lex,
}

/// A place between two members. The flag says whether the equal ones are below it.
enum Cut<'a> {
    Start,
    Score(f64, bool),
    Member(&'a [u8], bool),
    End,
}

impl<'a> Cut<'a> {
    /// Parses one end of a range. A leading `(` excludes the members that are equal to it.
    fn parse(word: &'a [u8], by: By, is_max: bool) -> Result<Self, Reply> {
        // An empty number is 0 to the parser of Redis.
        let score = |text: &[u8], is_after| {
            let score = if text.is_empty() {
                Some(0.0)
            } else {
                parse(text.trim_ascii_start())
            };
            let score = score.filter(|score: &f64| !score.is_nan());
            Ok(Self::Score(
                score.ok_or(error("ERR min or max is not a float"))?,
                is_after,
            ))
        };
        match (by, word) {
            (Lex, b"-") => Ok(Self::Start),
            (Lex, b"+") => Ok(Self::End),
            (Lex, [b'(', member @ ..]) => Ok(Self::Member(member, !is_max)),
            (Lex, [b'[', member @ ..]) => Ok(Self::Member(member, is_max)),
            (Lex, _) => Err(error("ERR min or max not valid string range item")),
            (_, [b'(', text @ ..]) => score(text, !is_max),
            (_, text) => score(text, is_max),
        }
    }

    /// Returns whether the cut lies above this member.
    fn is_above(&self, score: f64, member: &[u8]) -> bool {
        match *self {
            Self::Start => false,
            Self::Score(cut, is_after) => score < cut || (is_after && score == cut),
            Self::Member(cut, is_after) => member < cut || (is_after && member == cut),
            Self::End => true,
        }
    }
}

/// Returns the ranks from the lowest score on. A reverse range begins at its high end.
fn ranks(key: &mut Key, words: &[Bytes], by: By, is_reverse: bool) -> Result<Range<usize>, Reply> {
    if by == Rank {
        let first = integer(&words[2])?;
        let last = integer(&words[3])?;
        let len = key.read::<SortedSet>()?.len();
        let Range { start, end } = positions(first, last, len);
        return Ok(if is_reverse {
            len - end..len - start
        } else {
            start..end
        });
    }

    let (min, max) = if is_reverse { (3, 2) } else { (2, 3) };
    let min = Cut::parse(&words[min], by, false)?;
    let max = Cut::parse(&words[max], by, true)?;

    let set = key.search::<SortedSet>(2)?;
    let rank = |cut: Cut| set.count_below(|score, member| cut.is_above(score, member));
    let start = rank(min);
    Ok(start..rank(max).max(start))
}

/// The arguments of `LIMIT`.
#[derive(Clone, Copy)]
struct Limit {
    offset: i64,
    count: i64,
}

/// Returns what `LIMIT` leaves of the ranks. A negative offset leaves none, a negative count all.
fn limited(ranks: Range<usize>, limit: Limit, is_reverse: bool) -> Range<usize> {
    let at_most = |number: i64, len: usize| {
        if number < 0 {
            len
        } else {
            magnitude(number).min(len)
        }
    };
    let skipped = at_most(limit.offset, ranks.len());
    let len = at_most(limit.count, ranks.len() - skipped);
    let start = if is_reverse {
        ranks.end - skipped - len
    } else {
        ranks.start + skipped
    };
    start..start + len
}

/// Runs `ZRANGE`. The older commands say in their name what it takes as options.
fn range(
    key: &mut Key,
    words: &[Bytes],
    mut by: Option<By>,
    mut is_reverse: Option<bool>,
) -> Outcome {
    let mut with_scores = false;
    let mut limit = Limit {
        offset: 0,
        count: -1,
    };
    let mut options = Options::new(&words[4..]);
    while let Some(option) = options.next() {
        match &*option {
            b"withscores" => with_scores = true,
            b"rev" if is_reverse.is_none() => is_reverse = Some(true),
            b"byscore" if by.is_none() => by = Some(Score),
            b"bylex" if by.is_none() => by = Some(Lex),
            b"limit" => {
                let offset = options.value()?;
                let count = options.value()?;
                limit = Limit {
                    offset: integer(offset)?,
                    count: integer(count)?,
                };
            }
            _ => return Err(errors::SYNTAX),
        }
    }

    let by = by.unwrap_or(Rank);
    let is_reverse = is_reverse.unwrap_or(false);
    if by == Rank && limit.count != -1 {
        return Err(error(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if by == Lex && with_scores {
        return Err(error(
            "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
        ));
    }

    let mut ranks = ranks(key, words, by, is_reverse)?;
    if by != Rank {
        ranks = limited(ranks, limit, is_reverse);
    }

    Ok(if with_scores {
        let pairs = select::<SortedSet, _>(key, ranks, |member, score| (member, score))?;
        Reply::Pairs(directed(pairs, is_reverse))
    } else {
        let members = select::<SortedSet, _>(key, ranks, |member, _| member)?;
        Reply::Array(directed(members, is_reverse))
    })
}

fn directed<T>(mut items: Vec<T>, is_reverse: bool) -> Vec<T> {
    if is_reverse {
        items.reverse();
    }
    items
}

fn count(key: &mut Key, words: &[Bytes], by: By) -> Outcome {
    Ok(Reply::count(ranks(key, words, by, false)?.len()))
}

fn remove(key: &mut Key, words: &[Bytes], by: By) -> Outcome {
    let ranks = ranks(key, words, by, false)?;
    key.search::<SortedSet>(ranks.len())?;
    key.remove(|set: &mut SortedSet| {
        for rank in ranks.rev() {
            set.take(rank);
        }
    })
}
