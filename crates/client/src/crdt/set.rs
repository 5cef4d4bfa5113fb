//! The client's handle for one key that holds a set, whose concurrent changes the cluster merges (a
//! CRDT). Its calls go through `Handle`, which counters and maps use too.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Entry};
use futures_util::{Stream, TryStreamExt};

use super::methods::{collection_methods, key_methods};
use super::{ElementPage, Handle};
use crate::{DefaultTransport, Result, Transport, Watch};

/// A set in which an add wins over a concurrent remove. Made by
/// [`Client::set`](crate::Client::set).
///
/// A call for many members is not atomic, and takes several requests, each with its own timeout.
/// The count that a write returns lacks what an attempt did whose response was lost.
#[derive(Debug)]
pub struct Set<T = DefaultTransport>(pub(super) Handle<T>);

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

    /// Removes these members as far as a read finds them, and returns how many existed.
    ///
    /// # Errors
    /// As for [`Set::add`](crate::Set::add).
    pub async fn remove(&self, members: impl IntoIterator<Item: Into<Bytes>>) -> Result<u64> {
        let members = members.into_iter().map(Into::into).collect();
        self.0.change(members, Action::Remove).await
    }

    collection_methods!();
    key_methods!();
}
