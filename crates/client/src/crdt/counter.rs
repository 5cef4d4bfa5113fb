//! A counter whose concurrent changes the cluster merges (a CRDT).

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::Action;

use super::Handle;
use super::methods::key_methods;
use crate::{DefaultTransport, Result, Transport, Watch};

/// The sum of all additions that no delete has seen. Made by
/// [`Client::counter`](crate::Client::counter).
#[derive(Debug)]
pub struct Counter<T = DefaultTransport>(pub(super) Handle<T>);

impl<T: Transport> Counter<T> {
    /// Adds an amount, which may be negative. Returns the number that a read has seen, plus the
    /// amount: concurrent callers can get the same one.
    ///
    /// # Errors
    /// After [`Error::Unknown`](crate::Error::Unknown) the addition counts once or not at all, and
    /// another call could count it twice; [`increment`](crate::Client::increment) can be retried. A
    /// client with a TTL or an idempotency key is refused. Also those of [`get`](Self::get).
    pub async fn add(&self, amount: i64) -> Result<i64> {
        // A counter is a single element with the empty name.
        self.0.add(Bytes::new(), amount).await
    }

    /// Returns the number; 0 if the counter does not exist.
    ///
    /// # Errors
    /// See [`Error`](crate::Error). The [reason](crate::Reason) is `WrongType` for a key of another
    /// type, and `KeyspaceKind` unless the keyspace keeps siblings.
    pub async fn get(&self) -> Result<i64> {
        let counter = self.0.get(Bytes::new()).await?;
        Ok(counter.and_then(|counter| counter.number).unwrap_or(0))
    }

    /// Follows the number. Each state sets [`degraded`](Self::degraded) of this handle anew.
    pub fn watch(&self) -> Watch<i64> {
        self.0.watch(Action::Get(vec![Bytes::new()]), |found| {
            let counter = found.elements.first();
            counter.and_then(|counter| counter.number).unwrap_or(0)
        })
    }

    /// Resets the counter by removing the additions that a read finds. Returns whether there were
    /// any.
    ///
    /// # Errors
    /// As for [`Set::add`](crate::Set::add).
    pub async fn delete(&self) -> Result<bool> {
        Ok(self.0.delete().await? > 0)
    }

    key_methods!();
}
