//! `Json`: a typed wrapper of `Client`, which stores values of the caller's own type as JSON, and
//! merges siblings with the caller's function.
//!
//! `put` and `modify` decode the values that they have read before they replace them, so a value of
//! another type stays. If too few replicas answer its read, `put` may write without that check.

mod unknown_fields;

use std::any::type_name;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::unknown_fields::Unknown;
use crate::prepare::invalid;
use crate::{
    Change, Client, Context, DefaultTransport, Error, LastWriter, NewValue, Reason, Result,
    Transport, Value, Versions, Watch,
};

const CONTENT_TYPE: &str = "application/json";

/// A handle for keys whose values are a `V`, stored with the content type `application/json`. Made
/// by [`Client::json`] or [`Client::latest`]; cheap to clone.
///
/// A value that is no `V` fails `get`, `put` and `modify` with [`Error::Undecodable`], and stays.
/// [`Client::get`] shows it, and [`overwrite`](Self::overwrite) or [`delete`](Self::delete) removes
/// it. Only a keyspace in which the last writer wins also replaces a value that arrives between the
/// read and the write of a call.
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

    /// Returns a handle as [`json`](Self::json) does, for a keyspace that is linearizable or in
    /// which the last writer wins, and so has nothing to merge. In a keyspace with siblings, the
    /// latest is read, and the others are lost.
    ///
    /// ```no_run
    /// # async fn shop(client: dynamokv_client::Client) -> dynamokv_client::Result<()> {
    /// let half_hour = std::time::Duration::from_secs(1_800);
    /// let sessions = client.in_keyspace("sessions").latest::<String>().with_ttl(half_hour)?;
    /// sessions.put("4f2a", &"ann".to_owned()).await?;
    /// sessions.touch("4f2a").await?;
    /// sessions.delete("4f2a").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn latest<V>(&self) -> Json<V, T> {
        // This merge discards siblings. With the resolver `LastWriter`, an update knows that, and
        // fails after a degraded read instead of overriding a value that it has not seen.
        self.resolving(LastWriter).json(|_, later| later)
    }
}

impl<V, T: Transport> Json<V, T> {
    /// Returns a handle whose writes expire after `ttl`, as [`Client::with_ttl`] does.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it is zero.
    pub fn with_ttl(&self, ttl: Duration) -> Result<Self> {
        Ok(self.through(self.client.with_ttl(ttl)?))
    }

    /// Returns a handle whose writes do not expire, whatever the keyspace's default TTL.
    #[must_use]
    pub fn never_expiring(&self) -> Self {
        self.through(self.client.never_expiring())
    }

    /// Returns a handle whose writes keep the expiry of the key, as [`Client::keeping_ttl`] does.
    #[must_use]
    pub fn keeping_ttl(&self) -> Self {
        self.through(self.client.keeping_ttl())
    }

    /// Gives the value of a key the TTL of this handle, or else that of the keyspace, without
    /// decoding it. Returns whether the key has a value.
    ///
    /// # Errors
    /// As for [`Client::touch`], which a keyspace with siblings refuses.
    pub async fn touch(&self, key: impl Into<Bytes>) -> Result<bool> {
        Ok(self.client.touch(key).await?.is_some())
    }

    /// Deletes the values of a key, also those that are no `V`. Returns `false` if there were none.
    ///
    /// # Errors
    /// As for [`Client::delete`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<bool> {
        Ok(self.client.delete(key).await?.is_some())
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

    /// Reads a key, then writes a value that replaces all values read. Like [`Client::put`], it goes
    /// on if too few replicas answer the read, and then cannot check the type of what it replaces.
    ///
    /// # Errors
    /// As for [`modify`](Self::modify).
    pub async fn put(&self, key: impl Into<Bytes>, value: &V) -> Result<()> {
        let encoded = encode(value)?;
        let client = self.client.allowing_unread();

        let replace = |values: &[Value]| {
            // Decoding only checks the type: a value of another type must not be replaced.
            for value in values {
                decode::<V>(&value.bytes)?;
            }
            Ok(Change::Put(as_json(encoded.clone())))
        };
        let key = key.into();
        // With `false`, the new value does not take over the TTL of those that it replaces.
        match client.run_update(key.clone(), false, replace).await {
            // Where the last writer wins, an update fails after a degraded read. This value does
            // not depend on what was read, so it is written anyway.
            Err(Error::NotApplied(details))
                if details.reason == Reason::Unreadable && client.may_write_unread() =>
            {
                self.overwrite(key, value).await
            }
            written => written.map(drop),
        }
    }

    /// Writes a value as [`put`](Self::put) does, but also replaces values that are no `V`, such as
    /// those of a newer version of the program.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the value cannot be read back from JSON, or those of [`Client::put`].
    pub async fn overwrite(&self, key: impl Into<Bytes>, value: &V) -> Result<()> {
        self.client.put(key, as_json(encode(value)?)).await?;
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
    /// one has written. [`put`](Self::put) replaces them too, unless `V` carries them itself:
    ///
    /// ```
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Profile {
    ///     name: String,
    ///     #[serde(flatten)]
    ///     unknown: serde_json::Map<String, serde_json::Value>,
    /// }
    /// ```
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

        // The key keeps its expiry if the handle says nothing of the TTL.
        let inherits_ttl = self.client.leaves_ttl_open();
        self.client
            .run_update(key.into(), inherits_ttl, decide)
            .await?;
        Ok(written)
    }

    /// Follows a key. Each state is what [`get`](Self::get) returns. After
    /// [`Error::Undecodable`] the watch goes on with the next change.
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
        // The siblings of one page are sorted, so that readers of the same page agree whatever the
        // function does. Pages are merged in the order in which they are read.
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

impl<V, T> Json<V, T> {
    /// Returns a handle with the same merge function, which sends its requests through `client`.
    fn through(&self, client: Client<T>) -> Self {
        let merge = Arc::clone(&self.merge);
        Self { client, merge }
    }
}

impl<V, T> Clone for Json<V, T> {
    fn clone(&self) -> Self {
        self.through(self.client.clone())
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

    let whole = unknown.restore(&new, ROOT).map_err(undecodable::<V>)?;
    // A field that `V` reads by an alias looks unknown, and is now there twice. Decoding refuses
    // such a value before it is stored.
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

/// Encodes a value, and checks that it can be decoded again: JSON has `null` for a NaN, and such a
/// value would block its key.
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
