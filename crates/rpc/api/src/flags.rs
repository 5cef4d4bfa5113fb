//! `Write`, the flat form of a `Mutation`, and the conversion in both directions. It has a flag for
//! each action, as the message of a gRPC put does. A new action gets no flag.
//!
//! A *touch* changes only the TTL. To *settle* a write is to ask for its final outcome, and to
//! prevent it if it was not applied. A *program* is a list of encoded Redis commands for one key.

use std::time::Duration;

use bytes::Bytes;

use crate::{Action, Attempt, Delete, Failure, Increment, Mutation, Operation, Put, Reason};

/// A [`Mutation`] with flags in place of its [`Action`], as the message of a gRPC put has them. The
/// default is a delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Write {
    /// The new value; `None` deletes.
    pub value: Option<Bytes>,
    /// Media type, stored with the value.
    pub content_type: Option<String>,
    /// Time until the value expires; zero means never. By default that of the keyspace.
    pub ttl: Option<Duration>,
    /// The context of the last read or write. The write replaces the values that it covers.
    pub context: Bytes,
    /// Whether the response to a put has all values of the key.
    pub return_values: bool,
    /// At most 64 bytes, by which a write that is sent twice is applied once; empty means none.
    pub idempotency_key: Bytes,
    /// The version that a linearizable key must have; 0 if it must not exist.
    pub if_version: Option<u64>,
    /// Whether an earlier attempt with this idempotency key has an unknown outcome.
    pub repeated: bool,
    /// Whether the write replaces all values that the key has, without a context.
    pub replace: bool,
    /// Whether the new value expires when the present one does. Without a context the put replaces
    /// all values. A key without a value is created only if the put has a `ttl` for it.
    pub keep_ttl: bool,
    /// Whether the present values get the `ttl` and otherwise stay; see [`touch`](Self::touch).
    pub touch: bool,
    /// Adds to the number in a linearizable key; see [`increment`](Self::increment).
    pub increment: Option<Increment>,
    /// Whether this only ends the write with the same idempotency key; see
    /// [`settle`](Self::settle).
    pub settle: bool,
    /// In a retry: the time since the first attempt was sent. Implies `repeated`.
    pub age: Option<Duration>,
    /// Whether the value is a program; see [`program`](Self::program).
    pub is_program: bool,
    /// See [`Attempt::deadline_ms`].
    pub deadline_ms: Option<u64>,
}

impl Write {
    /// Creates a write of a value that replaces nothing.
    pub fn put(value: impl Into<Bytes>) -> Self {
        Self {
            value: Some(value.into()),
            ..Self::default()
        }
    }

    /// Creates a write that gives all values of a key a new ttl. It is a put with an empty value,
    /// which is not stored. It fails for a key without a value.
    pub fn touch() -> Self {
        Self {
            touch: true,
            ..Self::put(Bytes::new())
        }
    }

    /// Creates a write that adds to a number. A key that does not exist counts as 0, and only such
    /// a key gets the `ttl`. The response has the new number as its only value.
    pub fn increment(increment: Increment) -> Self {
        Self {
            increment: Some(increment),
            ..Self::put(Bytes::new())
        }
    }

    /// Creates a request that ends a write to a linearizable key whose outcome is unknown. It gets
    /// the response of that write if it was applied. After a failure that
    /// [is final](Failure::is_final), the write never will be.
    pub fn settle(idempotency_key: impl Into<Bytes>) -> Self {
        Self {
            settle: true,
            idempotency_key: idempotency_key.into(),
            ..Self::put(Bytes::new())
        }
    }

    /// Creates a write that runs commands of Redis on the key: an encoded `Program` of
    /// `dynamokv-redis-core`. The response has the encoded `Answer` as its only value.
    pub fn program(program: Bytes) -> Self {
        Self {
            is_program: true,
            ..Self::put(program)
        }
    }

    /// Checks that a program is no longer than a value, the longest key, and some further words.
    ///
    /// # Errors
    /// Its length and the limit.
    pub fn check_program(program: &[u8], value_bytes_max: usize) -> Result<(), Failure> {
        let bytes = program.len();
        let limit = value_bytes_max + (128 << 10);
        if bytes <= limit {
            return Ok(());
        }
        let message = format!(
            "the commands for one key have {bytes} bytes, but a value may have {value_bytes_max}"
        );
        Err(Failure::beyond(Reason::Length, limit as u64, message))
    }

    /// Returns whether an earlier attempt may have been applied.
    pub fn is_retry(&self) -> bool {
        self.repeated || self.settle || self.age.is_some()
    }

    /// Returns the action that a flag selects; `None` for a put or a delete.
    ///
    /// # Errors
    /// A field that contradicts the flag.
    #[inline]
    fn flagged_action(&self) -> Result<Option<Action>, Failure> {
        let ttl = self.ttl;
        let action = if self.is_program {
            Action::Program(self.value.clone().unwrap_or_default())
        } else if self.touch {
            Action::Touch { ttl }
        } else if let Some(increment) = self.increment {
            Action::Increment { increment, ttl }
        } else if self.settle {
            Action::Settle
        } else {
            return Ok(None);
        };

        self.check_only(&action)?;
        Ok(Some(action))
    }

    /// Checks that the write asks for nothing beside an action that has no value of its own.
    fn check_only(&self, action: &Action) -> Result<(), Failure> {
        let has_value = self.value != Some(Bytes::new());
        // Clients of 0.1.1 send an invalid context with a condition.
        let has_context = !self.context.is_empty() && self.if_version.is_none();
        let is_increment = matches!(action, Action::Increment { .. });

        action.check_unused(&[
            ("value", has_value && !self.is_program),
            ("content_type", self.content_type.is_some()),
            ("context", has_context),
            ("replace", self.replace),
            ("keep_ttl", self.keep_ttl),
            ("ttl", self.ttl.is_some() && self.is_program),
            ("touch", self.touch && self.is_program),
            ("increment", self.increment.is_some() && !is_increment),
            ("settle", self.settle && *action != Action::Settle),
        ])
    }

    #[inline]
    fn into_mutation(self, flagged: Option<Action>) -> Mutation {
        let action = match (flagged, self.value) {
            (Some(action), _) => action,
            (None, Some(value)) => Action::Put(Put {
                value,
                content_type: self.content_type,
                ttl: self.ttl,
                context: self.context,
                replace: self.replace,
                keep_ttl: self.keep_ttl,
            }),
            (None, None) => Action::Delete(Delete {
                context: self.context,
                replace: self.replace,
            }),
        };

        Mutation {
            action,
            if_version: self.if_version,
            return_values: self.return_values,
            attempt: Attempt {
                idempotency_key: self.idempotency_key,
                repeated: self.repeated,
                age: self.age,
                deadline_ms: self.deadline_ms,
            },
        }
    }

    fn of_mutation(mutation: Mutation) -> Self {
        let ttl = mutation.action.ttl();
        let flags = match mutation.action {
            Action::Put(put) => Self {
                content_type: put.content_type,
                context: put.context,
                replace: put.replace,
                keep_ttl: put.keep_ttl,
                ..Self::put(put.value)
            },
            Action::Delete(delete) => Self {
                context: delete.context,
                replace: delete.replace,
                ..Self::default()
            },
            Action::Touch { .. } => Self::touch(),
            Action::Increment { increment, .. } => Self::increment(increment),
            Action::Program(program) => Self::program(program),
            Action::Settle => Self::settle(Bytes::new()),
        };

        Self {
            ttl,
            if_version: mutation.if_version,
            return_values: mutation.return_values,
            idempotency_key: mutation.attempt.idempotency_key,
            repeated: mutation.attempt.repeated,
            age: mutation.attempt.age,
            deadline_ms: mutation.attempt.deadline_ms,
            ..flags
        }
    }
}

/// Fails if the fields contradict each other.
impl TryFrom<Write> for Mutation {
    type Error = Failure;

    fn try_from(write: Write) -> Result<Self, Failure> {
        let flagged = write.flagged_action()?;
        Ok(write.into_mutation(flagged))
    }
}

impl Operation {
    /// Turns a [`Write`] into a [`Mutation`]. One whose fields contradict each other stays, so that
    /// the store refuses and counts it after it has checked the caller.
    #[inline]
    #[must_use]
    pub fn into_typed(self) -> Self {
        match self {
            Self::Write(write) => match write.flagged_action() {
                Ok(flagged) => Self::Mutation(write.into_mutation(flagged)),
                Err(_) => Self::Write(write),
            },
            other => other,
        }
    }

    /// Turns a [`Mutation`] into a [`Write`].
    #[must_use]
    pub fn into_flags(self) -> Self {
        match self {
            Self::Mutation(mutation) => Self::Write(Write::of_mutation(mutation)),
            other => other,
        }
    }
}
