//! The methods of `Client` that list the keys of a keyspace, as pages or as a stream. Any node can
//! coordinate a listing, and an opaque cursor leads from one page to the next.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::{DataType, Keys};
use dynamokv_proto::pb;
use dynamokv_ring::Token;
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};

use crate::prepare::{Prepared, mismatched_response};
use crate::retry::Kind;
use crate::shared::Shared;
use crate::wire::{Reply, Request};
use crate::{Client, Options, Result, Transport};

/// A page of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPage {
    /// The keys, in no meaningful order. Empty only at the end, or if the time has run out.
    pub keys: Vec<Bytes>,
    /// Start of the next page; `None` at the end. Opaque.
    pub cursor: Option<Bytes>,
}

/// A key with the types of its data.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TypedKey {
    /// The key.
    pub key: Bytes,
    /// What it holds.
    pub types: Vec<DataType>,
}

impl KeyPage {
    fn of(Keys { keys, cursor, .. }: Keys) -> Self {
        Self { keys, cursor }
    }
}

impl<T: Transport> Client<T> {
    /// Returns a page of the keys of the keyspace, from `cursor` or from the beginning: at most
    /// `limit` (at least 1) and about 1,000 keys. More keys follow if the page has a cursor.
    ///
    /// All pages together have each key once, without deleted ones. Keys that are written or
    /// deleted during the listing may or may not be included.
    ///
    /// # Errors
    /// See [`Error`](crate::Error). The cursor can be used again.
    pub async fn keys_page(&self, cursor: Option<&Bytes>, limit: u32) -> Result<KeyPage> {
        self.page(Request::ListKeys, Bytes::new(), cursor, limit)
            .await
            .map(KeyPage::of)
    }

    /// As [`keys_page`](Self::keys_page), for the partition keys that have [items](Self::items_of).
    ///
    /// # Errors
    /// See [`Error`](crate::Error). The cursor can be used again.
    pub async fn partition_keys_page(&self, cursor: Option<&Bytes>, limit: u32) -> Result<KeyPage> {
        self.page(Request::ListPartitionKeys, Bytes::new(), cursor, limit)
            .await
            .map(KeyPage::of)
    }

    async fn page(
        &self,
        call: Call,
        prefix: Bytes,
        cursor: Option<&Bytes>,
        limit: u32,
    ) -> Result<Keys> {
        let request = call(pb::ListKeysRequest {
            keyspace: self.keyspace().to_owned(),
            cursor: cursor.cloned().unwrap_or_default(),
            limit: Some(limit),
            prefix,
            r: self.options.r,
            timeout_ms: None,
        });
        self.shared.list_keys(request, &self.options).await
    }

    /// Streams all keys, as [`keys_page`](Self::keys_page) does. The stream ends after an error.
    /// [`keys_with_types`](Self::keys_with_types) also tells what each key holds.
    pub fn keys(&self) -> impl Stream<Item = Result<Bytes>> + Send + use<T> {
        self.keys_with_prefix(Bytes::new())
    }

    /// Streams the keys of the keyspace that start with `prefix`, in no order.
    pub fn keys_with_prefix<P: Into<Bytes>>(
        &self,
        prefix: P,
    ) -> impl Stream<Item = Result<Bytes>> + Send + use<T, P> {
        self.pages(Request::ListKeys, prefix.into(), |page| page.keys)
    }

    /// Streams the partition keys that have [items](Self::items_of) and start with `prefix`, as
    /// [`keys_with_prefix`](Self::keys_with_prefix) does.
    pub fn partition_keys<P: Into<Bytes>>(
        &self,
        prefix: P,
    ) -> impl Stream<Item = Result<Bytes>> + Send + use<T, P> {
        self.pages(Request::ListPartitionKeys, prefix.into(), |page| page.keys)
    }

    /// Streams all keys that start with `prefix`, whatever they hold. The nodes read each key that
    /// has more than a value.
    pub fn keys_with_types<P: Into<Bytes>>(
        &self,
        prefix: P,
    ) -> impl Stream<Item = Result<TypedKey>> + Send + use<T, P> {
        self.pages(Request::ListKeysWithTypes, prefix.into(), |page| {
            let typed = page.keys.into_iter().zip(page.types);
            typed.map(|(key, types)| TypedKey { key, types }).collect()
        })
    }

    fn pages<K: Send>(
        &self,
        call: Call,
        prefix: Bytes,
        keys_of: fn(Keys) -> Vec<K>,
    ) -> impl Stream<Item = Result<K>> + Send + use<T, K> {
        let start = Some((self.clone(), prefix, None));
        let pages = stream::try_unfold(start, move |state| async move {
            let Some((client, prefix, cursor)) = state else {
                return Ok(None);
            };
            let page = client.page(call, prefix.clone(), cursor.as_ref(), PAGE_KEYS);
            let mut page = page.await?;
            let next = page
                .cursor
                .take()
                .map(|cursor| (client, prefix, Some(cursor)));
            Ok(Some((stream::iter(keys_of(page)).map(Ok), next)))
        });
        pages.try_flatten()
    }
}

impl<T: Transport> Shared<T> {
    /// Returns a page of keys from any node.
    pub(crate) async fn list_keys(
        self: &Arc<Self>,
        request: Request,
        options: &Options,
    ) -> Result<Keys> {
        let has_types = matches!(request, Request::ListKeysWithTypes(_));
        // A listing has no key to route by, so a random token picks the node.
        let random = self.state.lock().random.u64(..);
        let prepared = Prepared {
            token: Token(random),
            kind: Kind::Read,
            request,
        };
        let options = Options {
            hedge: false,
            ..options.clone()
        };
        let completed = self.call(prepared, &options).await?;
        let Reply::ListKeys(page) = completed.reply else {
            return Err(mismatched_response(completed.attempts));
        };

        let mut page = Keys::from(page);
        page.types = completed.marks.types.into_iter().map(Into::into).collect();
        if has_types && page.types.len() != page.keys.len() {
            return Err(mismatched_response(completed.attempts));
        }
        Ok(page)
    }
}

/// The variant of `Request` that selects what is listed: keys, partition keys, or keys with types.
type Call = fn(pb::ListKeysRequest) -> Request;

const PAGE_KEYS: u32 = 1_000;
