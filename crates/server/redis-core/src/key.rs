//! The state of one key while Redis commands run on it.
//!
//! This crate does no I/O. A store passes in the stored [`Entry`], runs commands on the [`Key`],
//! and then applies the resulting [`Change`].
//!
//! The *end* of a key is its expiry time. *Work* is estimated CPU time in nanoseconds, which is
//! *charged* to the `meter` and limited by its *allowance*.

mod collections;
mod partial_reads;
mod shared;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;

pub use self::shared::SharedCollection;
use crate::meter::Meter;
use crate::value::{Kind, Value};
use crate::{Command, Exceeded, Reply, cost, errors};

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
    /// Reads the CPU time of the thread, or else a monotonic clock. It ends a program that takes
    /// far longer than its [allowance](crate::Allowance) of work. Without it, a script can take
    /// hours. A script with a large heap reads it every few instructions.
    pub stopwatch: Option<fn() -> Duration>,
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
            stopwatch: None,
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
    /// When the stored value does.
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

/// How much of a key the commands have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Changed {
    Nothing,
    Expiry,
    Value,
}

/// A key on which commands run in order. Its value is decoded at most once.
#[derive(Debug)]
pub struct Key {
    name: Option<Bytes>,
    value: Value,
    /// How often reads have scanned a collection instead of decoding it.
    scans: u8,
    /// The decoded form of a large collection, which the store keeps between requests.
    shared: Option<Arc<SharedCollection>>,
    /// The expiry of the stored value.
    found_expires_ms: Option<u64>,
    expiry: Expiry,
    changed: Changed,
    context: Context,
    rng: Rng,
    pub(crate) meter: Meter,
    /// The text of the last error that Redis would not have returned.
    pub(crate) refusal: Option<Bytes>,
}

impl Key {
    /// Begins with what the store has found.
    pub fn new(name: Bytes, found: Option<Entry>, context: Context) -> Self {
        let mut key = Self::none(context);
        key.name = Some(name);
        if let Some(entry) = found {
            key.value = Value::Encoded(entry.body, entry.media_type);
            key.found_expires_ms = entry.expires_ms;
            key.expiry = Expiry::Keep;
        }
        key
    }

    /// Begins without a key, for the commands that name none.
    pub fn none(context: Context) -> Self {
        Self {
            name: None,
            value: Value::Missing,
            scans: 0,
            shared: None,
            found_expires_ms: None,
            expiry: Expiry::Unstated,
            changed: Changed::Nothing,
            context,
            rng: Rng::with_seed(context.seed),
            meter: Meter::new(context.stopwatch),
            refusal: None,
        }
    }

    /// Runs a command. One that fails changes nothing, except a script that fails as it would in
    /// Redis. One that names another key fails. So does a read whose reply has more than 1,000,000
    /// elements, or 64 MiB in its elements. The scripts on one key share
    /// [`Allowance::FULL`](crate::Allowance::FULL).
    pub fn run(&mut self, command: &Command) -> Reply {
        self.try_run(command).unwrap_or_else(|error| error)
    }

    fn try_run(&mut self, command: &Command) -> Result<Reply, Reply> {
        let spec = command.spec();
        for word in command.words() {
            self.meter.charge(cost::of_word(word))?;
        }
        if command.keys().any(|name| Some(name) != self.name()) {
            return Err(self.refuse(errors::OTHER_KEY));
        }
        if spec.needs_agreement {
            self.require_agreement(spec.name.as_bytes(), "")?;
        }
        let reply = (spec.run)(self, command.words())?;
        let size = cost::ReplySize::of(&reply);
        // Only the replies of reads are limited. A write has already changed the value, so it must
        // not fail, and it returns no more than the value had.
        if !spec.is_write {
            size.check().map_err(|error| self.refuse(error))?;
        }
        self.meter.charge(size.work())?;
        Ok(reply)
    }

    /// The work so far, in units of about a nanosecond.
    pub fn work(&self) -> u64 {
        self.meter.work()
    }

    /// Counts the work of [`Self::finish`].
    pub(crate) fn charge_finish(&mut self) -> Result<(), Exceeded> {
        match self.changed {
            Changed::Value => self.meter.charge(self.value.encoding_work()),
            Changed::Nothing | Changed::Expiry => Ok(()),
        }
    }

    /// Returns the effect of all commands.
    pub fn finish(self) -> Change {
        let expiry = self.expiry;
        match self.changed {
            Changed::Nothing => Change::None,
            Changed::Expiry => Change::Expire(expiry),
            Changed::Value => match self.into_encoded() {
                None => Change::Delete,
                Some((body, media_type)) => Change::Write {
                    body,
                    media_type,
                    expiry,
                },
            },
        }
    }

    /// Returns a copy to go back to, and counts the work of making it.
    #[cfg(feature = "scripts")]
    pub(crate) fn save(&mut self) -> Result<Self, Exceeded> {
        let value = match self.encoded()? {
            Some((body, media_type)) => Value::Encoded(body, media_type),
            None => Value::Missing,
        };
        Ok(Self {
            name: self.name.clone(),
            value,
            shared: self.shared.clone(),
            rng: self.rng.clone(),
            refusal: None,
            ..*self
        })
    }

    /// Goes back to a copy. The work since then stays counted.
    #[cfg(feature = "scripts")]
    pub(crate) fn restore(&mut self, saved: Self) {
        *self = Self {
            meter: self.meter,
            ..saved
        };
    }

    /// See [`Value::overhead_bytes`].
    #[cfg(feature = "scripts")]
    pub(crate) fn overhead_bytes(&self) -> usize {
        self.value.overhead_bytes()
    }

    pub(crate) fn name(&self) -> Option<&Bytes> {
        self.name.as_ref()
    }

    pub(crate) fn context(&self) -> &Context {
        &self.context
    }

    /// Fails unless the allowance has room for a reply with this many inner ones.
    pub(crate) fn expect_replies(&mut self, count: usize) -> Result<(), Exceeded> {
        self.meter
            .require_memory(count.saturating_mul(size_of::<Reply>()))?;
        self.meter.require_work(cost::of_replies(count as u64))
    }

    /// Notes an error that Redis would not return. A script that ends with it has no effect.
    pub(crate) fn refuse(&mut self, error: Reply) -> Reply {
        if let Reply::Error(text) = &error {
            self.refusal = Some(text.clone());
        }
        error
    }

    /// Returns a generator that differs from those of earlier calls.
    pub(crate) fn rng(&mut self) -> Rng {
        self.rng.fork()
    }

    /// Refuses a command without agreement. `form` names the arguments that make it need one.
    pub(crate) fn require_agreement(&self, command: &[u8], form: &str) -> Result<(), Reply> {
        if self.context.has_agreement {
            return Ok(());
        }
        Err(errors::no_agreement(command, form))
    }

    /// Refuses a value of this many bytes if it exceeds the limit.
    fn require_room(&mut self, kind: Kind, size: usize) -> Result<(), Reply> {
        let limit = self.context.value_bytes_max;
        if size <= limit {
            return Ok(());
        }
        Err(self.refuse(errors::too_large(kind, size, limit)))
    }

    pub(crate) fn kind(&self) -> Option<Kind> {
        self.value.kind()
    }

    pub(crate) fn exists(&self) -> bool {
        self.kind().is_some()
    }

    /// Returns the body and media type of a value of any type.
    pub(crate) fn encoded(&mut self) -> Result<Option<(Bytes, Option<String>)>, Exceeded> {
        self.meter.charge(self.value.encoding_work())?;
        Ok(self.value.to_encoded())
    }

    /// Returns the string, or `None` if the key does not exist.
    pub(crate) fn string(&self) -> Result<Option<&Bytes>, Reply> {
        match (self.kind(), &self.value) {
            (None, _) => Ok(None),
            (Some(Kind::String), Value::Encoded(body, _)) => Ok(Some(body)),
            _ => Err(errors::WRONG_TYPE),
        }
    }

    /// Turns the string, or an empty one, into one of `size` bytes with the same media type and
    /// expiry.
    pub(crate) fn edit_string(
        &mut self,
        size: usize,
        edit: impl FnOnce(Bytes) -> Bytes,
    ) -> Result<(), Reply> {
        // A string that the store or a reply shares is copied.
        let in_place = self
            .string()?
            .filter(|old| old.is_unique())
            .map_or(0, Bytes::len);
        self.require_room(Kind::String, size)?;
        self.meter
            .charge(cost::of_bytes(size.saturating_sub(in_place)))?;

        let old = std::mem::replace(&mut self.value, Value::Missing);
        let (body, media_type) = old.into_encoded().unwrap_or_default();
        self.value = Value::Encoded(edit(body), media_type);
        self.changed = Changed::Value;
        Ok(())
    }

    /// Replaces a value of any type.
    pub(crate) fn replace(
        &mut self,
        body: Bytes,
        media_type: Option<String>,
        expiry: Expiry,
    ) -> Result<(), Reply> {
        self.require_room(Kind::of(media_type.as_deref()), body.len())?;
        self.value = Value::Encoded(body, media_type);
        self.changed = Changed::Value;
        self.set_expiry(expiry);
        Ok(())
    }

    pub(crate) fn delete(&mut self) {
        self.value = Value::Missing;
        self.expiry = Expiry::Unstated;
        self.changed = Changed::Value;
    }

    /// Returns when the key ends, in milliseconds since the Unix epoch.
    pub(crate) fn expires_ms(&self) -> Option<u64> {
        match self.expiry {
            Expiry::Keep => self.found_expires_ms,
            Expiry::Unstated | Expiry::Never => None,
            Expiry::After(ms) => Some(self.context.now_ms.saturating_add(ms)),
            Expiry::At(ms) => Some(ms),
        }
    }

    pub(crate) fn has_passed(&self, expiry: Expiry) -> bool {
        expiry == Expiry::After(0) || matches!(expiry, Expiry::At(ms) if ms <= self.context.past_ms)
    }

    /// Gives an existing key an end, and deletes it if that has come.
    pub(crate) fn set_expiry(&mut self, expiry: Expiry) {
        match expiry {
            Expiry::Keep => {}
            _ if self.has_passed(expiry) => self.delete(),
            // The key has no expiry already, so nothing needs to be written.
            Expiry::Never if self.expiry == Expiry::Keep && self.found_expires_ms.is_none() => {}
            _ => {
                self.expiry = expiry;
                self.changed = self.changed.max(Changed::Expiry);
            }
        }
    }
}
