//! The traits that [`Store`](dynamokv_api::Store) replaces.
#![allow(deprecated)]

use dynamokv_proto::{KeyValue, Proxy, key_value_by_store, pb};

use crate::{Client, Transport};

/// As the client's [`Store`](dynamokv_api::Store), for the caller of the current task.
impl<T: Transport> KeyValue for Client<T> {
    key_value_by_store!(|client| client, &dynamokv_api::Trusted);
}

impl<T: Transport> Proxy for Client<T> {
    fn cluster_id(&self) -> Result<u64, pb::Failure> {
        Ok(self.topology().cluster_id())
    }
}
