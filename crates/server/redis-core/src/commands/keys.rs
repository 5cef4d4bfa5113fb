//! The Redis commands on keys of any type. `words` has the name of a command, then its arguments,
//! and `anywhere` lets it run in a last-writer-wins keyspace too.
//!
//! A command runs on one key, so where it names several, they are all the same. The front end
//! splits commands with different keys before they get here.

use bytes::Bytes;

use super::Outcome;
use crate::Group::Keys;
use crate::errors::{self, error};
use crate::number::integer_in;
use crate::options::Options;
use crate::value::Kind;
use crate::{Key, Reply, Spec};

pub(super) const COMMANDS: &[Spec] = &[
    Keys.write("del", -2, del).keys_to(-1, 1).anywhere(),
    Keys.write("unlink", -2, del).keys_to(-1, 1).anywhere(),
    Keys.read("exists", -2, exists).keys_to(-1, 1).anywhere(),
    Keys.read("touch", -2, exists).keys_to(-1, 1).anywhere(),
    Keys.read("type", 2, kind).anywhere(),
    Keys.write("rename", 3, |key, _| rename(key, Reply::OK))
        .keys_to(2, 1),
    Keys.write("renamenx", 3, |key, _| rename(key, Reply::Integer(0)))
        .keys_to(2, 1),
    Keys.write("copy", -3, copy).keys_to(2, 1),
];

fn del(key: &mut Key, _: &[Bytes]) -> Outcome {
    let existed = key.exists();
    if existed {
        key.delete();
    }
    Ok(Reply::count(existed))
}

fn exists(key: &mut Key, words: &[Bytes]) -> Outcome {
    // A key counts as often as it is named.
    Ok(Reply::count(usize::from(key.exists()) * (words.len() - 1)))
}

fn kind(key: &mut Key, _: &[Bytes]) -> Outcome {
    Ok(Reply::status(key.kind().map_or("none", Kind::name)))
}

/// Renames a key to itself, which changes nothing.
fn rename(key: &Key, reply: Reply) -> Outcome {
    key.exists().then_some(reply).ok_or(errors::NO_SUCH_KEY)
}

/// Copies a key to itself, which Redis refuses once it has checked the options.
fn copy(key: &mut Key, words: &[Bytes]) -> Outcome {
    let mut options = Options::new(&words[3..]);
    while let Some(option) = options.next() {
        match &*option {
            b"replace" => {}
            b"db" => {
                if integer_in(options.value()?, i32::MIN.into()..=i32::MAX.into())? != 0 {
                    // Redis might accept it, so `refuse` lets a script that ends here have no
                    // effect.
                    return Err(key.refuse(error("ERR DB index is out of range")));
                }
            }
            _ => return Err(errors::SYNTAX),
        }
    }
    Err(error("ERR source and destination objects are the same"))
}
