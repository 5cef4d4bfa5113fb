//! The Redis commands on hashes. `words` has the name of a command, then its arguments.
//!
//! `key.search` returns the hash, and counts the work of that many look-ups against the limit of
//! the request. `key.change` returns it for a write, if the new size fits the limit of values.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::members::{Members, all, random, scan};
use super::{Outcome, each, len, one};
use crate::Group::Hashes;
use crate::cost::WRITE_SEARCHES;
use crate::decimal::Decimal;
use crate::errors::{self, error};
use crate::number::increase;
use crate::options::pairs;
use crate::value::{Hash, element};
use crate::{Key, Reply, Spec, integer};

pub(super) const COMMANDS: &[Spec] = &[
    Hashes.write("hset", -4, hset),
    Hashes.write("hmset", -4, |key, words| {
        hset(key, words).and(Ok(Reply::OK))
    }),
    Hashes.write("hsetnx", 4, hsetnx),
    Hashes.write("hincrby", 4, hincrby),
    Hashes.write("hincrbyfloat", 4, hincrbyfloat),
    Hashes.write("hdel", -3, hdel),
    Hashes.read("hget", 3, |key, words| one(key, words, value_of)),
    Hashes.read("hmget", -3, |key, words| each(key, words, value_of)),
    Hashes.read("hexists", 3, |key, words| one(key, words, has_field)),
    Hashes.read("hstrlen", 3, |key, words| one(key, words, value_len)),
    Hashes.read("hlen", 2, len::<Hash>),
    Hashes.read("hkeys", 2, |key, _| {
        all::<Hash, _>(key, |field, _| field).map(Reply::Array)
    }),
    Hashes.read("hvals", 2, |key, _| {
        all::<Hash, _>(key, |_, value| value).map(Reply::Array)
    }),
    Hashes.read("hgetall", 2, |key, _| {
        all::<Hash, _>(key, |field, value| (field, value)).map(Reply::Map)
    }),
    Hashes.read("hrandfield", -2, random::<Hash>),
    Hashes.read("hscan", -3, scan::<Hash>),
];

impl Members for Hash {
    const WITH_VALUES: Option<&[u8]> = Some(b"withvalues");

    fn members(&self) -> impl Iterator<Item = &[u8]> {
        self.names()
    }

    fn entries(&self, ranks: Range<usize>) -> impl Iterator<Item = (Reply, Reply)> {
        self.range(ranks)
            .map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value)))
    }
}

/// Returns the value of the field that follows the key, for a write: it decodes the whole hash.
fn get(key: &mut Key, words: &[Bytes]) -> Result<Option<Bytes>, Reply> {
    Ok(key.search::<Hash>(1)?.get(&words[2]))
}

fn value_of(hash: &Hash, field: &Bytes) -> Reply {
    hash.get(field).map_or(Reply::Null, Reply::Bulk)
}

fn has_field(hash: &Hash, field: &Bytes) -> Reply {
    Reply::count(hash.get(field).is_some())
}

fn value_len(hash: &Hash, field: &Bytes) -> Reply {
    Reply::count(hash.get(field).map_or(0, |value| value.len()))
}

/// Sets fields, and replies with the number of new ones.
fn put(key: &mut Key, pairs: &[[Bytes; 2]]) -> Outcome {
    let hash = key.search::<Hash>(WRITE_SEARCHES * pairs.len())?;
    // The new size is checked before any change. Of a repeated field, only the last value counts.
    let last_values: BTreeMap<_, _> = pairs.iter().map(|[field, value]| (field, value)).collect();
    let mut new_fields = 0;
    let mut added = 0;
    let mut freed = 0;
    for (field, value) in last_values {
        added += element::size(value);
        if let Some(old) = hash.get(field) {
            freed += element::size(old);
        } else {
            added += element::size(field);
            new_fields += 1;
        }
    }
    let hash = key.change::<Hash>(added, freed)?;
    pairs
        .iter()
        .for_each(|[field, value]| hash.insert(field, value));
    Ok(Reply::Integer(new_fields))
}

fn hset(key: &mut Key, words: &[Bytes]) -> Outcome {
    put(key, pairs(words, 2)?)
}

fn hsetnx(key: &mut Key, words: &[Bytes]) -> Outcome {
    match get(key, words)? {
        Some(_) => Ok(Reply::Integer(0)),
        None => hset(key, words),
    }
}

fn hincrby(key: &mut Key, words: &[Bytes]) -> Outcome {
    let increment = integer(&words[3])?;
    let counter = get(key, words)?.map_or(Ok(0), |text| integer(&text));
    let counter = counter.or(Err(error("ERR hash value is not an integer")))?;
    let sum = increase(counter, increment)?;
    put(key, &[[words[2].clone(), sum.to_string().into()]])?;
    Ok(Reply::Integer(sum))
}

fn hincrbyfloat(key: &mut Key, words: &[Bytes]) -> Outcome {
    let increment = Decimal::parse(&words[3]).ok_or(errors::NOT_A_FLOAT)?;
    if increment.is_infinite() {
        return Err(error("ERR value is NaN or Infinity"));
    }
    let old = Decimal::parse(get(key, words)?.as_deref().unwrap_or(b"0"));
    let old = old.ok_or(error("ERR hash value is not a float"))?;
    key.meter.charge(old.work() + increment.work())?;
    let sum = old.add(&increment)?;
    put(key, &[[words[2].clone(), sum.clone()]])?;
    Ok(Reply::Bulk(sum))
}

fn hdel(key: &mut Key, words: &[Bytes]) -> Outcome {
    key.search::<Hash>(words.len() - 2)?;
    key.remove(|hash: &mut Hash| words[2..].iter().for_each(|field| hash.remove(field)))
}
