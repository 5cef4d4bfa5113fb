//! The client's handle for one key that holds a map, whose concurrent changes the cluster merges (a
//! CRDT). Its calls go through `Handle`, which counters and sets use too.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Element, Entry};
use futures_util::Stream;

use super::methods::{collection_methods, key_methods};
use super::{ElementPage, Handle};
use crate::{DefaultTransport, Result, Transport, Watch};

/// A map whose fields hold bytes or are counters. Made by [`Client::map`](crate::Client::map).
/// Calls for many fields work like those of a [`Set`](crate::Set).
#[derive(Debug)]
pub struct Map<T = DefaultTransport>(pub(super) Handle<T>);

impl<T: Transport> Map<T> {
    /// Sets a field with the TTL of [`with_ttl`](crate::Client::with_ttl), and returns
    /// whether it is new. If several clients set it concurrently, the last writer wins.
    ///
    /// # Errors
    /// As for [`Set::add`](crate::Set::add).
    pub async fn set(&self, field: impl Into<Bytes>, bytes: impl Into<Bytes>) -> Result<bool> {
        let put = self.0.put(vec![Entry::field(field, bytes)]);
        Ok(self.0.call(put).await?.count > 0)
    }

    /// Sets a field to a number, from which later additions count on.
    ///
    /// # Errors
    /// As for [`Set::add`](crate::Set::add).
    pub async fn set_number(&self, field: impl Into<Bytes>, number: i64) -> Result<bool> {
        self.set(field, number.to_string()).await
    }

    /// Adds to a field, as [`Counter::add`](crate::Counter::add) does to a counter.
    ///
    /// # Errors
    /// Those of that call, and [`NotANumber`](crate::Reason::NotANumber) if the field has other
    /// bytes than a decimal number.
    pub async fn add(&self, field: impl Into<Bytes>, amount: i64) -> Result<i64> {
        self.0.add(field.into(), amount).await
    }

    /// Returns a field; `None` if it does not exist.
    ///
    /// # Errors
    /// As for [`Counter::get`](crate::Counter::get).
    pub async fn get(&self, field: impl Into<Bytes>) -> Result<Option<Element>> {
        self.0.get(field.into()).await
    }

    /// Streams the fields in their order, page by page. The stream ends after an error.
    pub fn fields(&self) -> impl Stream<Item = Result<Element>> + Send + use<T> {
        self.0.elements()
    }

    /// Removes these fields as far as a read finds them, and returns how many existed.
    ///
    /// # Errors
    /// As for [`Set::add`](crate::Set::add).
    pub async fn remove(&self, fields: impl IntoIterator<Item: Into<Bytes>>) -> Result<u64> {
        let fields = fields.into_iter().map(Into::into).collect();
        self.0.change(fields, Action::Remove).await
    }

    collection_methods!();
    key_methods!();
}
