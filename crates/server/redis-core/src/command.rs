//! Parses a Redis command on keys, and tells what is known of it before it runs: its keys, and
//! whether it writes or reads.
//!
//! The *words* of a command are its name and its arguments. Its [`Spec`] is its row in the table of
//! commands.

use std::sync::LazyLock;

use bytes::Bytes;

use crate::options::Keyword;
use crate::{Key, Reply, commands, integer};

/// The meaning of a command. It gets all words, in a number that fits the arity.
type Handler = fn(&mut Key, &[Bytes]) -> Result<Reply, Reply>;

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

impl Group {
    /// Creates the row of a command that reads the key in its second word.
    pub(crate) const fn read(self, name: &'static str, arity: i32, run: Handler) -> Spec {
        Spec {
            name,
            group: self,
            arity,
            is_write: false,
            needs_agreement: true,
            keys: (1, 1, 1),
            key_count_at: None,
            run,
        }
    }

    /// Creates the row of a command that can change the key in its second word.
    pub(crate) const fn write(self, name: &'static str, arity: i32, run: Handler) -> Spec {
        Spec {
            is_write: true,
            ..self.read(name, arity, run)
        }
    }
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
    /// Whether it needs [agreement](crate::Context::has_agreement), whatever its arguments are.
    pub needs_agreement: bool,
    /// The first and last word that is a key, and the step between them. A negative position counts
    /// from the end. All are 0 if a word tells the number of keys.
    pub keys: (i32, i32, i32),
    key_count_at: Option<usize>,
    pub(crate) run: Handler,
}

impl Spec {
    /// Returns all commands.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        commands::ALL.iter().copied().flatten()
    }

    /// Lets the command run in a last-writer-wins keyspace too, where nothing makes it atomic.
    pub(crate) const fn anywhere(mut self) -> Self {
        self.needs_agreement = false;
        self
    }

    /// Makes every `step`th word a key, from the second word to the one at `last`.
    pub(crate) const fn keys_to(mut self, last: i32, step: i32) -> Self {
        self.keys = (1, last, step);
        self
    }

    /// Lets the word at `position` tell how many keys follow it.
    pub(crate) const fn keys_counted_at(mut self, position: usize) -> Self {
        self.keys = (0, 0, 0);
        self.key_count_at = Some(position);
        self
    }

    fn least_words(&self) -> usize {
        self.arity.unsigned_abs() as usize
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
        static SORTED: LazyLock<Vec<(Keyword, &Spec)>> = LazyLock::new(|| {
            let named = Spec::all().map(|spec| (Keyword::new(spec.name.as_bytes()), spec));
            let mut rows: Vec<_> = named.collect();
            rows.sort_by_key(|(name, _)| name.rank());
            rows
        });
        // A name is compared as a number, so the search needs no comparison of strings.
        let rank = Keyword::new(name).rank();
        let position = SORTED.binary_search_by_key(&rank, |(name, _)| name.rank());
        position.ok().map(|position| SORTED[position].1)
    }

    /// Makes a command of its name and arguments.
    ///
    /// # Errors
    /// The reply of Redis to an unknown name, or to a wrong number of arguments.
    pub fn parse(words: Vec<Bytes>) -> Result<Self, Reply> {
        let spec = words.first().and_then(|name| Self::find(name));
        let spec = spec.ok_or_else(|| Reply::unknown_command(&words))?;
        if words.len() < spec.least_words() || (spec.arity > 0 && words.len() > spec.least_words())
        {
            return Err(Reply::wrong_arity(spec.name));
        }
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
    /// number is invalid, or the last key lacks its value; [`Key::run`] then returns the error.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let step = self.spec.keys.2.max(1) as usize;
        let words = self
            .words_with_keys()
            .filter(|words| words.len() % step == 0);
        words.unwrap_or_default().iter().step_by(step)
    }

    /// Returns whether neither its effect nor its reply depends on what the key has, so that a
    /// store need not read the key.
    pub fn is_blind(&self) -> bool {
        match self.spec.name {
            "set" => commands::is_blind_set(&self.words),
            name => matches!(name, "setex" | "psetex" | "mset"),
        }
    }

    /// Returns the words from the first key to the last.
    fn words_with_keys(&self) -> Option<&[Bytes]> {
        let Some(position) = self.spec.key_count_at else {
            let last = usize::try_from(self.spec.keys.1).unwrap_or(self.words.len() - 1);
            return self.words.get(1..=last);
        };
        let count = usize::try_from(integer(&self.words[position]).ok()?).ok()?;
        // Some words must follow the keys, such as the side of the list in `LMPOP 1 key LEFT`.
        let words_after_keys = self.spec.least_words().saturating_sub(position + 2);
        self.words[position + 1..self.words.len() - words_after_keys].get(..count)
    }
}
