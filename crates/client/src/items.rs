//! Reads and deletes ranges of items.
//!
//! An item is one of many values under one *partition key*. Its *sort key* orders it among them.

use bytes::Bytes;
use dynamokv_api::{Attempt, Items};
use dynamokv_proto::pb;
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use tokio::time::Instant;

use crate::prepare::{Prepared, invalid, mismatched_response};
use crate::resolver::resolve_siblings;
use crate::retry::Kind;
use crate::wire::{Reply, Request};
use crate::{Client, Context, Idempotency, Result, Transport, Value};

/// A range of sort keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ItemRange {
    /// The least sort key; empty for the first one.
    pub from: Bytes,
    /// Greater than all sort keys of the range; empty if it has no end.
    pub to: Bytes,
    /// Whether the greatest sort key comes first.
    pub reverse: bool,
}

/// An item with its values.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// The sort key.
    pub sort: Bytes,
    /// The concurrent values, at least one. A [`Resolver`](crate::Resolver) reduces them to one.
    pub values: Vec<Value>,
    /// Covers these values: pass it to the next write of the item.
    pub context: Context,
    /// Whether there are more values than [`Client::get`] reads at once, which the context does not
    /// cover: continue with [`Client::get_after`].
    pub more: bool,
    /// Whether its page or the read of its further values was [degraded](ItemPage::degraded).
    pub degraded: bool,
}

/// A page of items.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ItemPage {
    /// The items in the order of the range. Empty only at the end, or if the time has run out.
    pub items: Vec<Item>,
    /// The rest of the range; `None` at the end.
    pub rest: Option<ItemRange>,
    /// Whether the read was [degraded](crate::Versions::degraded): items may be missing or out of
    /// date.
    pub degraded: bool,
}

impl<T: Transport> Client<T> {
    /// Returns a handle for the items of a partition key: its keys are sort keys. All items have
    /// the same replicas, and can be read [in order](Self::range).
    ///
    /// ```no_run
    /// use dynamokv_client::{Client, ItemRange};
    /// use futures_util::TryStreamExt;
    ///
    /// # async fn chat() -> dynamokv_client::Result<()> {
    /// let room = Client::connect(["127.0.0.1:7070"]).await?.items_of("room:42");
    /// room.put("2026-12-18T10:00", "hello").await?;
    /// let latest = ItemRange { reverse: true, ..ItemRange::default() };
    /// let mut messages = Box::pin(room.range(latest));
    /// while let Some(message) = messages.try_next().await? {
    ///     println!("{:?}: {:?}", message.sort, message.values);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn items_of(&self, partition_key: impl Into<Bytes>) -> Self {
        let mut client = self.clone();
        client.partition_key = Some(partition_key.into());
        client
    }

    /// Returns the first items of a range: at most `limit` (1 to 1,000), and about 1 MiB. Call it on
    /// a handle from [`items_of`](Self::items_of).
    ///
    /// # Errors
    /// See [`Error`](crate::Error). A read has no effect.
    pub async fn range_page(&self, range: &ItemRange, limit: u32) -> Result<ItemPage> {
        let key = self.partition_key.clone().unwrap_or_default();
        let prepared = Prepared {
            token: self.token(&key),
            kind: Kind::Read,
            request: Request::Range(pb::RangeRequest {
                keyspace: self.keyspace().to_owned(),
                key,
                from: range.from.clone(),
                to: range.to.clone(),
                reverse: range.reverse,
                limit: Some(limit),
                r: self.options.r,
                timeout_ms: None,
            }),
        };
        let completed = self.shared.call(prepared, &self.options).await?;
        let Reply::Range(page) = completed.reply else {
            return Err(mismatched_response(completed.attempts));
        };

        let mut page = Items::from(page);
        page.degraded = completed.marks.degraded;
        self.item_page(range, page).await
    }

    /// Completes the items of a page that have more values, and resolves their siblings.
    pub(crate) async fn item_page(&self, range: &ItemRange, page: Items) -> Result<ItemPage> {
        let mut items = Vec::with_capacity(page.items.len());
        for item in page.items {
            let mut item = Item {
                sort: item.sort,
                values: item.values,
                context: Context::from_bytes(item.context),
                more: item.more,
                degraded: page.degraded,
            };
            // The resolver must see all siblings, as for a `get`.
            if item.more {
                let rest = self.read(item.sort.clone(), &item.context).await?;
                item.values.extend(rest.values);
                item.degraded |= rest.degraded;
                item.context = rest.context;
                item.more = rest.more;
            }
            item.values = resolve_siblings(self.resolver.as_ref(), item.values);
            items.push(item);
        }
        // A reverse read goes downwards, so the next page lowers the end of the range.
        let rest = |next| match range.reverse {
            true => ItemRange {
                to: next,
                ..range.clone()
            },
            false => ItemRange {
                from: next,
                ..range.clone()
            },
        };
        Ok(ItemPage {
            degraded: page.degraded || items.iter().any(|item| item.degraded),
            items,
            rest: page.next.map(rest),
        })
    }

    /// Streams the items of a range, as [`range_page`](Self::range_page) does. The stream ends after
    /// an error. Only a page can tell that an empty range is [degraded](ItemPage::degraded).
    pub fn range(&self, range: ItemRange) -> impl Stream<Item = Result<Item>> + Send + use<T> {
        let start = Some((self.clone(), range));
        let pages = stream::try_unfold(start, |state| async move {
            let Some((client, range)) = state else {
                return Ok(None);
            };
            let page = client.range_page(&range, PAGE_ITEMS).await?;
            let next = page.rest.map(|rest| (client, rest));
            Ok(Some((stream::iter(page.items).map(Ok), next)))
        });
        pages.try_flatten()
    }

    /// Deletes the items of a range, and returns their number. `ItemRange::default()` is the whole
    /// partition key; `reverse` has no effect. Call it on a handle from
    /// [`items_of`](Self::items_of).
    ///
    /// A node reads the items and deletes the values that it has read, so a value that is written
    /// meanwhile may stay. A long range takes several requests, each with its own timeout. The
    /// number lacks the items of an attempt whose response was lost.
    ///
    /// # Errors
    /// See [`Error`](crate::Error). The outcome is *unknown* if some items may be deleted. The call
    /// can be retried.
    pub async fn delete_range(&self, range: ItemRange) -> Result<u64> {
        let key = self.partition_key.clone().unwrap_or_default();
        // No record remembers the delete of a range, so the caller's own idempotency key could not
        // keep it from being applied twice.
        if let Idempotency::Key(named) = &self.options.idempotency {
            let mut attempt = Attempt::default();
            attempt.idempotency_key = named.clone();
            attempt.check_removal().map_err(invalid)?;
        }
        // A cancelled write that arrives after this delete would bring its item back.
        self.shared.cancelled.outlast(self.token(&key)).await;

        let mut from = range.from;
        let mut count = 0;
        loop {
            let mut prepared = Prepared {
                token: self.token(&key),
                kind: Kind::Write {
                    retryable: self.options.idempotency != Idempotency::Off,
                },
                request: Request::DeleteRange(pb::DeleteRangeRequest {
                    keyspace: self.keyspace().to_owned(),
                    key: key.clone(),
                    from,
                    to: range.to.clone(),
                    r: self.options.r,
                    w: self.options.w,
                    timeout_ms: None,
                }),
            };

            // `begin` cannot see that this is a retry, since the message has no field for that. A
            // retry must wait until the attempts of the earlier call can no longer begin.
            let mut started = self
                .shared
                .begin(&mut prepared, &self.options, Instant::now());
            if self.retries.is_some() {
                started.begin_as_retry();
            }

            let completed = self.shared.run(started, prepared).await;
            let completed =
                completed.map_err(|error| error.after_part(count, "items were deleted"))?;
            let Reply::DeleteRange(done) = completed.reply else {
                return Err(mismatched_response(completed.attempts));
            };
            from = done.next;
            count += done.deleted;
            if from.is_empty() {
                return Ok(count);
            }
        }
    }
}

/// Items that a stream asks for in one request: the most that a page may have.
const PAGE_ITEMS: u32 = 1_000;
