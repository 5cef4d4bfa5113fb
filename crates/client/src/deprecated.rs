//! The traits that [`Store`](dynamokv_api::Store) replaces, and calls that have successors.
#![allow(deprecated)]

use std::time::Duration;

use bytes::Bytes;
use dynamokv_proto::{KeyValue, Proxy, key_value_by_store, pb};

use crate::update::Rules;
use crate::{Change, Client, NewValue, Result, Transport, Updated, Value, Versions};

/// As the client's [`Store`](dynamokv_api::Store), for the caller of the current task.
impl<T: Transport> KeyValue for Client<T> {
    key_value_by_store!(|client| client, &dynamokv_api::Trusted);
}

impl<T: Transport> Proxy for Client<T> {
    fn cluster_id(&self) -> Result<u64, pb::Failure> {
        Ok(self.topology().cluster_id())
    }
}

impl<T: Transport> Client<T> {
    /// As [`with_ttl`](Self::with_ttl), but zero means never.
    #[deprecated(note = "a ttl of zero never expires; use `with_ttl` or `never_expiring`")]
    #[must_use]
    pub fn expiring_after(&self, ttl: Duration) -> Self {
        self.sending_ttl(ttl)
    }

    /// As [`update_with`](Self::update_with). `merge` returns `None` to leave the key unchanged.
    ///
    /// # Errors
    /// As for [`modify`](Self::modify).
    #[deprecated(note = "the key loses its TTL; use `modify`, which keeps it")]
    pub async fn update(
        &self,
        key: impl Into<Bytes>,
        mut merge: impl FnMut(&[Value]) -> Option<NewValue>,
    ) -> Result<Updated> {
        self.update_with(key, move |values| {
            merge(values).map_or(Change::Keep, Change::Put)
        })
        .await
    }

    /// As [`modify`](Self::modify), but the new value gets the TTL that a put would.
    ///
    /// # Errors
    /// As for [`modify`](Self::modify).
    #[deprecated(note = "the key loses its TTL; use `modify`, which keeps it")]
    pub async fn update_with(
        &self,
        key: impl Into<Bytes>,
        mut decide: impl FnMut(&[Value]) -> Change,
    ) -> Result<Updated> {
        self.run_update(key.into(), Rules::default(), |values| Ok(decide(values)))
            .await
    }
}

impl Versions {
    /// Returns the value if there is exactly one.
    #[deprecated(note = "siblings look like a missing key; use `value`, which fails for them")]
    pub fn one(&self) -> Option<&Value> {
        self.values.first().filter(|_| self.values.len() == 1)
    }
}
