//! The replica's side of reads and writes.
//!
//! A request is refused unless it is meant for this node and its [`Fence`], which tells what the
//! sender knows of the ring, is recent enough for this node's *view* of the cluster. Any node may
//! hold a hint, or be asked for one; all other requests need an *owner*, one of the N replicas of
//! the key.
//!
//! Invariant: a write is acknowledged only when it is durable, and no read is answered from a
//! partition that this node is still recovering.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use futures_util::FutureExt;
use futures_util::future::{Either, OptionFuture, join_all};
use tokio::time::Instant;

use crate::{
    Delays, Fence, Found, Hints, Key, Membership, NodeId, Page, Read, Refusal, ReplicaError,
    StoreError, Transfer, View, Write,
};

/// Serves the requests of coordinators: checks that the sender's view is new enough and that this
/// node has the requested role, then reads or writes the store.
pub struct Replica<S, M> {
    store: S,
    membership: Arc<M>,
    /// Lets the conformance suite tell a hint that was delivered from one that never arrived.
    pub(crate) hints_received: AtomicUsize,
    delays: Arc<Delays>,
}

impl<S: Hints, M: Membership> Replica<S, M> {
    /// Creates a replica over `store`.
    pub fn new(store: S, membership: Arc<M>) -> Self {
        Self {
            store,
            membership,
            hints_received: AtomicUsize::new(0),
            delays: Arc::default(),
        }
    }

    /// The store.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// The delays of the requests that this node coordinates, and of the copies that it stores.
    #[doc(hidden)]
    pub fn delays(&self) -> &Arc<Delays> {
        &self.delays
    }

    /// The current view.
    pub fn view(&self) -> Arc<View> {
        self.membership.view()
    }

    /// Merges a value, or holds it for another node, and completes when it is durable.
    ///
    /// # Errors
    /// A [`Refusal`] if nothing was done, or a failure of the store.
    pub async fn write(&self, request: Write<S::Key, S::Value>) -> Result<(), ReplicaError> {
        let target = check_write(&self.view(), &request)?;
        self.keep(target, request.key, request.value).await
    }

    /// Stores a value as this node's own, or as a hint for `target`.
    pub(crate) fn keep(
        &self,
        target: Option<NodeId>,
        key: S::Key,
        value: S::Value,
    ) -> impl Future<Output = Result<(), ReplicaError>> + Send {
        let stored = match target {
            Some(target) => {
                self.hints_received.fetch_add(1, Relaxed);
                Either::Left(self.store.hold(target, key, value))
            }
            None => Either::Right(self.store.merge(vec![(key, value)])),
        };
        stored.map(|stored| stored.map_err(failed))
    }

    /// Carries out several [`write`](Self::write)s that arrived together, as one batch of the
    /// store. Returns one result for each, in order.
    pub fn write_all(
        &self,
        writes: impl IntoIterator<Item = Write<S::Key, S::Value>>,
    ) -> impl Future<Output = Vec<Result<(), ReplicaError>>> + Send {
        let view = self.view();
        let check = move |mut write: Write<S::Key, S::Value>| {
            write.hint_for = check_write(&view, &write)?;
            Ok(write)
        };
        self.keep_all(writes.into_iter().map(check))
    }

    /// Carries out a [`keep`](Self::keep) for each copy that was not refused, with one merge.
    pub(crate) fn keep_all(
        &self,
        copies: impl Iterator<Item = Result<Write<S::Key, S::Value>, ReplicaError>>,
    ) -> impl Future<Output = Vec<Result<(), ReplicaError>>> + Send {
        let began = Instant::now();
        let (count, _) = copies.size_hint();
        let mut results = Vec::with_capacity(count);
        let mut own = Vec::with_capacity(count);
        let mut held = Vec::new();
        let mut held_at = Vec::new();

        // Begin to store each hint by itself, and all own copies together.
        for (at, copy) in copies.enumerate() {
            results.push(copy.map(|copy| {
                if copy.hint_for.is_some() {
                    held.push(self.keep(copy.hint_for, copy.key, copy.value));
                    held_at.push(at);
                } else {
                    own.push((copy.key, copy.value));
                }
            }));
        }
        let merged = OptionFuture::from((!own.is_empty()).then(|| self.store.merge(own)));

        async move {
            let (merged, held) = tokio::join!(merged, join_all(held));
            // Background work slows down when these delays grow.
            self.delays.note(began.elapsed());

            // A failed merge fails all admitted copies. The hints then get their own results back.
            if let Some(error) = merged.and_then(Result::err).map(failed) {
                let admitted = results.iter_mut().filter(|result| result.is_ok());
                admitted.for_each(|result| *result = Err(error.clone()));
            }
            for (at, result) in held_at.into_iter().zip(held) {
                results[at] = result;
            }
            results
        }
    }

    /// Reads this node's own copy.
    ///
    /// # Errors
    /// A [`Refusal`] if this node owns no complete copy, since "not found" would be wrong for
    /// another node's partition. A failure of the store, or if this node has not recovered the
    /// partition yet.
    pub fn read(&self, request: Read<&S::Key>) -> Result<Found<S::Value>, ReplicaError> {
        check_read(&self.view(), &request)?;
        next_found(&mut self.store.get(&[request]))
    }

    /// Carries out several [`read`](Self::read)s that arrived together, as one batch of the store.
    /// Returns one result for each, in order.
    pub fn read_all(
        &self,
        requests: &[Read<S::Key>],
    ) -> Vec<Result<Found<S::Value>, ReplicaError>> {
        let view = self.view();
        let mut admitted = Vec::with_capacity(requests.len());
        let check = |request| check_read(&view, &request).map(|()| admitted.push(request));
        let checks: Vec<_> = requests.iter().map(Read::as_ref).map(check).collect();

        let mut found = self.store.get(&admitted);
        let answer = |check: Result<(), _>| check.and_then(|()| next_found(&mut found));
        checks.into_iter().map(answer).collect()
    }

    /// Reads a page for a node that [rebalances](crate::Coordinator::rebalance).
    ///
    /// # Errors
    /// A [`Refusal`] if that node has other members, or a failure of the store.
    pub async fn transfer(
        &self,
        request: Transfer<S::Key>,
    ) -> Result<Page<S::Key, S::Value>, ReplicaError> {
        admit(&self.view(), &request.fence, Some(request.to))?;
        self.store.serve_transfer(request).await.map_err(failed)
    }
}

/// Checks that the request is meant for this node, and that its sender knows a recent ring.
fn admit(view: &View, fence: &Fence, to: Option<NodeId>) -> Result<(), ReplicaError> {
    if to.is_some_and(|to| to != view.me) {
        let reason = format!("its address leads to the node {}; correct it", view.me);
        return Err(ReplicaError::Unreachable(reason));
    }
    Ok(view.fence.admit(fence, view.required)?)
}

/// Returns the node to hold the copy for; `None` if it is this node's own.
fn check_write<K: Key, V>(
    view: &View,
    write: &Write<K, V>,
) -> Result<Option<NodeId>, ReplicaError> {
    admit(view, &write.fence, write.to)?;
    let target = write.hint_for.filter(|target| *target != view.me);
    if target.is_none() && !view.stores(view.me, write.key.token()) {
        return Err(Refusal::NotOwner.into());
    }
    Ok(target)
}

fn check_read<K: Key>(view: &View, read: &Read<&K>) -> Result<(), ReplicaError> {
    admit(view, &read.fence, read.to)?;
    let token = read.key.token();
    if !read.as_fallback && !view.answers(token) {
        return Err(Refusal::NotOwner.into());
    }

    // A node recovers only the partitions that it owns. As a mere fallback it skips the check
    // below, which it might otherwise fail for ever.
    if read.as_fallback && !view.stores(view.me, token) {
        return Ok(());
    }
    view.check_recovered(view.current.partition_of(token))
}

fn next_found<V>(
    found: &mut impl Iterator<Item = Result<Found<V>, StoreError>>,
) -> Result<Found<V>, ReplicaError> {
    let missing = || Err("the store returned fewer results than keys".into());
    found.next().unwrap_or_else(missing).map_err(failed)
}

fn failed(error: StoreError) -> ReplicaError {
    ReplicaError::Failed(error.to_string())
}
