//! The table of all Redis commands on keys, and the helpers that several groups of them share.
//!
//! A handler gets the one `Key` on which it runs, and the *words* of its command: the name, then
//! the arguments. Each module has the rows of its commands, with name, arity and handler.
//! The *arity* is the number of words, or the least number if it is negative.

mod dump;
mod expiry;
mod hashes;
mod keys;
mod lists;
mod members;
mod ranges;
mod set_string;
mod sets;
mod sorted_sets;
mod strings;

use bytes::Bytes;

pub(crate) use set_string::is_blind_set;

use crate::Group::Scripts;
use crate::number::at_least;
use crate::options::{Keyword, is_second};
use crate::value::Decode;
use crate::{Key, Reply, Spec, errors, script};

/// The reply to a command, with an error apart so that `?` returns it.
type Outcome = Result<Reply, Reply>;

pub(crate) const ALL: &[&[Spec]] = &[
    keys::COMMANDS,
    expiry::COMMANDS,
    dump::COMMANDS,
    set_string::COMMANDS,
    strings::COMMANDS,
    hashes::COMMANDS,
    sets::COMMANDS,
    sorted_sets::COMMANDS,
    ranges::COMMANDS,
    lists::COMMANDS,
    &[
        Scripts.write("eval", -3, script::eval).keys_counted_at(2),
        Scripts.read("eval_ro", -3, script::eval).keys_counted_at(2),
    ],
];

/// Replies with the number of elements of a collection.
fn len<T: Decode>(key: &mut Key, _: &[Bytes]) -> Outcome {
    Ok(Reply::count(key.len::<T>()?))
}

/// Replies with what a collection has for the last word.
fn one<T: Decode>(key: &mut Key, words: &[Bytes], look_up: fn(&T, &Bytes) -> Reply) -> Outcome {
    let names = &words[words.len() - 1..];
    key.look_up(names, |collection| look_up(collection, &names[0]))
}

/// Replies with what a collection has for each word after the key.
fn each<T: Decode>(key: &mut Key, words: &[Bytes], look_up: fn(&T, &Bytes) -> Reply) -> Outcome {
    // Fails early if the limits of the request have no room for so many replies.
    key.expect_replies(words.len())?;
    let names = &words[2..];
    key.look_up(names, |collection| {
        Reply::Array(names.iter().map(|name| look_up(collection, name)).collect())
    })
}

/// Collects `count` items in no more memory than they need, which is what was counted for them.
fn collect_exact<T>(count: usize, items: impl Iterator<Item = T>) -> Vec<T> {
    let mut all = Vec::with_capacity(count);
    items.for_each(|item| all.push(item));
    all
}

/// Returns the words after the keys that the second word counts, or `None` if keys are missing.
fn after_counted_keys(words: &[Bytes]) -> Result<Option<&[Bytes]>, Reply> {
    let count = at_least(1, &words[1], "ERR numkeys should be greater than 0")?;
    Ok(words[2..].get(count..))
}

/// Runs `LMPOP` or `ZMPOP`. `pop` gets whether the end is the second of `ends`, and the count.
fn pop_from_first_key(
    key: &mut Key,
    words: &[Bytes],
    ends: [&str; 2],
    pop: fn(&mut Key, bool, usize) -> Result<Vec<Reply>, Reply>,
) -> Outcome {
    let Some([end, options @ ..]) = after_counted_keys(words)? else {
        return Err(errors::SYNTAX);
    };
    let is_last = is_second(end, ends)?;
    let (count, rest) = match options {
        [name, count, rest @ ..] if *Keyword::new(name) == *b"count" => (
            at_least(1, count, "ERR count should be greater than 0")?,
            rest,
        ),
        _ => (1, options),
    };
    if !rest.is_empty() {
        return Err(errors::SYNTAX);
    }
    Ok(match pop(key, is_last, count)? {
        popped if popped.is_empty() => Reply::NullArray,
        popped => Reply::Array(vec![Reply::Bulk(words[2].clone()), Reply::Array(popped)]),
    })
}
