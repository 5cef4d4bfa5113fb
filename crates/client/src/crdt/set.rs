//! A set that merges itself.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Entry};
use futures_util::{Stream, TryStreamExt};

use super::{ElementPage, Handle};
use crate::{Grpc, Result, Transport, Watch};

/// A set in which an add wins over a concurrent remove. Made by
/// [`Client::set`](crate::Client::set).
///
/// A call for many members is not atomic, and takes several requests, each with its own timeout.
/// The count that a write returns lacks what an attempt did whose response was lost.
#[derive(Debug)]
pub struct Set<T = Grpc>(pub(super) Handle<T>);

impl<T: Transport> Set<T> {
    /// Adds members with the TTL of [`with_ttl`](crate::Client::with_ttl), and returns
    /// how many are new.
    ///
    /// # Errors
    /// Those of [`Counter::get`](crate::Counter::get). The outcome is *unknown* if a part may be
    /// done. The call can be retried.
    pub async fn add(&self, members: impl IntoIterator<Item: Into<Bytes>>) -> Result<u64> {
        let members = members.into_iter().map(Into::into).collect();
        let put = |part: Vec<Bytes>| self.0.put(part.into_iter().map(Entry::member).collect());
        self.0.change(members, put).await
    }

    /// Returns whether the set has a member.
    ///
    /// # Errors
    /// As for [`Counter::get`](crate::Counter::get).
    pub async fn contains(&self, member: impl Into<Bytes>) -> Result<bool> {
        Ok(self.0.get(member.into()).await?.is_some())
    }

    /// Streams the members in their order, page by page. The stream ends after an error.
    pub fn members(&self) -> impl Stream<Item = Result<Bytes>> + Send + use<T> {
        self.0.elements().map_ok(|member| member.name)
    }

    /// Removes what a read of these members finds, and returns how many existed.
    ///
    /// # Errors
    /// As for [`Set::add`](crate::Set::add).
    pub async fn remove(&self, members: impl IntoIterator<Item: Into<Bytes>>) -> Result<u64> {
        let members = members.into_iter().map(Into::into).collect();
        self.0.change(members, Action::Remove).await
    }

    /// Counts the members. O(members).
    ///
    /// # Errors
    /// As for [`Counter::get`](crate::Counter::get).
    pub async fn size(&self) -> Result<u64> {
        self.0.size().await
    }

    /// Returns at most `limit` members (1 to 1,000), from the name `from` on.
    ///
    /// # Errors
    /// As for [`Counter::get`](crate::Counter::get).
    pub async fn page(&self, from: impl Into<Bytes>, limit: u32) -> Result<ElementPage> {
        self.0.page(from.into(), Some(limit)).await
    }

    /// Follows one [`page`](Self::page). Members beyond it are not watched. Each state sets
    /// [`degraded`](Self::degraded) of this handle anew.
    pub fn watch(&self, from: impl Into<Bytes>, limit: u32) -> Watch<ElementPage> {
        self.0.watch_page(from.into(), Some(limit))
    }

    /// Removes all members that a read finds, and returns their number. O(members).
    ///
    /// # Errors
    /// As for [`Set::add`](crate::Set::add).
    pub async fn delete(&self) -> Result<u64> {
        self.0.delete().await
    }

    /// Lets the whole set expire after `ttl`, 1 ms to 10 years. Returns whether it exists. Writes
    /// keep the expiry, and of concurrent ones the latest wins.
    ///
    /// # Errors
    /// As for [`Set::add`](crate::Set::add).
    pub async fn expire(&self, ttl: Duration) -> Result<bool> {
        self.0.expire(ttl).await
    }

    /// Removes the expiry of the set. Returns whether the set exists.
    ///
    /// # Errors
    /// As for [`expire`](Self::expire). A keyspace with `--crdt-ttl` refuses it.
    pub async fn persist(&self) -> Result<bool> {
        self.0.persist().await
    }

    /// Returns the time until the set expires; `None` if it does not expire, or does not exist.
    ///
    /// # Errors
    /// As for [`Counter::get`](crate::Counter::get).
    pub async fn ttl(&self) -> Result<Option<Duration>> {
        self.0.ttl().await
    }

    /// Returns whether any call of this handle had a [degraded](crate::Versions::degraded) read, so
    /// that it may have missed writes. To learn it for one call, take a new handle for that.
    pub fn degraded(&self) -> bool {
        self.0.degraded()
    }
}
