//! Values of the caller's own type, stored as JSON.
//!
//! Invariant: a write replaces only values that it has read and decoded.

use std::any::type_name;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::prepare::invalid;
use crate::update::Rules;
use crate::{
    Change, Client, Context, Error, Grpc, NewValue, Result, Transport, Value, Versions, Watch,
};

const CONTENT_TYPE: &str = "application/json";

/// A handle for keys whose values are a `V`, stored with the content type `application/json`. Made
/// by [`Client::json`]; cheap to clone.
///
/// A value that is no `V` fails each call with [`Error::Undecodable`], and stays. [`Client::get`]
/// shows it, and [`Client::put`] or [`Client::delete`] removes it. Only a keyspace in which the
/// last writer wins also replaces a value that arrives between the read and the write of a call.
///
/// ```no_run
/// use std::collections::BTreeSet;
///
/// # async fn shop(client: dynamokv_client::Client) -> dynamokv_client::Result<()> {
/// let carts = client.json(|one: BTreeSet<String>, other| &one | &other);
/// let add_milk = |cart: Option<BTreeSet<String>>| {
///     let mut cart = cart.unwrap_or_default();
///     cart.insert("milk".to_owned());
///     Some(cart)
/// };
/// carts.modify("ann", add_milk).await?;
/// println!("{:?}", carts.get("ann").await?);
/// # Ok(())
/// # }
/// ```
pub struct Json<V, T = Grpc> {
    client: Client<T>,
    merge: Arc<dyn Fn(V, V) -> V + Send + Sync>,
}

impl<T: Transport> Client<T> {
    /// Returns a handle that reads and writes values of a `serde` type as JSON, with the keyspace,
    /// options and TTL of this one. Needs the feature `json`.
    ///
    /// `merge` makes one value of two siblings, the earlier and the later by the clocks of their
    /// coordinators. It takes the place of the [resolver](Self::resolving). Siblings share their
    /// history, so a union or a maximum suits, and a sum does not. `|_, later| later` loses the
    /// earlier write.
    pub fn json<V>(&self, merge: impl Fn(V, V) -> V + Send + Sync + 'static) -> Json<V, T> {
        Json {
            client: self.clone(),
            merge: Arc::new(merge),
        }
    }
}

impl<V: Serialize + DeserializeOwned, T: Transport> Json<V, T> {
    /// Reads a key, and merges its siblings. Returns `None` if the key does not exist.
    ///
    /// # Errors
    /// [`Error::Undecodable`], or those of [`Client::get`].
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<V>> {
        let key = key.into();
        let first = self.client.read(key.clone(), &Context::new()).await?;
        self.merge_pages(key, first).await
    }

    /// Reads a key, then writes a value that replaces all values read. Where siblings are kept, it
    /// goes on if too few replicas answer the read: the values that it has not seen stay.
    ///
    /// # Errors
    /// As for [`modify`](Self::modify).
    pub async fn put(&self, key: impl Into<Bytes>, value: &V) -> Result<()> {
        let encoded = encode(value)?;
        let client = self.client.allowing_unread();

        update(&client, key.into(), false, |values| {
            for value in values {
                decode::<V>(value)?;
            }
            Ok(Change::Put(encoded.clone()))
        })
        .await
    }

    /// Reads a key, merges its siblings, and writes what `change` makes of the result. `None`
    /// stands for a key that does not exist, or is to be deleted. Returns what was written. The key
    /// keeps its TTL, unless the handle [has one](Client::with_ttl).
    ///
    /// The change is applied once. A concurrent write becomes a sibling, which the next read
    /// merges. In a linearizable keyspace the call is atomic, and runs `change` again if a rival
    /// was faster.
    ///
    /// # Errors
    /// [`Error::Undecodable`]; [`Error::Invalid`] if the new value cannot be read back from JSON,
    /// as with a NaN; otherwise those of [`Client::modify`], without [`Error::Contended`].
    pub async fn modify(
        &self,
        key: impl Into<Bytes>,
        mut change: impl FnMut(Option<V>) -> Option<V>,
    ) -> Result<Option<V>> {
        let mut written = None;
        update(&self.client, key.into(), true, |values| {
            written = change(self.merge_into(None, values)?);
            let encoded = written.as_ref().map(encode).transpose()?;
            Ok(encoded.map_or(Change::Delete, Change::Put))
        })
        .await?;
        Ok(written)
    }

    /// Follows a key. Each state is what [`get`](Self::get) returns, and [`Error::Undecodable`]
    /// ends the watch.
    pub fn watch(&self, key: impl Into<Bytes>) -> Watch<Option<V>>
    where
        V: Send + 'static,
    {
        let key = key.into();
        let request = self.client.get_request(key.clone());
        let json = self.clone();

        Watch::new(&self.client, Ok(request), move |_, first| {
            let key = key.clone();
            let json = json.clone();
            async move { json.merge_pages(key, Versions::new(first, 1)).await }
        })
    }

    async fn merge_pages(&self, key: Bytes, mut page: Versions) -> Result<Option<V>> {
        let mut merged = self.merge_into(None, &page.values)?;
        while page.more {
            page = self.client.read(key.clone(), &page.context).await?;
            merged = self.merge_into(merged, &page.values)?;
        }
        Ok(merged)
    }

    fn merge_into(&self, mut merged: Option<V>, siblings: &[Value]) -> Result<Option<V>> {
        // All readers merge in the same order, so that they agree whatever the function does.
        let mut siblings = Vec::from_iter(siblings);
        siblings.sort_by_key(|value| (value.time, &value.bytes));

        for sibling in siblings {
            let later = decode(sibling)?;
            merged = Some(match merged {
                Some(earlier) => (self.merge)(earlier, later),
                None => later,
            });
        }
        Ok(merged)
    }
}

impl<V, T> Clone for Json<V, T> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            merge: Arc::clone(&self.merge),
        }
    }
}

impl<V, T> fmt::Debug for Json<V, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Json")
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}

/// Runs an update that ends with its first applied write, or with the error of `decide`.
async fn update<T: Transport>(
    client: &Client<T>,
    key: Bytes,
    may_inherit_ttl: bool,
    decide: impl FnMut(&[Value]) -> Result<Change>,
) -> Result<()> {
    let rules = Rules {
        inherits_ttl: may_inherit_ttl && client.leaves_ttl_open(),
        leaves_siblings: true,
    };
    client.run_update(key, rules, decide).await.map(drop)
}

fn decode<V: DeserializeOwned>(value: &Value) -> Result<V> {
    serde_json::from_slice(&value.bytes).map_err(|error| Error::Undecodable {
        expected: type_name::<V>(),
        reason: error.to_string(),
    })
}

/// Decodes the result too: JSON has `null` for a NaN, and such a value would block its key.
fn encode<V: Serialize + DeserializeOwned>(value: &V) -> Result<NewValue> {
    let checked = serde_json::to_vec(value)
        .and_then(|bytes| serde_json::from_slice::<V>(&bytes).map(|_| bytes));

    let bytes = checked.map_err(|error| {
        let name = type_name::<V>();
        invalid(Failure::malformed(format!(
            "value: this `{name}` cannot be written as JSON and read back: {error}; use finite \
             numbers, and strings or integers as the keys of maps"
        )))
    })?;
    Ok(NewValue::new(bytes).with_content_type(CONTENT_TYPE))
}
