//! Typed reads and writes of a `Store`, for values that implement `Merge`. A read merges the
//! siblings into one value, so the caller never sees a conflict.

use dynamokv_coordinator::Degrade;
use dynamokv_outbox::encoding::{decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Error, Merge, Store, Transport, Versions};

impl Versions {
    /// Returns the merge of the siblings, or `None` if there are none.
    ///
    /// # Errors
    /// [`Error::Value`] if one of them is no `V`.
    pub fn merged<V: Merge + DeserializeOwned>(&self) -> Result<Option<V>, Error> {
        let mut merged: Option<V> = None;
        for sibling in &self.siblings {
            let value = decode(sibling).map_err(Error::Value)?;
            match &mut merged {
                Some(merged) => merged.merge(&value),
                None => merged = Some(value),
            }
        }
        Ok(merged)
    }
}

/// Values of your own type, stored as MessagePack with the names of their fields. Each method
/// fails with [`Error::Request`] or [`Error::Value`].
impl<T: Transport> Store<T> {
    /// [Reads](Self::read) a key, and merges its siblings.
    pub async fn get<V: Merge + DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
    ) -> Result<Option<V>, Error> {
        self.read(key).await?.merged()
    }

    /// Reads a value, or takes the default, lets `change` edit it, and writes it back. Returns
    /// what it has written.
    ///
    /// This is no transaction: a concurrent update becomes a sibling, and the two are merged.
    pub async fn update<V: Merge + Default + Serialize + DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnOnce(&mut V),
    ) -> Result<V, Error> {
        // The read goes on even if no owner answers. That is safe: a value that it misses is not
        // replaced, but stays as a sibling.
        let read = self
            .read_from(self.key(key.as_ref())?, Degrade::Always)
            .await?;
        let mut value = read.merged()?.unwrap_or_default();
        change(&mut value);

        let bytes = encode(&value).map_err(|error| Error::Value(error.into()))?;
        self.write(key, Some(bytes.into()), read.context).await?;
        Ok(value)
    }
}
