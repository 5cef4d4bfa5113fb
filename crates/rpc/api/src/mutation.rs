//! The operations that change one key or item: put, delete, touch, increment, a *program* of Redis
//! commands, and *settle*, which decides a write whose outcome is unknown.
//!
//! An *attempt* is one sending of a mutation. Its fields let a node recognize a retry, and refuse
//! an attempt that arrives too late.

use std::time::Duration;

use bytes::Bytes;

use crate::{Failure, Ticket};

/// A change of one key or item: the action, and what all actions have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mutation {
    /// What to do.
    pub action: Action,
    /// The version that a linearizable key must have; 0 if it must not exist.
    pub if_version: Option<u64>,
    /// Whether the response has all values of the key. That to a delete never does.
    pub return_values: bool,
    /// The relation to the other attempts of the same mutation.
    pub attempt: Attempt,
}

/// What a [`Mutation`] does.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Writes a value.
    Put(Put),
    /// Deletes values.
    Delete(Delete),
    /// Gives all values a new ttl. It fails for a key without a value.
    Touch {
        /// As [`Put::ttl`].
        ttl: Option<Duration>,
    },
    /// Adds to the number in a linearizable key, which is 0 if the key does not exist. The response
    /// has the new number as its only value.
    Increment {
        /// The amount and its bounds.
        increment: Increment,
        /// As [`Put::ttl`], but only for a key that does not exist.
        ttl: Option<Duration>,
    },
    /// Runs commands of Redis: an encoded `Program` of `dynamokv-redis-core`. The response has the
    /// encoded `Answer` as its only value.
    Program(Bytes),
    /// Decides the outcome of the earlier mutation of a linearizable key that has the same
    /// idempotency key. If that was applied, this gets its response. If this gets a failure that
    /// [is final](Failure::is_final), that mutation never will be applied.
    Settle,
}

/// A write of a value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Put {
    /// The new value.
    pub value: Bytes,
    /// Media type, stored with the value.
    pub content_type: Option<String>,
    /// Time until the value expires; zero means never. By default that of the keyspace.
    pub ttl: Option<Duration>,
    /// The context of the last read or write. The put replaces the values that it covers.
    pub context: Bytes,
    /// Whether the put replaces all other values too.
    pub replace: bool,
    /// Whether the new value expires when the present one does. Without a context the put replaces
    /// all values. A key without a value is created only if the put has a `ttl` for it.
    pub keep_ttl: bool,
}

/// A delete of values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delete {
    /// The context of the last read or write. The values that it covers are deleted.
    pub context: Bytes,
    /// Whether all other values are deleted too.
    pub replace: bool,
}

/// The relation of a [`Mutation`] to its other attempts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// At most 64 bytes, by which a mutation that is sent twice is applied once; empty means none.
    pub idempotency_key: Bytes,
    /// Whether an earlier attempt with this idempotency key has an unknown outcome.
    pub repeated: bool,
    /// In a retry: the time since the first attempt was sent. Implies `repeated`.
    pub age: Option<Duration>,
    /// When the sender gives this attempt up, by the clock of the cluster, in milliseconds since
    /// the Unix epoch. A node refuses to begin it later, and tells its [clock](Failure::clock_ms).
    /// So a sender that does not know the clock yet sends 1. The deadline 0 holds only in a
    /// last-writer keyspace, and for a [removal](crate::Operation::deadline_of_removal).
    pub deadline_ms: Option<u64>,
}

/// An addition to a signed 64-bit number, which is stored as decimal text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Increment {
    /// The amount; a negative one subtracts.
    pub by: i64,
    /// A step down to a lower result is refused.
    pub min: Option<i64>,
    /// A step up to a higher result is refused.
    pub max: Option<i64>,
}

impl Increment {
    /// Creates an increment without bounds.
    pub fn by(by: i64) -> Self {
        Self {
            by,
            ..Self::default()
        }
    }

    /// Refuses a step down to less than `min`.
    #[must_use]
    pub fn at_least(self, min: i64) -> Self {
        let min = Some(min);
        Self { min, ..self }
    }

    /// Refuses a step up to more than `max`.
    #[must_use]
    pub fn at_most(self, max: i64) -> Self {
        let max = Some(max);
        Self { max, ..self }
    }
}

impl Put {
    /// Creates a put that replaces nothing.
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self {
            value: value.into(),
            ..Self::default()
        }
    }
}

impl Attempt {
    /// Returns the idempotency key; `None` if it is empty.
    pub fn key(&self) -> Option<Bytes> {
        (!self.idempotency_key.is_empty()).then(|| self.idempotency_key.clone())
    }

    /// Checks the attempt at a removal of members, fields, a range or a whole key.
    ///
    /// # Errors
    /// It has a [named](Ticket::is_named) idempotency key, one that the caller has chosen itself. A
    /// removal leaves no record that could remember it, so a second delivery would not be noticed.
    pub fn check_removal(&self) -> Result<(), Failure> {
        if Ticket::is_named(&self.idempotency_key) {
            return Err(Failure::malformed(
                "idempotency_key: this removal takes what it reads, so a second delivery would \
                 remove later data too; leave the key out, and retry with a deadline",
            ));
        }
        Ok(())
    }
}

impl Mutation {
    /// Creates a first attempt without a condition.
    pub fn new(action: Action) -> Self {
        Self {
            action,
            if_version: None,
            return_values: false,
            attempt: Attempt::default(),
        }
    }

    /// Returns whether an earlier attempt may have been applied.
    #[inline]
    pub fn is_retry(&self) -> bool {
        self.attempt.repeated || self.asks_for_outcome()
    }

    /// Returns whether the sender will read the response as the outcome of all its attempts, not
    /// only of this one. A sender that only sets [`repeated`](Attempt::repeated) keeps track of the
    /// earlier ones itself.
    #[inline]
    pub fn asks_for_outcome(&self) -> bool {
        self.attempt.age.is_some() || matches!(self.action, Action::Settle)
    }

    /// Checks that the fields fit the action.
    ///
    /// # Errors
    /// The field that does not.
    #[inline]
    pub fn check(&self) -> Result<(), Failure> {
        match &self.action {
            Action::Increment { increment, .. } => match (increment.min, increment.max) {
                (Some(min), Some(max)) if min > max => Err(Failure::malformed(format!(
                    "min: {min}, but must not be above `max`, {max}"
                ))),
                _ => Ok(()),
            },
            Action::Settle if self.attempt.idempotency_key.is_empty() => Err(Failure::malformed(
                "idempotency_key: missing; send the idempotency key of the write to settle",
            )),
            Action::Program(_) => self.action.check_unused(&[
                ("if_version", self.if_version.is_some()),
                ("return_values", self.return_values),
            ]),
            _ => Ok(()),
        }
    }
}

impl Action {
    /// The name in messages.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Put(_) => "put",
            Self::Delete(_) => "delete",
            Self::Touch { .. } => "touch",
            Self::Increment { .. } => "increment",
            Self::Program(_) => "program",
            Self::Settle => "settle",
        }
    }

    /// The ttl, if the action states one.
    #[inline]
    pub fn ttl(&self) -> Option<Duration> {
        match self {
            Self::Put(Put { ttl, .. }) | Self::Touch { ttl } | Self::Increment { ttl, .. } => *ttl,
            Self::Delete(_) | Self::Program(_) | Self::Settle => None,
        }
    }

    /// Returns whether only a linearizable key can run the action.
    pub fn needs_linearizable(&self) -> bool {
        matches!(self, Self::Increment { .. } | Self::Settle)
    }

    /// Checks the fields of a protocol that this action has no use for. Each is given by its name,
    /// and by whether the caller has set it.
    ///
    /// # Errors
    /// The first one that is set.
    pub fn check_unused(&self, fields: &[(&str, bool)]) -> Result<(), Failure> {
        let Some((field, _)) = fields.iter().find(|(_, is_set)| *is_set) else {
            return Ok(());
        };

        let rule = match self {
            Self::Put(_) | Self::Delete(_) => "the operation has none",
            Self::Touch { .. } => "a touch changes only the ttl",
            Self::Increment { .. } => "an increment changes only the number",
            Self::Settle => "settling changes nothing",
            Self::Program(_) => {
                return Err(Failure::malformed(
                    "is_program: the commands say what is written; leave the other fields empty",
                ));
            }
        };
        Err(Failure::malformed(format!(
            "{field}: {rule}; leave it empty"
        )))
    }
}
