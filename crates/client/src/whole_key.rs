//! Calls that concern all data of a key: its value, its items, and its counter, set or map.

use bytes::Bytes;
use dynamokv_api::{DataType, Deleted, Failure};
use dynamokv_proto::pb;

use crate::prepare::{invalid, mismatched_response, mode};
use crate::wire::{Completed, Reply, Request};
use crate::{Client, ItemRange, Reason, Result, Transport};

impl<T: Transport> Client<T> {
    /// Deletes all that reads find under a key. A concurrent write may stay. A large key takes
    /// several requests, each with its own timeout. The count lacks what an attempt did whose
    /// response was lost.
    ///
    /// # Errors
    /// See [`Error`](crate::Error). The outcome is *unknown* if a part may be deleted. The call can
    /// be retried.
    pub async fn delete_all(&self, key: impl Into<Bytes>) -> Result<Deleted> {
        if self.partition_key.is_some() {
            let message =
                "sort: an item has only values; use `delete`, or a handle without `items_of`";
            return Err(invalid(Failure::malformed(message)));
        }

        let mut message = pb::DeleteKeyRequest::default();
        message.keyspace = self.keyspace().to_owned();
        message.key = key.into();
        message.quorum = self.options.w;
        message.mode = mode(self.options.mode);
        let token = self.token(&message.key);

        // An empty `next` starts at the beginning. Each response tells where to go on.
        let mut all = Deleted::new(0, Some(Bytes::new()));
        while let Some(from) = all.next {
            message.from = from;
            let prepared = self.prepare_write(token, Request::DeleteKey(message.clone()));
            let part = self
                .shared
                .call(prepared, &self.options)
                .await
                .and_then(deleted);
            let part = part.map_err(|error| error.after_part(all.count, "entries were deleted"))?;

            all.count += part.count;
            all.degraded |= part.degraded;
            all.next = part.next;
        }
        Ok(all)
    }

    /// Returns the data of a key that [`delete`](Self::delete) leaves. It takes two reads.
    ///
    /// # Errors
    /// As for [`get`](Self::get).
    pub async fn remains(&self, key: impl Into<Bytes>) -> Result<Vec<DataType>> {
        if self.partition_key.is_some() {
            return Ok(Vec::new());
        }

        let key = key.into();
        let (has_items, kinds) = tokio::join!(self.has_items(key.clone()), self.types(key));
        let items = unless_unserved(has_items)?.then_some(DataType::Items);
        let crdts = unless_unserved(kinds)?.into_iter().map(DataType::Crdt);
        Ok(items.into_iter().chain(crdts).collect())
    }

    async fn has_items(&self, key: Bytes) -> Result<bool> {
        let items = self.items_of(key);
        let mut rest = Some(ItemRange::default());

        while let Some(range) = rest {
            // A page may be empty before the end of the range, if its time has run out.
            let page = items.range_page(&range, 1).await?;
            if !page.items.is_empty() {
                return Ok(true);
            }
            rest = page.rest;
        }
        Ok(false)
    }
}

/// Turns the refusal of a keyspace that cannot hold a type of data into an empty result.
fn unless_unserved<A: Default>(found: Result<A>) -> Result<A> {
    found.or_else(
        |error| match error.details().map(|details| details.reason) {
            Some(Reason::KeyspaceKind) => Ok(A::default()),
            _ => Err(error),
        },
    )
}

/// Converts the response to the delete of a key or range.
pub(crate) fn deleted(completed: Completed) -> Result<Deleted> {
    let Reply::DeleteRange(response) = completed.reply else {
        return Err(mismatched_response(completed.attempts));
    };

    let mut deleted = Deleted::from(response);
    deleted.degraded = completed.marks.degraded;
    deleted.clock_ms = completed.marks.clock_ms;
    Ok(deleted)
}
