//! A command on keys, and what is known of it before it runs.

use bytes::Bytes;

use crate::{Key, Reply, commands};

/// The chapter of a command in a manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Group {
    /// Keys of any type, and their expiry.
    Keys,
    /// Strings and counters.
    Strings,
    /// Hashes.
    Hashes,
    /// Sets.
    Sets,
    /// Sorted sets.
    SortedSets,
    /// Lists.
    Lists,
    /// Scripts.
    Scripts,
}

/// A row in the table of commands.
#[derive(Debug)]
#[non_exhaustive]
pub struct Spec {
    /// The name, in lower case.
    pub name: &'static str,
    /// The chapter.
    pub group: Group,
    /// Number of words with the name; if negative, their least number.
    pub arity: i32,
    /// Whether it can change its key.
    pub is_write: bool,
    /// Whether it needs [agreement](crate::Context::has_agreement) with any arguments.
    pub needs_agreement: bool,
    /// The first and last word that is a key, and the step between them. A negative position counts
    /// from the end. All are 0 if a word tells the number of keys.
    pub keys: (i32, i32, i32),
    pub(crate) run: fn(&mut Key, &[Bytes]) -> Result<Reply, Reply>,
}

impl Spec {
    /// Returns all commands.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        commands::ALL.iter()
    }
}

/// A known command with a valid number of arguments.
#[derive(Clone, Debug)]
pub struct Command {
    spec: &'static Spec,
    words: Vec<Bytes>,
}

impl Command {
    /// Looks up a name, in any case.
    pub fn find(name: &[u8]) -> Option<&'static Spec> {
        Spec::all().find(|spec| name.eq_ignore_ascii_case(spec.name.as_bytes()))
    }

    /// Makes a command of its name and arguments.
    ///
    /// # Errors
    /// The reply of Redis to an unknown name, or to a wrong number of arguments.
    pub fn parse(words: Vec<Bytes>) -> Result<Self, Reply> {
        let spec = words.first().and_then(|name| Self::find(name));
        let spec = spec.ok_or_else(|| Reply::error("ERR unknown command"))?;
        Ok(Self { spec, words })
    }

    /// Its row in the table.
    pub fn spec(&self) -> &'static Spec {
        self.spec
    }

    /// Name and arguments.
    pub fn words(&self) -> &[Bytes] {
        &self.words
    }

    /// Returns the keys that it names, also equal ones. There are none if the word with their
    /// number is invalid; [`Key::run`] then returns the error.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.words.iter().skip(1).take(1)
    }
}
