//! The Redis commands on sets. `words` has the name of a command, then its arguments.
//!
//! A command runs on one key, so where it names several, they are all the same. That makes `SINTER`
//! and `SUNION` equal to `SMEMBERS`, and `SMOVE` to `SISMEMBER`. `key.search` returns the set, and
//! counts the work of that many look-ups against the limit of the request.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use super::members::{Members, all, below, random, scan};
use super::{Outcome, after_counted_keys, each, len, one};
use crate::Group::Sets;
use crate::errors::{self, error};
use crate::number::{at_least, pop_count};
use crate::options::Options;
use crate::value::{Collection, Set, element};
use crate::{Key, Reply, Spec};

pub(super) const COMMANDS: &[Spec] = &[
    Sets.write("sadd", -3, sadd),
    Sets.write("srem", -3, srem),
    Sets.write("spop", -2, spop),
    Sets.write("smove", 4, sismember).keys_to(2, 1),
    Sets.read("sismember", 3, sismember),
    Sets.read("smismember", -3, |key, words| each(key, words, contains)),
    Sets.read("scard", 2, len::<Set>),
    Sets.read("smembers", 2, smembers),
    Sets.read("sinter", -2, smembers).keys_to(-1, 1),
    Sets.read("sunion", -2, smembers).keys_to(-1, 1),
    Sets.read("sdiff", -2, sdiff).keys_to(-1, 1),
    Sets.read("sintercard", -3, sintercard).keys_counted_at(1),
    Sets.read("srandmember", -2, random::<Set>),
    Sets.read("sscan", -3, scan::<Set>),
];

impl Members for Set {
    const WITH_VALUES: Option<&[u8]> = None;

    fn members(&self) -> impl Iterator<Item = &[u8]> {
        self.names()
    }

    fn entries(&self, ranks: Range<usize>) -> impl Iterator<Item = (Reply, Reply)> {
        self.range(ranks)
            .map(|member| (Reply::Bulk(member), Reply::Null))
    }
}

fn sadd(key: &mut Key, words: &[Bytes]) -> Outcome {
    let set = key.search::<Set>(words.len() - 2)?;
    let new: BTreeSet<_> = words[2..]
        .iter()
        .filter(|member| !set.contains(member))
        .collect();
    if !new.is_empty() {
        // Each insertion searches once more.
        key.search::<Set>(new.len())?;
        let set = key.change::<Set>(new.iter().copied().map(element::size).sum(), 0)?;
        new.iter().for_each(|member| set.insert(member));
    }
    Ok(Reply::count(new.len()))
}

fn srem(key: &mut Key, words: &[Bytes]) -> Outcome {
    let members = &words[2..];
    key.search::<Set>(members.len())?;
    key.remove(|set: &mut Set| members.iter().for_each(|member| set.remove(member)))
}

fn spop(key: &mut Key, words: &[Bytes]) -> Outcome {
    let asked = pop_count(words)?;
    // At most as many as the set has. Fails if their replies would not fit.
    let count = key.expect_elements::<Set>(asked.unwrap_or(1), 1)?;
    let takes_all = key.search::<Set>(count)?.len() == count;

    let mut rng = key.rng();
    let mut popped: Vec<_> = key.shrink(|set: &mut Set| {
        let pop = |_| {
            set.take(if takes_all {
                0
            } else {
                below(set.len(), &mut rng)
            })
        };
        (0..count).map(pop).map(Reply::Bulk).collect()
    })?;
    Ok(match asked {
        None => popped.pop().unwrap_or(Reply::Null),
        Some(_) => Reply::Set(popped),
    })
}

fn contains(set: &Set, member: &Bytes) -> Reply {
    Reply::count(set.contains(member))
}

fn sismember(key: &mut Key, words: &[Bytes]) -> Outcome {
    one(key, words, contains)
}

fn smembers(key: &mut Key, _: &[Bytes]) -> Outcome {
    all::<Set, _>(key, |member, _| member).map(Reply::Set)
}

fn sdiff(key: &mut Key, words: &[Bytes]) -> Outcome {
    match words {
        [_, _] => smembers(key, words),
        // A set without itself is empty. The read only checks the type.
        _ => key.read::<Set>().and(Ok(Reply::Set(Vec::new()))),
    }
}

fn sintercard(key: &mut Key, words: &[Bytes]) -> Outcome {
    let too_few = error("ERR Number of keys can't be greater than number of args");
    let mut options = Options::new(after_counted_keys(words)?.ok_or(too_few)?);
    let mut limit = 0;
    while let Some(option) = options.next() {
        match &*option {
            b"limit" => limit = at_least(0, options.value()?, "ERR LIMIT can't be negative")?,
            _ => return Err(errors::SYNTAX),
        }
    }
    let len = key.len::<Set>()?;
    Ok(Reply::count(if limit == 0 { len } else { len.min(limit) }))
}
