//! The Redis commands that read a string, change a part of it, or count in it. `words` has the name
//! of a command, then its arguments, and `anywhere` lets it run in a last-writer-wins keyspace too.
//!
//! The key's `meter` and `expect_replies` check the request's limits of work and memory.

use bytes::{Bytes, BytesMut};

use super::Outcome;
use crate::Group::Strings;
use crate::decimal::Decimal;
use crate::errors::{self, error};
use crate::number::{increase, magnitude, position, positions};
use crate::{Key, Reply, Spec, integer};

pub(super) const COMMANDS: &[Spec] = &[
    Strings
        .read("get", 2, |key, _| key.string().map(Reply::optional))
        .anywhere(),
    Strings.read("mget", -2, mget).keys_to(-1, 1).anywhere(),
    Strings.write("getdel", 2, getdel),
    Strings
        .read("strlen", 2, |key, _| len(key).map(Reply::count))
        .anywhere(),
    Strings.read("getrange", 4, getrange).anywhere(),
    Strings.read("substr", 4, getrange).anywhere(),
    Strings.write("append", 3, |key, words| {
        write_at(key, len(key)?, &words[2])
    }),
    Strings.write("setrange", 4, setrange),
    Strings.write("incr", 2, |key, _| incrby(key, 1)),
    Strings.write("decr", 2, |key, _| incrby(key, -1)),
    Strings.write("incrby", 3, |key, words| incrby(key, integer(&words[2])?)),
    Strings.write("decrby", 3, decrby),
    Strings.write("incrbyfloat", 3, incrbyfloat),
];

fn len(key: &Key) -> Result<usize, Reply> {
    Ok(key.string()?.map_or(0, Bytes::len))
}

fn mget(key: &mut Key, words: &[Bytes]) -> Outcome {
    key.expect_replies(words.len())?;
    // All named keys are this one. For a key of another type, `MGET` returns null instead of an
    // error.
    let value = Reply::optional(key.string().unwrap_or(None));
    Ok(Reply::Array(vec![value; words.len() - 1]))
}

fn getdel(key: &mut Key, _: &[Bytes]) -> Outcome {
    let old = Reply::optional(key.string()?);
    if key.exists() {
        key.delete();
    }
    Ok(old)
}

fn getrange(key: &mut Key, words: &[Bytes]) -> Outcome {
    let first = integer(&words[2])?;
    let mut last = integer(&words[3])?;
    let string = key.string()?.cloned().unwrap_or_default();
    // As in Redis, a range that ends before the start of the string returns its first byte, unless
    // both indexes are negative and in the wrong order. That of a list would be empty.
    if position(last, string.len()).is_none() && (first >= 0 || first <= last) {
        last = 0;
    }
    // A slice would keep all of the string in memory, and make the next change copy it.
    let part = &string[positions(first, last, string.len())];
    key.meter.require_memory(part.len())?;
    Ok(Reply::Bulk(Bytes::copy_from_slice(part)))
}

fn setrange(key: &mut Key, words: &[Bytes]) -> Outcome {
    match integer(&words[2])? {
        ..0 => Err(error("ERR offset is out of range")),
        _ if words[3].is_empty() => len(key).map(Reply::count),
        offset => write_at(key, magnitude(offset), &words[3]),
    }
}

/// Writes into the string, after zeros if that is too short, and replies with its length.
fn write_at(key: &mut Key, offset: usize, part: &[u8]) -> Outcome {
    let old_len = len(key)?;
    let end = offset.saturating_add(part.len());
    let new_len = old_len.max(end);
    key.edit_string(new_len, |string| {
        let mut string = BytesMut::from(string);
        string.resize(new_len, 0);
        string[offset..end].copy_from_slice(part);
        string.freeze()
    })?;
    Ok(Reply::count(new_len))
}

fn incrby(key: &mut Key, increment: i64) -> Outcome {
    let counter = key.string()?.map_or(Ok(0), |text| integer(text))?;
    let sum = increase(counter, increment)?;
    let text = sum.to_string();
    key.edit_string(text.len(), |_| text.into())?;
    Ok(Reply::Integer(sum))
}

fn decrby(key: &mut Key, words: &[Bytes]) -> Outcome {
    let increment = integer(&words[2])?.checked_neg();
    incrby(key, increment.ok_or(error("ERR decrement would overflow"))?)
}

fn incrbyfloat(key: &mut Key, words: &[Bytes]) -> Outcome {
    let old = Decimal::parse(key.string()?.map_or(b"0", |text| text));
    let (old, increment) = old
        .zip(Decimal::parse(&words[2]))
        .ok_or(errors::NOT_A_FLOAT)?;
    key.meter.charge(old.work() + increment.work())?;
    let sum = old.add(&increment)?;
    key.edit_string(sum.len(), |_| sum.clone())?;
    Ok(Reply::Bulk(sum))
}
