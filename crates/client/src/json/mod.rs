//! Values of the caller's own type, stored as JSON.
//!
//! Invariant: a write replaces only values that it has read and decoded.

mod unknown_fields;

use std::any::type_name;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::unknown_fields::Unknown;
use crate::prepare::invalid;
use crate::{
    Change, Client, Context, DefaultTransport, Error, NewValue, Result, Transport, Value, Versions,
    Watch,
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
pub struct Json<V, T = DefaultTransport> {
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

        let replace = |values: &[Value]| {
            for value in values {
                decode::<V>(&value.bytes)?;
            }
            Ok(Change::Put(as_json(encoded.clone())))
        };
        client.run_update(key.into(), false, replace).await?;
        Ok(())
    }

    /// Reads a key, merges its siblings, and writes what `change` makes of the result. `None`
    /// stands for a key that does not exist, or is to be deleted. Returns what was written. The key
    /// keeps its TTL, unless the handle [has one](Client::with_ttl).
    ///
    /// The change is applied once. A concurrent write becomes a sibling, which the next read
    /// merges. In a linearizable keyspace the call is atomic, and runs `change` again if a rival
    /// was faster.
    ///
    /// Stored fields that `V` lacks stay, so an older copy of a service erases nothing that a newer
    /// one has written. [`put`](Self::put) replaces them too.
    ///
    /// # Errors
    /// [`Error::Undecodable`], also if such fields would be lost: they differ between siblings, or
    /// lie in an array that was changed. [`Error::Invalid`] if the new value cannot be read back
    /// from JSON, as with a NaN. Otherwise those of [`Client::modify`].
    pub async fn modify(
        &self,
        key: impl Into<Bytes>,
        mut change: impl FnMut(Option<V>) -> Option<V>,
    ) -> Result<Option<V>> {
        let mut written = None;
        let decide = |values: &[Value]| {
            written = change(self.merge_into(None, values)?);
            let Some(new) = &written else {
                return Ok(Change::Delete);
            };
            let whole = with_unknown_fields::<V>(encode(new)?, values)?;
            Ok(Change::Put(as_json(whole)))
        };

        let inherits_ttl = self.client.leaves_ttl_open();
        self.client
            .run_update(key.into(), inherits_ttl, decide)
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
            let later = decode(&sibling.bytes)?;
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

/// Adds the fields of the stored values that `V` lacks to a new one.
fn with_unknown_fields<V: Serialize + DeserializeOwned>(
    new: String,
    stored: &[Value],
) -> Result<String> {
    // The name of the whole value, as JSONPath writes it.
    const ROOT: &str = "$";

    let mut all: Option<Unknown> = None;
    for value in stored {
        let known = serde_json::to_string(&decode::<V>(&value.bytes)?).map_err(undecodable::<V>)?;
        let text = std::str::from_utf8(&value.bytes).map_err(undecodable::<V>)?;
        all = match (all, Unknown::of(text, &known)) {
            (Some(all), Some(unknown)) => Some(all.join(unknown, ROOT).map_err(undecodable::<V>)?),
            (all, unknown) => all.or(unknown),
        };
    }
    let Some(unknown) = all else {
        return Ok(new);
    };

    // A field that `V` reads by an alias looks unknown, and would be there twice.
    let whole = unknown.restore(&new, ROOT).map_err(undecodable::<V>)?;
    decode::<V>(whole.as_bytes())?;
    Ok(whole)
}

fn decode<V: DeserializeOwned>(bytes: &[u8]) -> Result<V> {
    serde_json::from_slice(bytes).map_err(undecodable::<V>)
}

fn undecodable<V>(reason: impl ToString) -> Error {
    Error::Undecodable {
        expected: type_name::<V>(),
        reason: reason.to_string(),
    }
}

fn as_json(text: String) -> NewValue {
    NewValue::new(text).with_content_type(CONTENT_TYPE)
}

/// Decodes the result too: JSON has `null` for a NaN, and such a value would block its key.
fn encode<V: Serialize + DeserializeOwned>(value: &V) -> Result<String> {
    let checked = serde_json::to_string(value)
        .and_then(|text| serde_json::from_str::<V>(&text).map(|_| text));

    checked.map_err(|error| {
        let name = type_name::<V>();
        invalid(Failure::malformed(format!(
            "value: this `{name}` cannot be written as JSON and read back: {error}; use finite \
             numbers, and strings or integers as the keys of maps"
        )))
    })
}
