//! Conditional writes of a `Client`: compare-and-set on the version of a linearizable key, and
//! `touch`, which renews the TTL of a value if there is one.

use bytes::Bytes;
use dynamokv_api::versions::context_of_absent;

use crate::prepare::{Prepared, written};
use crate::retry::Kind;
use crate::wire::{Reply, Request};
use crate::{Client, Context, Error, NewValue, Reason, Result, Transport, Written};

impl<T: Transport> Client<T> {
    /// Writes a key if it does not exist.
    ///
    /// # Errors
    /// As for [`compare_and_set`](Self::compare_and_set).
    pub async fn create(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<NewValue>,
    ) -> Result<Written> {
        self.compare_and_set(key, 0, Some(value.into())).await
    }

    /// Writes a key if it has this version.
    ///
    /// # Errors
    /// As for [`compare_and_set`](Self::compare_and_set).
    pub async fn replace(
        &self,
        key: impl Into<Bytes>,
        version: u64,
        value: impl Into<NewValue>,
    ) -> Result<Written> {
        self.compare_and_set(key, version, Some(value.into())).await
    }

    /// Writes a key, or deletes it if `value` is `None`, if it has this version. A key that does not
    /// exist has version 0. The result has the new [version](Written::version).
    ///
    /// # Errors
    /// [`Error::VersionDiffers`] if the condition does not hold, [`Error::Invalid`] if the keyspace
    /// is not linearizable, and those of [`put_with`](Self::put_with).
    pub async fn compare_and_set(
        &self,
        key: impl Into<Bytes>,
        version: u64,
        value: Option<NewValue>,
    ) -> Result<Written> {
        let mut prepared = match value {
            Some(value) => self.prepare_put(key.into(), value, &Context::new()),
            None => self.prepare_delete(key.into(), &Context::new()),
        };
        prepared.require(version);
        self.write(prepared).await
    }

    /// Gives a value the TTL of [`with_ttl`](Self::with_ttl), or else that of the keyspace, without
    /// sending it. Returns `None` if the key has no value. For a counter, set or map, call its
    /// [`expire`](crate::Map::expire).
    ///
    /// # Errors
    /// [`Error::Invalid`] if neither has a TTL, or if the keyspace keeps siblings. Also those of
    /// [`put_with`](Self::put_with).
    pub async fn touch(&self, key: impl Into<Bytes>) -> Result<Option<Written>> {
        match self.renew(key.into(), None).await {
            Err(Error::Precondition(details)) if details.reason == Reason::NotFound => Ok(None),
            written => written.map(Some),
        }
    }

    /// As [`touch`](Self::touch), if the key has this version. The result has the new one.
    ///
    /// # Errors
    /// As for [`compare_and_set`](Self::compare_and_set).
    pub async fn touch_if(&self, key: impl Into<Bytes>, version: u64) -> Result<Written> {
        self.renew(key.into(), Some(version)).await
    }

    async fn renew(&self, key: Bytes, if_version: Option<u64>) -> Result<Written> {
        let prepared = self.prepare_valueless(key, |mut put| {
            put.if_version = if_version;
            put.touching_if(true)
        });
        self.write(prepared).await
    }

    /// Sends a put or delete, which may have a condition.
    pub(crate) async fn write(&self, prepared: Prepared) -> Result<Written> {
        let completed = self.shared.call(prepared, &self.options).await;
        written(completed.map_err(refusal)?)
    }
}

impl Prepared {
    fn require(&mut self, version: u64) {
        match &mut self.request {
            Request::Put(put) => put.if_version = Some(version),
            Request::Delete(delete) => delete.if_version = Some(version),
            _ => {}
        }
    }

    /// Replaces the context in a reply for a linearizable key without a value, so that a write with
    /// it requires the version 0. Nodes of earlier releases put the version of the key's delete
    /// into that context, and a write that requires it would always be refused.
    pub(crate) fn mark_absence(&self, reply: &mut Reply) {
        match (&self.request, reply) {
            (Request::Get(get), Reply::Get(found)) if found.version == Some(0) => {
                found.context = context_of_absent(&get.keyspace, &get.key);
            }
            (Request::Delete(delete), Reply::Delete(left)) if left.version.is_some() => {
                left.context = context_of_absent(&delete.keyspace, &delete.key);
            }
            _ => {}
        }
    }

    /// Returns whether it is a write whose result depends on when it arrives. Two kinds cannot undo
    /// another write: one that requires the version of a value, and a *settlement*, which only
    /// decides whether an earlier write was applied.
    pub(crate) fn is_unordered_write(&self) -> bool {
        match &self.request {
            Request::Put(put) => put.if_version.unwrap_or(0) == 0 && put.settle.is_none(),
            Request::Delete(delete) => delete.if_version.unwrap_or(0) == 0,
            _ => self.kind != Kind::Read,
        }
    }

    /// Returns whether a keyspace with siblings would refuse the request, as it does a condition or
    /// an increment. Its retry may then go to any node, not only to that of the first attempt.
    pub(crate) fn is_linearizable(&self) -> bool {
        match &self.request {
            Request::Put(put) => put.needs_one_value(),
            Request::Delete(delete) => delete.if_version.is_some(),
            _ => false,
        }
    }
}

/// Converts a failed condition on the version to `Error::VersionDiffers`.
pub(crate) fn refusal(error: Error) -> Error {
    let present = match &error {
        Error::Precondition(details) if details.reason == Reason::VersionDiffers => {
            details.present_version
        }
        _ => None,
    };
    present.map_or(error, |present| Error::VersionDiffers { present })
}
