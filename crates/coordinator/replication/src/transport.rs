//! `Transport`: the calls of a coordinator to other nodes, and their requests. Each request has a
//! *fence*, which tells what its sender knows of the ring, so that a replica can refuse a stale
//! sender.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::batch::{Stream, each};
use crate::{Fence, Found, NodeId, ReplicaError};

/// Calls to other nodes, which pass each request to their [`Replica`](crate::Replica) and return
/// its answer. The coordinator waits for at most `timeout`, and then drops the future. The other
/// node may still carry the call out.
pub trait Transport<K, V>: Send + Sync + 'static {
    /// Calls [`Replica::write`](crate::Replica::write) on the node `to`.
    fn write(
        &self,
        to: NodeId,
        request: Write<K, V>,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ReplicaError>> + Send;

    /// Calls [`Replica::read`](crate::Replica::read) on the node `to`.
    fn read(
        &self,
        to: NodeId,
        request: Read<K>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Found<V>, ReplicaError>> + Send;

    /// Carries out a [`write`](Self::write) for each request, with its timeout. Returns the results
    /// as they come, each with the index of its request. Implement it to send them as one message
    /// to [`Replica::write_all`](crate::Replica::write_all).
    fn write_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Write<K, V>, Duration)>,
    ) -> impl Stream<Item = (usize, Result<(), ReplicaError>)> + Send
    where
        K: 'static,
        V: 'static,
    {
        each(requests.map(move |(request, timeout)| self.write(to, request, timeout)))
    }

    /// As [`write_all`](Self::write_all), for [`read`](Self::read) and
    /// [`Replica::read_all`](crate::Replica::read_all).
    fn read_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Read<K>, Duration)>,
    ) -> impl Stream<Item = (usize, Result<Found<V>, ReplicaError>)> + Send
    where
        K: 'static,
        V: Send + 'static,
    {
        each(requests.map(move |(request, timeout)| self.read(to, request, timeout)))
    }

    /// Calls [`Replica::transfer`](crate::Replica::transfer) on the node `to`. Only
    /// [`rebalance`](crate::Coordinator::rebalance) needs it.
    fn transfer(
        &self,
        _to: NodeId,
        _request: Transfer<K>,
        _timeout: Duration,
    ) -> impl Future<Output = Result<Page<K, V>, ReplicaError>> + Send {
        let reason = "the transport does not implement `transfer`";
        async { Err(ReplicaError::Unreachable(reason.to_owned())) }
    }
}

/// A copy sent to a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Write<K, V> {
    /// What the sender knows of the cluster.
    pub fence: Fence,
    /// The node that it is for. Any other refuses it, so that no node counts twice.
    pub to: Option<NodeId>,
    /// The key.
    pub key: K,
    /// The value to merge.
    pub value: V,
    /// The replica that the receiver holds this copy for, if that replica is not reachable.
    pub hint_for: Option<NodeId>,
}

impl<K, V> Write<K, V> {
    /// Creates a write for a replica of the key.
    pub fn new(fence: Fence, key: K, value: V) -> Self {
        Self {
            fence,
            to: None,
            key,
            value,
            hint_for: None,
        }
    }
}

/// Request for a replica's own copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Read<K> {
    /// What the sender knows of the cluster.
    pub fence: Fence,
    /// The node that it is for. Any other refuses it, so that no node counts twice.
    pub to: Option<NodeId>,
    /// The key.
    pub key: K,
    /// Whether the receiver is asked as a fallback, for a copy that it may hold for another node.
    pub as_fallback: bool,
    /// Hash of the sender's own copy, if its store keeps hashes. An equal copy need not be sent
    /// back, as with `If-None-Match` in HTTP.
    pub known: Option<u128>,
}

impl<K> Read<K> {
    /// Creates a read for a replica of the key.
    pub fn new(fence: Fence, key: K) -> Self {
        Self {
            fence,
            to: None,
            key,
            as_fallback: false,
            known: None,
        }
    }

    /// Returns the same request with a reference to the key.
    pub fn as_ref(&self) -> Read<&K> {
        Read {
            fence: self.fence,
            to: self.to,
            key: &self.key,
            as_fallback: self.as_fallback,
            known: self.known,
        }
    }
}

/// Request for a page of the values that the sender owns. A transport passes it on unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Transfer<K> {
    pub(crate) fence: Fence,
    pub(crate) to: NodeId,
    pub(crate) owner: NodeId,
    pub(crate) after: Option<K>,
    /// The nodes that may have data, as far as the sender knows.
    pub(crate) sources: BTreeSet<String>,
}

/// The answer to a [`Transfer`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Page<K, V> {
    pub(crate) entries: Vec<(K, V)>,
    /// The key after which the next page begins; `None` at the end.
    pub(crate) next: Option<K>,
    pub(crate) sources: BTreeSet<String>,
}
