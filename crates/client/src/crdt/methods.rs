//! The methods that counters, sets and maps have in common. They are macros, because a caller would
//! have to import a trait.
//!
//! They expand inside `Counter`, `Set` and `Map`, where `self.0` is the `Handle` that sends the
//! requests for one key.

/// The methods of a set and a map.
macro_rules! collection_methods {
    () => {
        /// Counts the elements. O(elements).
        ///
        /// # Errors
        /// As for [`Counter::get`](crate::Counter::get).
        pub async fn size(&self) -> Result<u64> {
            self.0.size().await
        }

        /// Returns at most `limit` elements (1 to 1,000), from the name `from` on.
        ///
        /// # Errors
        /// As for [`Counter::get`](crate::Counter::get).
        pub async fn page(&self, from: impl Into<Bytes>, limit: u32) -> Result<ElementPage> {
            self.0.page(from.into(), Some(limit)).await
        }

        /// Follows one [`page`](Self::page). Elements beyond it are not watched. Each state sets
        /// [`degraded`](Self::degraded) of this handle anew.
        pub fn watch(&self, from: impl Into<Bytes>, limit: u32) -> Watch<ElementPage> {
            self.0.watch_page(from.into(), Some(limit))
        }

        /// Removes all elements that a read finds, and returns their number. O(elements).
        ///
        /// # Errors
        /// As for [`Set::add`](crate::Set::add).
        pub async fn delete(&self) -> Result<u64> {
            self.0.delete().await
        }
    };
}

/// The methods of all three types.
macro_rules! key_methods {
    () => {
        /// Lets the whole counter, set or map expire after `ttl`, 1 ms to 10 years. Returns whether
        /// it exists. Writes keep the expiry, and of concurrent ones the latest wins.
        ///
        /// # Errors
        /// As for [`Set::add`](crate::Set::add).
        pub async fn expire(&self, ttl: Duration) -> Result<bool> {
            self.0.expire(ttl).await
        }

        /// Removes the expiry. Returns whether the counter, set or map exists.
        ///
        /// # Errors
        /// As for [`expire`](Self::expire). A keyspace with `--crdt-ttl` refuses it.
        pub async fn persist(&self) -> Result<bool> {
            self.0.persist().await
        }

        /// Returns the time until it expires; `None` if it does not expire, or does not exist.
        ///
        /// # Errors
        /// As for [`Counter::get`](crate::Counter::get).
        pub async fn ttl(&self) -> Result<Option<Duration>> {
            self.0.ttl().await
        }

        /// Returns whether any call of this handle had a [degraded](crate::Versions::degraded)
        /// read, so that it may have missed writes. To learn it for one call, take a new handle.
        pub fn degraded(&self) -> bool {
            self.0.degraded()
        }
    };
}

pub(super) use {collection_methods, key_methods};
