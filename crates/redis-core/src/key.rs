//! One key while commands run on it.

use bytes::Bytes;

use crate::{Command, Reply};

/// A value as a store keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// A string as it is, or an encoded collection.
    pub body: Bytes,
    /// Names the type of a collection. With any other media type the value is a string.
    pub media_type: Option<String>,
    /// When it expires, in milliseconds since the Unix epoch. The store ends it, not a command.
    pub expires_ms: Option<u64>,
}

impl Entry {
    /// Creates an entry.
    pub fn new(body: Bytes, media_type: Option<String>, expires_ms: Option<u64>) -> Self {
        Self {
            body,
            media_type,
            expires_ms,
        }
    }
}

/// What commands depend on beside their key. Times are milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Context {
    /// The latest that the time may be. Durations count from it.
    pub now_ms: u64,
    /// A time that has certainly come. A key is deleted if its end is set to it, or earlier.
    pub past_ms: u64,
    /// The source of all randomness.
    pub seed: u64,
    /// Greatest value in bytes. A command that would exceed it fails, and changes nothing.
    pub value_bytes_max: usize,
    /// Whether no other command runs on the key meanwhile. Otherwise the commands are refused whose
    /// effect depends on the value.
    pub has_agreement: bool,
    /// Whether scripts may run.
    pub runs_scripts: bool,
}

impl Context {
    /// Creates a context with an exact clock, agreement, scripts, and values of up to 4 MiB.
    pub fn at(now_ms: u64) -> Self {
        Self {
            now_ms,
            past_ms: now_ms,
            seed: 0,
            value_bytes_max: 4 << 20,
            has_agreement: true,
            runs_scripts: true,
        }
    }
}

/// What a store has to do after the commands.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Nothing.
    None,
    /// Delete the key.
    Delete,
    /// Replace the value.
    Write {
        /// See [`Entry::body`].
        body: Bytes,
        /// See [`Entry::media_type`].
        media_type: Option<String>,
        /// Its end.
        expiry: Expiry,
    },
    /// Give the value another end.
    Expire(Expiry),
}

/// When a value ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expiry {
    /// When the one does that was found.
    Keep,
    /// No command has said when.
    Unstated,
    /// Never, as a command has said.
    Never,
    /// So many milliseconds from now on.
    After(u64),
    /// At this time, in milliseconds since the Unix epoch.
    At(u64),
}

/// A key on which commands run in order. Its value is decoded and encoded at most once.
#[derive(Debug)]
pub struct Key {
    name: Option<Bytes>,
    found: Option<Entry>,
    context: Context,
    work: u64,
}

impl Key {
    /// Begins with what the store has found.
    pub fn new(name: Bytes, found: Option<Entry>, context: Context) -> Self {
        Self {
            name: Some(name),
            found,
            context,
            work: 0,
        }
    }

    /// Begins without a key, for the commands that name none.
    pub fn none(context: Context) -> Self {
        Self {
            name: None,
            found: None,
            context,
            work: 0,
        }
    }

    /// Runs a command. One that fails changes nothing, except a script. One that names another key
    /// fails.
    pub fn run(&mut self, command: &Command) -> Reply {
        (command.spec().run)(self, command.words()).unwrap_or_else(|error| error)
    }

    /// The work so far, in units of about a nanosecond. It depends on no clock.
    pub fn work(&self) -> u64 {
        self.work
    }

    /// Returns the effect of all commands.
    pub fn finish(self) -> Change {
        Change::None
    }

    pub(crate) fn name(&self) -> Option<&Bytes> {
        self.name.as_ref()
    }

    pub(crate) fn context(&self) -> &Context {
        &self.context
    }

    pub(crate) fn add_work(&mut self, work: u64) {
        self.work = self.work.saturating_add(work);
    }
}
