//! The Redis commands on lists. `words` has the name of a command, then its arguments. A command
//! runs on one key, so where it names several, they are all the same.
//!
//! The key's `meter` limits a request: work is *charged* to it in estimated nanoseconds, and the
//! `expect_` methods fail early if a reply would not fit.
//! `key.change` returns the list for a write, given the bytes that it adds and frees. `key.shrink`
//! deletes the key with its last item.

use std::ops::Range;

use bytes::Bytes;

use super::{Outcome, collect_exact, len, pop_from_first_key};
use crate::Group::Lists;
use crate::cost::{self, ReplySize};
use crate::errors::{self, error};
use crate::number::{at_least, magnitude, pop_count, position, positions};
use crate::options::{Options, is_second};
use crate::value::{Collection, List, element};
use crate::{Key, Reply, Spec, integer};

pub(super) const COMMANDS: &[Spec] = &[
    Lists.write("lpush", -3, |key, words| push(key, words, LEFT)),
    Lists.write("rpush", -3, |key, words| push(key, words, RIGHT)),
    Lists.write("lpushx", -3, |key, words| pushx(key, words, LEFT)),
    Lists.write("rpushx", -3, |key, words| pushx(key, words, RIGHT)),
    Lists.write("lpop", -2, |key, words| pop(key, words, LEFT)),
    Lists.write("rpop", -2, |key, words| pop(key, words, RIGHT)),
    Lists
        .write("lmpop", -4, |key, words| {
            pop_from_first_key(key, words, ENDS, take)
        })
        .keys_counted_at(1),
    Lists.write("lmove", 5, lmove).keys_to(2, 1),
    Lists
        .write("rpoplpush", 3, |key, _| rotate(key, RIGHT, LEFT))
        .keys_to(2, 1),
    Lists.write("linsert", 5, linsert),
    Lists.write("lset", 4, lset),
    Lists.write("lrem", 4, lrem),
    Lists.write("ltrim", 4, ltrim),
    Lists.read("llen", 2, len::<List>),
    Lists.read("lindex", 3, lindex),
    Lists.read("lrange", 4, lrange),
    Lists.read("lpos", -3, lpos),
];

const ENDS: [&str; 2] = ["left", "right"];
const LEFT: bool = false;
const RIGHT: bool = true;

fn push(key: &mut Key, words: &[Bytes], is_right: bool) -> Outcome {
    let items = &words[2..];
    let list = key.change::<List>(items.iter().map(element::size).sum(), 0)?;
    items.iter().for_each(|item| list.push(is_right, item));
    Ok(Reply::count(list.len()))
}

fn pushx(key: &mut Key, words: &[Bytes], is_right: bool) -> Outcome {
    if !key.exists() {
        return Ok(Reply::Integer(0));
    }
    push(key, words, is_right)
}

/// Pops up to `count` items from one end.
fn take(key: &mut Key, is_right: bool, count: usize) -> Result<Vec<Reply>, Reply> {
    let count = key.expect_elements::<List>(count, 1)?;
    key.shrink(|list: &mut List| {
        let popped = (0..count).map_while(|_| list.pop(is_right));
        collect_exact(count, popped.map(Reply::Bulk))
    })
}

fn pop(key: &mut Key, words: &[Bytes], is_right: bool) -> Outcome {
    if words.len() > 3 {
        return Err(errors::wrong_arity(&words[0]));
    }
    match pop_count(words)? {
        None => Ok(take(key, is_right, 1)?.pop().unwrap_or(Reply::Null)),
        Some(_) if !key.exists() => Ok(Reply::NullArray),
        Some(count) => take(key, is_right, count).map(Reply::Array),
    }
}

fn lmove(key: &mut Key, words: &[Bytes]) -> Outcome {
    rotate(
        key,
        is_second(&words[3], ENDS)?,
        is_second(&words[4], ENDS)?,
    )
}

/// Moves an item from one end of the list to the same or the other end.
fn rotate(key: &mut Key, is_from_right: bool, is_to_right: bool) -> Outcome {
    if !key.exists() {
        return Ok(Reply::Null);
    }
    let list = key.change::<List>(0, 0)?;
    let item = list
        .pop(is_from_right)
        .inspect(|item| list.push(is_to_right, item));
    Ok(Reply::optional(item.as_ref()))
}

fn linsert(key: &mut Key, words: &[Bytes]) -> Outcome {
    let is_after = is_second(&words[2], ["before", "after"])?;
    let Some(&pivot) = find(key, &words[3], LEFT, usize::MAX, 0..1)?.first() else {
        return Ok(Reply::Integer(if key.exists() { -1 } else { 0 }));
    };
    let list = key.change::<List>(element::size(&words[4]), 0)?;
    list.insert(pivot + usize::from(is_after), &words[4]);
    Ok(Reply::count(list.len()))
}

/// Returns the position that an index means, if a list of `len` items has it.
fn position_in(len: usize, index: &[u8]) -> Result<Option<usize>, Reply> {
    Ok(position(integer(index)?, len).filter(|&position| position < len))
}

fn lindex(key: &mut Key, words: &[Bytes]) -> Outcome {
    if !key.exists() {
        return Ok(Reply::Null);
    }
    let Some(position) = position_in(key.len::<List>()?, &words[2])? else {
        return Ok(Reply::Null);
    };
    let item = key.items(position..position + 1)?.pop();
    Ok(item.unwrap_or(Reply::Null))
}

fn lset(key: &mut Key, words: &[Bytes]) -> Outcome {
    if !key.exists() {
        return Err(errors::NO_SUCH_KEY);
    }
    let list = key.read::<List>()?;
    let position = position_in(list.len(), &words[2])?.ok_or(error("ERR index out of range"))?;
    let freed = element::size(list.item(position));
    key.change::<List>(element::size(&words[3]), freed)?
        .replace(position, &words[3]);
    Ok(Reply::OK)
}

fn lrange(key: &mut Key, words: &[Bytes]) -> Outcome {
    let first = integer(&words[2])?;
    let last = integer(&words[3])?;
    let positions = positions(first, last, key.len::<List>()?);
    ReplySize::of_elements(positions.len() as u64)
        .check()
        .map_err(|error| key.refuse(error))?;
    key.expect_replies(positions.len())?;

    key.items(positions).map(Reply::Array)
}

fn ltrim(key: &mut Key, words: &[Bytes]) -> Outcome {
    let first = integer(&words[2])?;
    let last = integer(&words[3])?;
    key.shrink(|list: &mut List| {
        let kept = positions(first, last, list.len());
        list.remove(kept.end..list.len(), |_| true);
        list.remove(0..kept.start, |_| true);
        Reply::OK
    })
}

/// Returns a limit for which 0 means that there is none.
fn or_all(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

/// Returns the positions of an item among the `within` items at one end, the nearest first, and of
/// those only the `wanted` ones.
fn find(
    key: &mut Key,
    item: &[u8],
    is_right: bool,
    within: usize,
    wanted: Range<usize>,
) -> Result<Vec<usize>, Reply> {
    // The search may find one match more than fits into memory, so that an excess fails the check
    // below instead of cutting the reply short.
    let room = key.meter.memory_left() / size_of::<Reply>() + 1;
    let list = key.read::<List>()?;
    let within = within.min(list.len());
    let mut unread = if is_right {
        list.len() - within..list.len()
    } else {
        0..within
    };
    let next = || {
        let position = list.find(item, unread.clone(), is_right);
        unread = match position {
            None => 0..0,
            Some(position) if is_right => unread.start..position,
            Some(position) => position + 1..unread.end,
        };
        position
    };
    let found: Vec<_> = std::iter::from_fn(next)
        .skip(wanted.start)
        .take(wanted.len().min(room))
        .collect();

    // The search can end early, so it is charged afterwards. It is less work than decoding was.
    let work = comparing_work(list, item, within - unread.len());
    key.meter.charge(work)?;
    key.expect_replies(found.len())?;
    Ok(found)
}

fn comparing_work(list: &List, item: &[u8], visits: usize) -> u64 {
    let bytes = item.len().saturating_mul(visits).min(list.size());
    visits as u64 + cost::of_bytes(bytes) / 8
}

fn lrem(key: &mut Key, words: &[Bytes]) -> Outcome {
    let count = integer(&words[2])?;
    let item = &words[3];
    let Some(nearest) = find(key, item, count < 0, usize::MAX, 0..1)?.pop() else {
        return Ok(Reply::Integer(0));
    };
    // The removal visits only the positions from the first match to the last one that `count`
    // allows.
    let farthest = match magnitude(count) {
        1 => Some(nearest),
        0 => None,
        limit => find(key, item, count < 0, usize::MAX, limit - 1..limit)?.pop(),
    };

    let list = key.read::<List>()?;
    let positions = match count {
        ..0 => farthest.unwrap_or(0)..nearest + 1,
        _ => nearest..farthest.map_or(list.len(), |last| last + 1),
    };
    let work = comparing_work(list, item, positions.len());
    key.meter.charge(work)?;
    key.remove(|list: &mut List| list.remove(positions, |other| other == item))
}

fn lpos(key: &mut Key, words: &[Bytes]) -> Outcome {
    const RANK_IS_ZERO: Reply = error(
        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
         negative to start from the end of the list",
    );
    let mut rank = 1;
    let mut count = None;
    let mut within = 0;
    let mut options = Options::new(&words[3..]);
    while let Some(option) = options.next() {
        match &*option {
            b"rank" => match integer(options.value()?)? {
                0 => return Err(RANK_IS_ZERO),
                other => rank = other,
            },
            b"count" => {
                count = Some(at_least(
                    0,
                    options.value()?,
                    "ERR COUNT can't be negative",
                )?)
            }
            b"maxlen" => within = at_least(0, options.value()?, "ERR MAXLEN can't be negative")?,
            _ => return Err(errors::SYNTAX),
        }
    }

    let skipped = magnitude(rank) - 1;
    let wanted = skipped..skipped.saturating_add(count.map_or(1, or_all));
    let found = find(key, &words[2], rank < 0, or_all(within), wanted)?;
    let mut found = found.into_iter().map(Reply::count);
    Ok(match count {
        None => found.next().unwrap_or(Reply::Null),
        Some(_) => Reply::Array(found.collect()),
    })
}
