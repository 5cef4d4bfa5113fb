//! The Redis command `SET` and its variants, which replace a string or its expiry as a whole.
//!
//! `words` has the name of a command, then its arguments. A command runs on one key, so the keys of
//! an `MSET` are all the same here. `anywhere` lets a command run in a last-writer-wins keyspace,
//! which has no *agreement*: nothing makes a command atomic there.

use bytes::Bytes;

use super::Outcome;
use super::expiry::{EX, EXAT, PX, PXAT, Scale};
use crate::Group::Strings;
use crate::options::{Options, pairs};
use crate::{Expiry, Key, Reply, Spec, errors};

pub(super) const COMMANDS: &[Spec] = &[
    Strings.write("set", -3, set).anywhere(),
    Strings
        .write("setex", 4, |key, words| setex(key, words, EX))
        .anywhere(),
    Strings
        .write("psetex", 4, |key, words| setex(key, words, PX))
        .anywhere(),
    Strings.write("setnx", 3, msetnx),
    Strings.write("mset", -3, mset).keys_to(-1, 2).anywhere(),
    Strings.write("msetnx", -3, msetnx).keys_to(-1, 2),
    Strings.write("getset", 3, getset),
    Strings.write("getex", -2, getex).anywhere(),
];

/// What an option says about the expiry.
#[derive(Clone, Copy, PartialEq)]
enum Ttl {
    Keep,
    Persist,
    In(Scale),
}

/// The options of `SET` or `GETEX`.
#[derive(Default)]
struct Settings<'a> {
    /// `XX` or `NX`.
    must_exist: Option<bool>,
    returns_old: bool,
    ttl: Option<Ttl>,
    /// The word after `EX`, `PX`, `EXAT` or `PXAT`.
    time: &'a [u8],
}

impl<'a> Settings<'a> {
    fn parse(words: &'a [Bytes], is_set: bool) -> Result<Self, Reply> {
        let mut settings = Self::default();
        let mut options = Options::new(words);
        while let Some(option) = options.next() {
            match &*option {
                b"nx" if is_set => choose(&mut settings.must_exist, false)?,
                b"xx" if is_set => choose(&mut settings.must_exist, true)?,
                b"get" if is_set => settings.returns_old = true,
                b"keepttl" if is_set => choose(&mut settings.ttl, Ttl::Keep)?,
                b"persist" if !is_set => choose(&mut settings.ttl, Ttl::Persist)?,
                other => {
                    let scale = match other {
                        b"ex" => EX,
                        b"px" => PX,
                        b"exat" => EXAT,
                        b"pxat" => PXAT,
                        _ => return Err(errors::SYNTAX),
                    };
                    choose(&mut settings.ttl, Ttl::In(scale))?;
                    settings.time = options.value()?;
                }
            }
        }
        Ok(settings)
    }

    fn reads_value(&self) -> bool {
        self.must_exist.is_some() || self.returns_old
    }

    fn expiry(&self, key: &Key, command: &[u8]) -> Result<Option<Expiry>, Reply> {
        let expiry = self.ttl.map(|ttl| match ttl {
            Ttl::Keep => Ok(Expiry::Keep),
            Ttl::Persist => Ok(Expiry::Never),
            Ttl::In(scale) => scale.parse(key, command, self.time),
        });
        expiry.transpose()
    }
}

/// Notes one of several options that exclude each other. The same one may be repeated.
fn choose<T: Copy + PartialEq>(chosen: &mut Option<T>, option: T) -> Result<(), Reply> {
    let is_same = *chosen.get_or_insert(option) == option;
    is_same.then_some(()).ok_or(errors::SYNTAX)
}

/// Returns whether the words of a `SET` do the same whatever the key has.
pub(crate) fn is_blind_set(words: &[Bytes]) -> bool {
    let settings = Settings::parse(&words[3..], true);
    settings.is_ok_and(|settings| !settings.reads_value() && settings.ttl != Some(Ttl::Keep))
}

fn set(key: &mut Key, words: &[Bytes]) -> Outcome {
    let settings = Settings::parse(&words[3..], true)?;
    if settings.reads_value() {
        key.require_agreement(&words[0], " with NX, XX or GET")?;
    }
    let expiry = settings.expiry(key, &words[0])?.unwrap_or(Expiry::Unstated);
    let is_allowed = settings
        .must_exist
        .is_none_or(|must_exist| must_exist == key.exists());
    let reply = match (settings.returns_old, is_allowed) {
        (true, _) => Reply::optional(key.string()?),
        (false, true) => Reply::OK,
        (false, false) => Reply::Null,
    };
    if is_allowed {
        key.replace(words[2].clone(), None, expiry)?;
    }
    Ok(reply)
}

fn setex(key: &mut Key, words: &[Bytes], scale: Scale) -> Outcome {
    let expiry = scale.parse(key, &words[0], &words[2])?;
    key.replace(words[3].clone(), None, expiry)?;
    Ok(Reply::OK)
}

fn mset(key: &mut Key, words: &[Bytes]) -> Outcome {
    // All pairs name the same key, so the last value holds.
    if let Some([_, value]) = pairs(words, 1)?.last() {
        key.replace(value.clone(), None, Expiry::Unstated)?;
    }
    Ok(Reply::OK)
}

fn msetnx(key: &mut Key, words: &[Bytes]) -> Outcome {
    pairs(words, 1)?;
    let is_new = !key.exists();
    if is_new {
        mset(key, words)?;
    }
    Ok(Reply::count(is_new))
}

fn getset(key: &mut Key, words: &[Bytes]) -> Outcome {
    let old = Reply::optional(key.string()?);
    mset(key, words)?;
    Ok(old)
}

fn getex(key: &mut Key, words: &[Bytes]) -> Outcome {
    let settings = Settings::parse(&words[2..], false)?;
    let Some(value) = key.string()?.cloned() else {
        return Ok(Reply::Null);
    };
    key.set_expiry(settings.expiry(key, &words[0])?.unwrap_or(Expiry::Keep));
    Ok(Reply::Bulk(value))
}
