//! Requests for counters, sets and maps: conflict-free replicated data types (CRDTs).
//!
//! All three consist of [`Element`]s, so they share their actions. A set has one for each member,
//! a map one for each field, and a counter a single one, whose name is empty. The bytes of that
//! one are a *string*, which Redis clients set.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use crate::{Attempt, Failure, Method, Reason};

/// Greatest number of elements in a request, and in a page.
pub const ELEMENTS_MAX: usize = 1_000;

/// The type of a CRDT.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// The sum of the additions that no delete has seen.
    Counter,
    /// Members. An add wins over a concurrent remove.
    Set,
    /// Fields, each of which has bytes or is a counter.
    Map,
}

/// A request for the counter, set or map of a key. A write first reads the elements that it
/// changes. A quorum that the request names holds for both the read and the write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Crdt {
    /// The type; `None` only for [`Action::Kinds`] and [`Action::Expire`].
    pub kind: Option<Kind>,
    /// What to do.
    pub action: Action,
    /// The relation of a write to its other attempts. An addition has none.
    pub attempt: Attempt,
    /// Whether the get of a counter returns a string that is no number, instead of failing.
    #[doc(hidden)]
    pub accepts_string: bool,
}

/// What a [`Crdt`] request does. One for several elements is not atomic.
///
/// An action that *counts* something returns that number in `Elements::count`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Returns the types that the key has: several only if they were written concurrently.
    Kinds,
    /// Returns those of the named elements that exist.
    Get(Vec<Bytes>),
    /// Returns a page of elements.
    List {
        /// The least name.
        from: Bytes,
        /// Greatest number of elements, 1 to [`ELEMENTS_MAX`], which is the default.
        limit: Option<u32>,
    },
    /// Counts elements for up to half of the timeout. O(elements).
    Size {
        /// The least name.
        from: Bytes,
    },
    /// Adds to a counter or to a field of a map, and returns it as the read before has seen it,
    /// plus the amount. It must not be sent again after an unknown outcome: it could count twice.
    Add {
        /// The field; empty for a counter.
        name: Bytes,
        /// A negative one subtracts.
        amount: i64,
    },
    /// Adds members to a set, or sets fields of a map. Counts those that did not exist.
    Put {
        /// Of entries with the same name, the last one holds.
        entries: Vec<Entry>,
        /// As [`Put::ttl`](crate::Put::ttl), for each entry.
        ttl: Option<Duration>,
    },
    /// Removes what a read of the named elements finds. Counts those that existed.
    Remove(Vec<Bytes>),
    /// Removes and counts all elements that a read finds, for up to half of the timeout.
    Delete {
        /// The least name.
        from: Bytes,
    },
    /// Sets when the whole key expires. Counts 1 if the key exists; otherwise it changes nothing.
    Expire(Expiry),
    /// Replaces a counter by a string, and sets when the key expires. Counts 1 if it did. Of
    /// concurrent strings the last one wins, with its expiry. It is never retried: a second attempt
    /// would be a later string, and undo a delete that has seen the first.
    #[doc(hidden)]
    Set {
        /// The string. Additions count on from a decimal number.
        bytes: Bytes,
        /// `None` keeps that of the key. The ttl of the keyspace takes the place of `Never`.
        expiry: Option<Expiry>,
        /// Whether the key must exist (`XX` of Redis) or must not (`NX`), as the read before the
        /// write finds it. The keyspace needs `non-exclusive-nx` for it.
        must_exist: Option<bool>,
    },
}

/// When a whole counter, set or map expires. Of concurrent times the latest wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expiry {
    /// After this time, 1 ms to 10 years.
    After(Duration),
    /// At this time, in milliseconds since the Unix epoch. A past one means now.
    At(u64),
    /// The key stays.
    Never,
}

/// A member to add, or a field to set.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The member, or the name of the field.
    pub name: Bytes,
    /// The bytes of the field; empty for a member.
    pub bytes: Bytes,
}

/// The response to a [`Crdt`] request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Elements {
    /// The elements that the action returns, in the order of their names.
    pub elements: Vec<Element>,
    /// Number of elements that the action counts.
    pub count: u64,
    /// The `from` with which a list, size or delete goes on; `None` at the end.
    pub next: Option<Bytes>,
    /// The answer to [`Action::Kinds`].
    pub kinds: Vec<Kind>,
    /// Whether a read was [degraded](crate::Values::degraded), or a write went on although the read
    /// before it had failed.
    pub degraded: bool,
    /// When the whole key expires, in milliseconds since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// The clock of the cluster, for the time that the key has left, and for the
    /// [deadlines](Attempt::deadline_ms) of later writes.
    pub clock_ms: Option<u64>,
}

/// A counter, member or field.
///
/// A node returns a field with either `bytes` or `number`, and with both only after concurrent
/// writes. The client also fills in a missing `number` if the bytes are a decimal integer, since an
/// addition would start from that.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Element {
    /// The member, or the name of the field; empty for a counter.
    pub name: Bytes,
    /// The bytes of a field.
    pub bytes: Option<Bytes>,
    /// The number of a counter, or of a field that is one.
    pub number: Option<i64>,
    /// When the member or the bytes expire, in milliseconds since the Unix epoch.
    pub expires_ms: Option<u64>,
}

impl Kind {
    /// All types.
    pub const ALL: &[Self] = &[Self::Counter, Self::Set, Self::Map];

    /// The name in messages and protocols.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Set => "set",
            Self::Map => "map",
        }
    }

    /// Returns the type of this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Entry {
    /// Creates a member of a set.
    pub fn member(member: impl Into<Bytes>) -> Self {
        Self::field(member, Bytes::new())
    }

    /// Creates a field of a map.
    pub fn field(name: impl Into<Bytes>, bytes: impl Into<Bytes>) -> Self {
        Self {
            name: name.into(),
            bytes: bytes.into(),
        }
    }
}

impl Action {
    /// The method by which roles are required and requests are counted.
    pub fn method(&self) -> Method {
        match self {
            Self::Get(_) => Method::Get,
            Self::Kinds | Self::List { .. } | Self::Size { .. } => Method::Range,
            Self::Add { .. } | Self::Put { .. } | Self::Expire(_) | Self::Set { .. } => Method::Put,
            Self::Remove(_) => Method::Delete,
            Self::Delete { .. } => Method::DeleteRange,
        }
    }

    /// Returns whether the action may be sent again after an unknown outcome.
    pub fn is_retryable(&self) -> bool {
        !matches!(self, Self::Add { .. } | Self::Set { .. })
    }

    /// Returns whether the attempts of the action need a [deadline](Attempt::deadline_ms). They do
    /// if it replaces what it reads: a delayed attempt would read a newer write, and undo it.
    pub fn has_deadline(&self) -> bool {
        self.method().is_write() && !matches!(self, Self::Add { .. })
    }

    /// Returns the elements that the action names.
    pub fn names(&self) -> Vec<&Bytes> {
        match self {
            Self::Get(names) | Self::Remove(names) => names.iter().collect(),
            Self::Add { name, .. } => vec![name],
            Self::Put { entries, .. } => entries.iter().map(|entry| &entry.name).collect(),
            Self::Kinds
            | Self::List { .. }
            | Self::Size { .. }
            | Self::Delete { .. }
            | Self::Expire(_)
            | Self::Set { .. } => Vec::new(),
        }
    }
}

impl Crdt {
    /// Creates a first attempt.
    pub fn new(kind: impl Into<Option<Kind>>, action: Action) -> Self {
        Self {
            kind: kind.into(),
            action,
            attempt: Attempt::default(),
            accepts_string: false,
        }
    }

    /// Checks that the action fits the type.
    ///
    /// # Errors
    /// The field that does not.
    pub fn check(&self) -> Result<(), Failure> {
        let names = self.action.names();
        match &self.action {
            Action::List {
                limit: Some(limit), ..
            } => check_count("limit", *limit as usize)?,
            Action::Get(_) | Action::Put { .. } | Action::Remove(_) => {
                check_count("members or fields", names.len())?;
            }
            _ => {}
        }
        if matches!(self.action, Action::Remove(_) | Action::Delete { .. }) {
            self.attempt.check_removal()?;
        }

        let is_retried = self.attempt.repeated || self.attempt.key().is_some();
        let has_bytes = |entry: &Entry| !entry.bytes.is_empty();
        let message = match (self.kind, &self.action) {
            (
                _,
                Action::Expire(expiry)
                | Action::Set {
                    expiry: Some(expiry),
                    ..
                },
            ) if *expiry == Expiry::After(Duration::ZERO) => {
                "ttl_ms: 0, but must be at least 1; delete the key, or use `persist` to keep it"
            }
            (_, Action::Kinds | Action::Expire(_)) => return Ok(()),
            (None, _) => "kind: missing; name counter, set or map",
            (_, Action::Add { .. }) if is_retried => {
                "idempotency_key: an addition takes none, since a retry would count twice; use \
                 `increment` in a linearizable keyspace to retry safely"
            }
            (Some(Kind::Set), Action::Add { .. }) => "amount: a set has no numbers; use a map",
            (Some(Kind::Set), Action::Put { entries, .. }) if entries.iter().any(has_bytes) => {
                "value: a member of a set has none; use a map"
            }
            (Some(Kind::Set | Kind::Map), Action::Set { .. }) => "kind: must be counter for `set`",
            (_, Action::Set { .. }) if self.attempt.repeated => {
                "repeated: `set` could take effect twice; read the key, or send a new request"
            }
            (Some(Kind::Counter), Action::Put { .. }) => "value: a counter has none; add to it",
            (Some(Kind::Counter), _) if names.iter().any(|name| !name.is_empty()) => {
                "name: a counter has no fields; leave it empty, or use a map"
            }
            _ => return Ok(()),
        };
        Err(Failure::malformed(message))
    }
}

fn check_count(field: &str, count: usize) -> Result<(), Failure> {
    let nearest = count.clamp(1, ELEMENTS_MAX);
    if count == nearest {
        return Ok(());
    }

    let message = format!("{field}: {count}, but must be 1 to {ELEMENTS_MAX} in one request");
    Err(Failure::beyond(Reason::Count, nearest as u64, message))
}
