//! The traits by which a replica reaches its own data. A program implements `Store`, and `Listing`
//! if the members can change. `Hints` adds the values that are held for other nodes.

use std::error::Error;

use crate::{Found, Key, Merge, NodeId, Page, Read, Transfer};

/// Why a [`Store`] failed. Callers get its text, as the answer of this node.
pub type StoreError = Box<dyn Error + Send + Sync>;

/// The values of one node. Requests that arrive together come in one batch, so that they can share
/// a lock, a transaction or a sync.
pub trait Store: Send + Sync + 'static {
    /// The keys.
    type Key: Key;
    /// The values.
    type Value: Merge;

    /// Returns the value of each key, in order: `Found::from(value)`, with `None` for a key that
    /// was never written. It runs on the task of the request, so it must not block for long.
    fn get(
        &self,
        reads: &[Read<&Self::Key>],
    ) -> impl Iterator<Item = Result<Found<Self::Value>, StoreError>>;

    /// Merges each value into that of its key, and completes when all are durable. A key can occur
    /// twice, and calls can overlap: no merge may undo another. After an error, any of them may be
    /// stored.
    fn merge(
        &self,
        changes: Vec<(Self::Key, Self::Value)>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Answers a node that rebalances. Implement [`Listing`] instead, from which
    /// [`Tracked`](crate::Tracked) answers.
    fn serve_transfer(
        &self,
        _request: Transfer<Self::Key>,
    ) -> impl Future<Output = Result<Page<Self::Key, Self::Value>, StoreError>> + Send {
        async { Err("this node was not started by `Coordinator::open`".into()) }
    }
}

/// A store that can list its values and remember its ring, so that the members can change. See
/// [`Coordinator::open`](crate::Coordinator::open).
pub trait Listing: Store {
    /// Returns the entries that follow the key `after` in a fixed order of the store's choice: as
    /// many as suit one message, and none only at the end.
    #[allow(clippy::type_complexity)]
    fn list(
        &self,
        after: Option<Self::Key>,
    ) -> impl Future<Output = Result<Vec<(Self::Key, Self::Value)>, StoreError>> + Send;

    /// Returns the record that was saved last. Returns `None` if there is none, or if the store has
    /// lost values since.
    fn load_ring(&self) -> impl Future<Output = Result<Option<Vec<u8>>, StoreError>> + Send;

    /// Replaces the record of the ring atomically, and completes when it is durable.
    fn save_ring(&self, record: Vec<u8>) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// A store that also keeps hints: values for replicas that are not reachable.
///
/// [`Hinted`](crate::Hinted) makes one of any [`Store`]. Implement it only to write a hint in one
/// transaction with the value.
pub trait Hints: Store {
    /// Keeps `value` until `target` has it, and completes when that is durable. Meanwhile
    /// [`get`](Store::get) finds it, as `held`.
    ///
    /// The work begins at the call, so that dropping the future loses only the result.
    fn hold(
        &self,
        target: NodeId,
        key: Self::Key,
        value: Self::Value,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;
}
