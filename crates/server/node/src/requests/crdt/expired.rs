//! Removes the expired elements of a counter, set or map. The [`Lifetime`] of such a key is an item
//! with its expiry. Its *start* is when the key last expired, and it *hides* the siblings that were
//! written before then.
//!
//! Invariant: a sibling from after the start of the lifetime stays. So any number of removals may
//! run at once, and as late as they like.

use bytes::Bytes;
use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{Degrade, Error, Options, PutRequest, WriteOptions};
use dynamokv_storage::crdt::{LIFETIME_SORT, Lifetime, siblings};
use dynamokv_storage::{ItemRange, ObjectKey, State};
use dynamokv_vclock::CausalContext;
use futures_util::StreamExt;

use super::AT_ONCE;
use crate::objects::ItemsRequest;
use crate::repair::expiry::deletion;
use crate::requests::data_path::DataPath;
use crate::requests::items::{self, OnLoss, Scope};

/// The removal of the expired elements of one key.
pub(super) struct Removal<'a> {
    pub(super) core: &'a DataPath,
    pub(super) keyspace: &'a KeyspaceSettings,
    pub(super) key: &'a ObjectKey,
    pub(super) lifetime: Lifetime,
    /// The options of the reads. Their mode and timeout hold for the writes too.
    pub(super) read: Options,
    pub(super) w: Option<usize>,
}

impl Removal<'_> {
    /// Removes what has expired at the beginning of a range, and returns the rest of that.
    pub(super) async fn page(&self, range: ItemRange) -> Result<Option<ItemRange>, Error> {
        let request = ItemsRequest {
            key: self.key.clone(),
            range,
            limit: AT_ONCE,
            options: self.read,
        };
        // An element whose copies are all damaged is listed as empty, and does not fail the page.
        let scope = Scope::Elements(OnLoss::List);
        let read = items::page(
            self.core,
            request,
            self.keyspace,
            Degrade::IfInformed,
            scope,
        );
        let page = read.await?.page;

        self.remove(page.items).await?;
        Ok(page.rest)
    }

    /// Removes the hidden siblings of these elements, as one batch.
    pub(super) async fn remove(&self, elements: Vec<(ObjectKey, State)>) -> Result<(), Error> {
        let mut options = self.read;
        // Wait while the disk takes no writes.
        self.core.admit_write(&mut options).await?;

        let mut writes = Vec::new();
        for (key, state) in elements {
            if siblings(&state).any(|sibling| self.lifetime.hides(sibling)) {
                let context = deletion::context_of(&state, |sibling| self.lifetime.hides(sibling));
                let mut write = deletion::tombstone(key, &state, context)?;
                write.options = Options {
                    quorum: self.w,
                    ..options
                };
                writes.push((write, WriteOptions::default()));
            }
        }

        let replies: Vec<_> = self
            .core
            .coordinator
            .write_all(writes.into_iter())
            .collect()
            .await;
        replies
            .into_iter()
            .try_for_each(|(_, reply)| reply.map(drop))
    }
}

/// Returns a write that adds a sibling to the lifetime of a key.
pub(crate) fn lifetime_write(
    key: &ObjectKey,
    lifetime: Lifetime,
    options: Options,
) -> Result<PutRequest, Error> {
    Ok(PutRequest {
        key: key.with_sort(LIFETIME_SORT)?,
        value: Some(Bytes::new()),
        content_type: Some(lifetime.content_type()),
        context: CausalContext::new(),
        return_values: false,
        idempotency_key: None,
        options: Options {
            ttl: None,
            ..options
        },
    })
}
