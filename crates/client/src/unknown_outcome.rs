//! Writes with an unknown outcome, which are retried or settled.
//!
//! The outcome is unknown if an attempt may have been applied, but was not acknowledged. To
//! *settle* a write to a linearizable key is to get its result, or the promise that it will never
//! be applied. The *age* of a write is the time since its first attempt.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::prepare::{millis, written};
use crate::wire::Request;
use crate::{Client, Error, Idempotency, Result, Transport, Written, crdt};

impl<T: Transport> Client<T> {
    /// Returns a handle for one write with the caller's own [idempotency key](Idempotency::Key),
    /// such as the id of a job that may be delivered twice. Its other options stay.
    ///
    /// An [update](Self::modify) may write several times, so it needs automatic keys.
    #[must_use]
    pub fn with_idempotency_key(&self, key: impl Into<Bytes>) -> Self {
        let mut client = self.clone();
        client.options.idempotency = Idempotency::Key(key.into());
        client
    }

    /// Returns a handle whose writes are retries of a first attempt that was sent `age` ago. The
    /// handle keeps counting from now on. It needs the [`Idempotency::Key`] of that attempt.
    ///
    /// If the first attempt was applied, a linearizable key returns its result again. Otherwise it
    /// applies the write now. A retry that reaches no majority stays [`Error::Unknown`].
    /// [`Error::Invalid`] and [`Error::Denied`] concern only the retry, and say nothing about the
    /// first attempt.
    ///
    /// In a last-writer-wins keyspace, and for a counter, set, map, range or whole key, a retry
    /// succeeds only after the timeout of one attempt has passed, so that no earlier attempt can
    /// still begin. Do not use shorter timeouts for the retry than for the earlier attempts.
    #[must_use]
    pub fn repeating(&self, age: Duration) -> Self {
        let mut client = self.clone();
        client.retries = Some(Age::new(Some(age), Instant::now()));
        client
    }

    /// Returns a handle that [retries](Self::repeating) the write that has failed with `error`:
    /// make the same call on it. Returns `None` if the outcome is known, or the write had no
    /// idempotency key.
    pub fn repeat_of(&self, error: &Error) -> Option<Self> {
        let write = error.details()?.unresolved.as_deref()?;
        let mut client = self.with_idempotency_key(write.idempotency_key.clone());
        client.retries = Some(write.age);
        Some(client)
    }

    /// Ends a write to a linearizable key whose outcome is unknown. Returns its result if it was
    /// applied, and `None` if it was not and never will be.
    ///
    /// The [`Details`](crate::Details) of its error have `idempotency_key` and `age`, the time
    /// since its first attempt. Without an age the nodes assume half of `idempotency-window-s`.
    ///
    /// # Errors
    /// [`Error::Unknown`] if no majority answers: settle it again. It stays unknown if the key has
    /// forgotten writes of that age. [`Error::Invalid`] if the keyspace is not linearizable.
    pub async fn settle(
        &self,
        key: impl Into<Bytes>,
        idempotency_key: impl Into<Bytes>,
        age: Option<Duration>,
    ) -> Result<Option<Written>> {
        let mut client = self.with_idempotency_key(idempotency_key);
        client.retries = Some(Age::new(age, Instant::now()));
        client.ttl = None;
        let prepared = client.prepare_valueless(key.into(), |put| put.settling_if(true));
        match self.shared.call(prepared, &self.options).await {
            Ok(completed) => written(completed).map(Some),
            // The key has refused the write for good, so no attempt of it is applied.
            Err(error) if error.is_final() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the error of a write that was not sent, because the read before it has failed. If
    /// the write is a retry, its outcome stays unknown: the first attempt may have been applied.
    pub(crate) fn unsent(&self, of_read: Error) -> Error {
        match (of_read, self.retried_write()) {
            (
                Error::NotApplied(mut details)
                | Error::Overloaded(mut details)
                | Error::Internal(mut details),
                Some(write),
            ) => {
                details.note_earlier_attempt();
                details.unresolved = Some(Box::new(write));
                Error::Unknown(details)
            }
            (error, _) => error,
        }
    }

    /// Ends the delete of a key without values. If it is a retry, its first attempt may have
    /// deleted them, or may still delete a later value.
    pub(crate) async fn delete_nothing(&self, key: Bytes) -> Result<Option<Written>> {
        let Some(write) = self.retried_write() else {
            return Ok(None);
        };
        let settled = self.settle(key, write.idempotency_key, write.age.now());
        match settled.await {
            // A keyspace with siblings cannot settle a write, and need not: there the first attempt
            // deletes only what its context covers.
            Err(Error::Invalid(details)) if details.reason == crate::Reason::KeyspaceKind => {
                Ok(None)
            }
            settled => settled,
        }
    }

    /// Returns whether the handle has the caller's own idempotency key.
    pub(crate) fn names_its_writes(&self) -> bool {
        matches!(self.options.idempotency, Idempotency::Key(_))
    }

    /// Returns the write that this handle retries; `None` if it makes first attempts.
    fn retried_write(&self) -> Option<Unresolved> {
        let (Some(age), Idempotency::Key(key)) = (self.retries, &self.options.idempotency) else {
            return None;
        };
        Unresolved::new(key.clone(), age)
    }
}

/// The time since the first attempt of a write, which keeps growing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Age {
    /// `None` if the caller has not told it. A guess could be too low, and the write be applied
    /// twice.
    then: Option<Duration>,
    at: Instant,
}

impl Age {
    pub(crate) fn new(then: Option<Duration>, at: Instant) -> Self {
        Self { then, at }
    }

    pub(crate) fn now(self) -> Option<Duration> {
        Some(self.then?.saturating_add(self.at.elapsed()))
    }
}

/// What a retry of a write needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unresolved {
    pub(crate) idempotency_key: Bytes,
    pub(crate) age: Age,
}

impl Unresolved {
    /// Returns `None` for a write without an idempotency key.
    pub(crate) fn new(idempotency_key: Bytes, age: Age) -> Option<Self> {
        (!idempotency_key.is_empty()).then_some(Self {
            idempotency_key,
            age,
        })
    }
}

/// The fields of a put or delete that relate it to its other attempts.
pub(crate) struct Identity<'a> {
    pub(crate) idempotency_key: &'a mut Bytes,
    repeated: &'a mut bool,
    /// `None` if the request has no such field.
    age_ms: Option<&'a mut Option<u64>>,
    settles: bool,
}

impl Identity<'_> {
    /// Returns whether an earlier attempt may have been applied.
    pub(crate) fn is_retry(&self) -> bool {
        *self.repeated || self.names_an_attempt()
    }

    /// Returns whether the client must create an idempotency key. It must not for a request that
    /// refers to an earlier attempt: only the caller knows that key, and the nodes will demand it.
    pub(crate) fn needs_key(&self) -> bool {
        self.idempotency_key.is_empty() && !self.names_an_attempt()
    }

    /// The age of the first attempt, which is this one unless it is a retry.
    pub(crate) fn age(&self, now: Instant) -> Age {
        let told = self.told_age_ms().map(Duration::from_millis);
        Age::new(told.or((!self.is_retry()).then_some(Duration::ZERO)), now)
    }

    /// Returns whether the request refers to an earlier attempt, by settling it or by its age.
    fn names_an_attempt(&self) -> bool {
        self.settles || self.told_age_ms().is_some()
    }

    fn told_age_ms(&self) -> Option<u64> {
        *self.age_ms.as_deref()?
    }
}

impl Request {
    /// Returns `None` unless the request takes an idempotency key.
    pub(crate) fn identity(&mut self) -> Option<Identity<'_>> {
        match self {
            Self::Put(put) => Some(Identity {
                idempotency_key: &mut put.idempotency_key,
                repeated: &mut put.repeated,
                age_ms: Some(&mut put.age_ms),
                settles: put.settle.is_some(),
            }),
            Self::Delete(delete) => Some(Identity {
                idempotency_key: &mut delete.idempotency_key,
                repeated: &mut delete.repeated,
                age_ms: Some(&mut delete.age_ms),
                settles: false,
            }),
            Self::Crdt(request) if crdt::is_retryable_write(request) => Some(Identity {
                idempotency_key: &mut request.idempotency_key,
                repeated: &mut request.repeated,
                age_ms: None,
                settles: false,
            }),
            Self::DeleteKey(delete) => Some(Identity {
                idempotency_key: &mut delete.idempotency_key,
                repeated: &mut delete.repeated,
                age_ms: None,
                settles: false,
            }),
            _ => None,
        }
    }

    /// Tells the nodes that an earlier attempt may have been applied.
    pub(crate) fn mark_as_retry(&mut self, age: Age) {
        if let Some(identity) = self.identity() {
            *identity.repeated = true;
            if let Some(age_ms) = identity.age_ms {
                *age_ms = age.now().map(millis);
            }
        }
    }
}

#[cfg(test)]
mod tests;
