//! The operations on a register (a linearizable key), as functions of its value. The proposer runs
//! them between the two phases of CASPaxos.
//!
//! A function is a message, its argument, that implements [`Function`]. A new one is a file here and
//! its name in the list below.

mod condition;
mod increment;
mod put;
mod read;
mod recover;
mod restore;
mod settle;
mod touch;

use bytes::Bytes;
use prost::Message;

pub use self::condition::IfVersion;
pub use self::increment::Increment;
pub use self::put::Put;
pub use self::read::Read;
pub use self::recover::Recover;
pub use self::restore::Restore;
pub use self::settle::Settle;
pub use self::touch::Touch;
use crate::{Register, Verdict};

/// Runs calls by their names; see [`Round::apply_with`](crate::Round::apply_with).
pub type Functions<'a> = dyn FnMut(&Call, &Register) -> Effect + 'a;

/// Decodes the argument of a function and applies it. Returns `None` if it cannot be decoded.
type Implementation = fn(Bytes, &Register) -> Option<Effect>;

const KNOWN: &[(&str, Implementation)] = &[
    known::<Put>(),
    known::<IfVersion>(),
    known::<Increment>(),
    known::<Touch>(),
    known::<Read>(),
    known::<Settle>(),
    known::<Restore>(),
    known::<Recover>(),
];

const fn known<F: Function>() -> (&'static str, Implementation) {
    (F::NAME, |argument, found| {
        Some(F::decode(argument).ok()?.apply(found))
    })
}

/// A change of a register that depends only on its value. It may run more than once.
pub trait Function: Message + Default {
    /// Names it between nodes. A function whose meaning changes needs a new name.
    const NAME: &'static str;

    /// Returns what is to be done with `found`, whose body is the value.
    fn apply(&self, found: &Register) -> Effect;

    /// Returns the function in the form in which it travels.
    fn call(&self) -> Call {
        Call {
            name: Bytes::from_static(Self::NAME.as_bytes()),
            argument: self.encode_to_vec().into(),
        }
    }
}

/// What a function wants done. The answer of a write is kept for retries. If a register has
/// more than 64 KiB of answers above 64 bytes, retries of the oldest of these get an empty one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// The key gets a new version.
    Write {
        /// The new value; `None` deletes.
        body: Option<Bytes>,
        /// Its media type.
        content_type: Option<String>,
        /// When it expires.
        ttl: Ttl,
        /// For the caller.
        answer: Bytes,
    },
    /// The value stays, with a new version and ttl.
    Renew(Ttl),
    /// Nothing changes, and the caller gets these bytes.
    Answer(Bytes),
    /// As [`Answer`](Self::Answer), for a write that is not applied.
    Refuse(Verdict, Bytes),
    /// The key gets the value, media type and times of a register, and a version above its own. The
    /// bytes are for the caller.
    Restore(Register, Bytes),
    /// As [`Restore`](Self::Restore), and the key remembers the version of that register.
    #[doc(hidden)]
    Copy(Register, Bytes),
}

/// When a value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ttl {
    /// When the value that it replaces would have expired.
    Keep,
    /// Never.
    Never,
    /// So many milliseconds after its round.
    Millis(u64),
    /// At this time, in milliseconds since the Unix epoch.
    Until(u64),
}

impl Ttl {
    /// Converts the ttl in a function's argument, where 0 means never.
    fn of(ms: u64) -> Self {
        if ms == 0 {
            Self::Never
        } else {
            Self::Millis(ms)
        }
    }
}

/// A function as a name and bytes.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Call {
    /// See [`Function::NAME`].
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    /// The encoded function.
    #[prost(bytes = "bytes", tag = "2")]
    pub argument: Bytes,
}

impl Call {
    /// The version that the call needs, if it has a condition.
    pub fn if_version(&self) -> Option<u64> {
        let argument = (self.name == IfVersion::NAME).then(|| self.argument.clone())?;
        Some(IfVersion::decode(argument).ok()?.version)
    }

    pub(crate) fn is_settle(&self) -> bool {
        self.name == Settle::NAME
    }

    /// Runs a function of this crate. Any other is [unsupported](Verdict::Unsupported).
    pub fn apply(&self, found: &Register) -> Effect {
        let known = KNOWN.iter().find(|(name, _)| self.name == *name);
        let effect = known.and_then(|(_, run)| run(self.argument.clone(), found));
        effect.unwrap_or_else(|| refuse(Verdict::Unsupported))
    }
}

fn refuse(verdict: Verdict) -> Effect {
    Effect::Refuse(verdict, Bytes::new())
}
