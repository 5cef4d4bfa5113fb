//! Counters, sets and maps whose concurrent changes the cluster merges (CRDTs).
//!
//! This module adds the methods of `Client` that return a *handle* for one such key: a `Counter`,
//! `Set` or `Map`. All three wrap `Handle`, which sends their requests.

mod counter;
mod handle;
mod map;
mod methods;
mod request;
mod set;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Element, Kind};

pub use self::counter::Counter;
use self::handle::Handle;
pub use self::map::Map;
pub(crate) use self::request::{
    bytes_of, elements, is_retryable_write, needs_deadline, needs_long_attempts, prepare,
    reads_several,
};
pub use self::set::Set;
use crate::{Client, Result, Transport};

/// A page of members or fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ElementPage {
    /// The members or fields in the order of their names. A page before the last may be empty.
    pub elements: Vec<Element>,
    /// The `from` of the next page; `None` at the end.
    pub next: Option<Bytes>,
    /// Whether the read was [degraded](crate::Versions::degraded).
    pub degraded: bool,
}

impl<T: Transport> Client<T> {
    /// Returns the counter of a key, with the keyspace and options of this handle. Sends nothing.
    pub fn counter(&self, key: impl Into<Bytes>) -> Counter<T> {
        Counter(Handle::new(self, key.into(), Some(Kind::Counter)))
    }

    /// Returns the set of a key, with the keyspace, options and TTL of this handle. Sends nothing.
    pub fn set(&self, key: impl Into<Bytes>) -> Set<T> {
        Set(Handle::new(self, key.into(), Some(Kind::Set)))
    }

    /// Returns the map of a key, with the keyspace, options and TTL of this handle. Sends nothing.
    pub fn map(&self, key: impl Into<Bytes>) -> Map<T> {
        Map(Handle::new(self, key.into(), Some(Kind::Map)))
    }

    /// Returns which of counter, set and map a key is: several only after concurrent writes. Its
    /// plain value and items are independent of these.
    ///
    /// # Errors
    /// As for [`Counter::get`].
    pub async fn types(&self, key: impl Into<Bytes>) -> Result<Vec<Kind>> {
        let handle = Handle::new(self, key.into(), None);
        Ok(handle.call(Action::Kinds).await?.kinds)
    }
}
