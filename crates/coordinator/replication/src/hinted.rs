//! `Hinted` adds hinted handoff to any `Store`. It keeps the hints in an outbox, a durable queue
//! beside the store, and merges them into the answers to reads.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::hint_queue::HintQueue;
use crate::{
    Found, Hints, Merge, NodeId, Page, Read, SetupError, Store, StoreError, Transfer, outbox,
};

/// A store, and an outbox with the hints of its node. [`Coordinator::open`] makes one.
///
/// A copy of the hints is kept in memory, so that reads find them.
///
/// [`Coordinator::open`]: crate::Coordinator::open
pub struct Hinted<S: Store> {
    store: S,
    pub(crate) hints: Arc<HintQueue<S::Key, S::Value>>,
}

impl<S: Store> Hinted<S> {
    /// Opens the outbox in `hints`, with at most `hints_max` for each node. O(hints).
    ///
    /// # Errors
    /// [`SetupError::Hints`] or [`SetupError::ForeignMessages`].
    pub fn open(
        store: S,
        hints: impl outbox::Store<(S::Key, S::Value)> + 'static,
        hints_max: usize,
    ) -> Result<Self, SetupError> {
        let hints = Arc::new(HintQueue::open(Box::new(hints), hints_max)?);
        Ok(Self { store, hints })
    }

    /// The store of this node's own values.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// The number of hints that wait for other nodes.
    pub fn hints_waiting(&self) -> usize {
        self.hints.outbox.len()
    }
}

impl<S: Store> Store for Hinted<S> {
    type Key = S::Key;
    type Value = S::Value;

    fn get(
        &self,
        reads: &[Read<&S::Key>],
    ) -> impl Iterator<Item = Result<Found<S::Value>, StoreError>> {
        // Hints are read first, since a delivery may move one into this very store meanwhile.
        let held = reads.iter().map(|read| self.hints.value(read.key));
        let held: SmallVec<_, 1> = held.collect();

        self.store.get(reads).zip(held).map(|(found, held)| {
            let found = found?;
            let Some(mut value) = held else {
                return Ok(found);
            };

            if let Found::Copy {
                value: Some(own), ..
            } = found
            {
                value.merge(&own);
            }
            Ok(Found::Copy {
                value: Some(value),
                held: true,
                hash: None,
            })
        })
    }

    fn merge(
        &self,
        changes: Vec<(S::Key, S::Value)>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        self.store.merge(changes)
    }

    async fn serve_transfer(
        &self,
        request: Transfer<S::Key>,
    ) -> Result<Page<S::Key, S::Value>, StoreError> {
        self.store.serve_transfer(request).await
    }
}

impl<S: Store> Hints for Hinted<S> {
    fn hold(
        &self,
        target: NodeId,
        key: S::Key,
        value: S::Value,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        self.hints.hold(target, key, value)
    }
}
