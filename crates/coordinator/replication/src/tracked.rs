//! A store that knows whether it has all the data that its ring gives it.
//!
//! A store that is new, or is opened under another ring, is *incomplete*, and saves that before it
//! serves anything. It becomes complete when it has copied its keys from every *source*: each
//! member and leaver, and each node that another source names. Incomplete nodes exchange and save
//! these names with each page, so that a change that interrupts another one overlooks no node.
//!
//! Invariants: only a complete store answers reads. A store takes writes only after each source has
//! answered under this ring: a node that had not seen the ring would still count as complete after
//! a return to the former one, and lack those writes.
//!
//! A *leaver* is a former member that still runs to hand over its data. `Coordinator::rebalance`
//! does the copying.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Mutex;

use crate::ring_record::RingRecord;
use crate::{
    FixedMembership, Found, Key, Listing, Membership, Page, Read, SetupError, Store, StoreError,
    Transfer, View,
};

/// A store that fails instead of answering "absent" for keys that it has yet to get.
/// [`Coordinator::open`](crate::Coordinator::open) makes one.
pub struct Tracked<S> {
    store: S,
    view: Arc<View>,
    /// The record as it is saved. The lock orders the saves.
    record: Mutex<RingRecord>,
    /// The record of a complete store under this ring.
    complete: RingRecord,
    is_complete: AtomicBool,
    is_writable: AtomicBool,
    /// The sources that a running `rebalance` waits for, once for each wait.
    awaited: parking_lot::Mutex<Vec<String>>,
}

/// Names a source in the errors of an incomplete store, until this is dropped.
pub(crate) struct Awaiting<'a> {
    awaited: &'a parking_lot::Mutex<Vec<String>>,
    source: &'a str,
}

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        let mut awaited = self.awaited.lock();
        if let Some(at) = awaited.iter().position(|name| name == self.source) {
            awaited.remove(at);
        }
    }
}

impl<S: Listing> Tracked<S> {
    pub(crate) async fn open(store: S, members: &FixedMembership) -> Result<Self, SetupError> {
        // The node is a part of the fingerprint, since another node's store has other keys.
        let view = members.view();
        let complete = RingRecord {
            complete_for: Some(view.fence.fingerprint ^ view.me.0),
            sources: members.names().map(str::to_owned).collect(),
        };

        let mut record = match store.load_ring().await.map_err(SetupError::Store)? {
            Some(bytes) => RingRecord::decode(&bytes).ok_or(SetupError::UnreadableRing)?,
            None => RingRecord::default(),
        };
        let is_complete = record == complete;
        if !is_complete {
            record.complete_for = None;
            record.sources.extend(complete.sources.iter().cloned());
            record.sources.extend(members.leavers.iter().cloned());
            let saved = store.save_ring(record.encode()).await;
            saved.map_err(SetupError::Store)?;
        }

        Ok(Self {
            store,
            view,
            record: Mutex::new(record),
            complete,
            is_complete: is_complete.into(),
            is_writable: is_complete.into(),
            awaited: parking_lot::Mutex::default(),
        })
    }

    /// The store of the values.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// Returns whether the store has all its data, and so answers reads.
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    pub(crate) async fn sources(&self) -> BTreeSet<String> {
        self.record.lock().await.sources.clone()
    }

    /// Saves the sources that another node knows, unless this store needs none.
    pub(crate) async fn add_sources(&self, names: &BTreeSet<String>) -> Result<(), StoreError> {
        let mut record = self.record.lock().await;
        if self.is_complete() || names.is_subset(&record.sources) {
            return Ok(());
        }

        let extended = RingRecord {
            complete_for: None,
            sources: &record.sources | names,
        };
        self.store.save_ring(extended.encode()).await?;
        *record = extended;
        Ok(())
    }

    pub(crate) fn awaiting<'a>(&'a self, source: &'a str) -> Awaiting<'a> {
        let awaited = &self.awaited;
        awaited.lock().push(source.to_owned());
        Awaiting { awaited, source }
    }

    /// Returns the error of a request that comes too early.
    fn incomplete(&self) -> StoreError {
        let remedy = match self.awaited.lock().as_slice() {
            [] => "call `rebalance`".to_owned(),
            names => format!(
                "`rebalance` waits for {names:?}; start a node that is down, or name it in \
                 `rebalance_without`"
            ),
        };
        format!("the store is new or the members have changed; {remedy}").into()
    }

    pub(crate) fn allow_writes(&self) {
        self.is_writable.store(true, Ordering::Release);
    }

    /// Makes the store complete, unless it has learned of a source beyond those that were `copied`.
    pub(crate) async fn finish(&self, copied: &BTreeSet<String>) -> Result<(), StoreError> {
        let mut record = self.record.lock().await;
        if record.sources.is_subset(copied) {
            self.store.save_ring(self.complete.encode()).await?;
            record.clone_from(&self.complete);
            self.is_complete.store(true, Ordering::Release);
        }
        Ok(())
    }
}

impl<S: Listing> Store for Tracked<S> {
    type Key = S::Key;
    type Value = S::Value;

    fn get(
        &self,
        reads: &[Read<&S::Key>],
    ) -> impl Iterator<Item = Result<Found<S::Value>, StoreError>> {
        let is_complete = self.is_complete();
        self.store.get(reads).map(move |found| match is_complete {
            true => found,
            false => Err(self.incomplete()),
        })
    }

    async fn merge(&self, changes: Vec<(S::Key, S::Value)>) -> Result<(), StoreError> {
        if !self.is_writable.load(Ordering::Acquire) {
            return Err(self.incomplete());
        }
        self.store.merge(changes).await
    }

    async fn serve_transfer(
        &self,
        request: Transfer<S::Key>,
    ) -> Result<Page<S::Key, S::Value>, StoreError> {
        // The sources are read before the values. This store drops the names of former members only
        // when it has copied their data, so a page without those names is listed after that.
        self.add_sources(&request.sources).await?;
        let sources = self.sources().await;

        let mut entries = self.store.list(request.after).await?;
        // The cursor is taken before the filter, so that a page without a key for the sender still
        // advances.
        let next = entries.last().map(|(key, _)| key.clone());
        entries.retain(|(key, _)| self.view.stores(request.owner, key.token()));

        Ok(Page {
            entries,
            next,
            sources,
        })
    }
}
