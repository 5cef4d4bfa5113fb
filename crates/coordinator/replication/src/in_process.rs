//! A `Transport` that connects the nodes of one process by function calls, for tests and examples.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::RwLock;

use crate::{
    Coordinator, Found, Hints, Membership, NodeId, Page, Read, Replica, ReplicaError, Transfer,
    Transport, Write,
};

/// A [`Transport`] by function calls, for tests and examples. Clones reach the same nodes.
pub struct InProcess<K, V>(Arc<RwLock<Nodes<K, V>>>);

/// Weak, because each node holds the transport.
type Nodes<K, V> = BTreeMap<NodeId, Weak<dyn Served<K, V>>>;

/// A replica with any store and membership.
trait Served<K, V>: Send + Sync {
    fn write(&self, request: Write<K, V>) -> BoxFuture<'_, Result<(), ReplicaError>>;
    fn read(&self, request: Read<&K>) -> Result<Found<V>, ReplicaError>;
    fn transfer(&self, request: Transfer<K>) -> BoxFuture<'_, Result<Page<K, V>, ReplicaError>>;
}

impl<S: Hints, M: Membership> Served<S::Key, S::Value> for Replica<S, M> {
    fn write(&self, request: Write<S::Key, S::Value>) -> BoxFuture<'_, Result<(), ReplicaError>> {
        Box::pin(Replica::write(self, request))
    }

    fn read(&self, request: Read<&S::Key>) -> Result<Found<S::Value>, ReplicaError> {
        Replica::read(self, request)
    }

    fn transfer(
        &self,
        request: Transfer<S::Key>,
    ) -> BoxFuture<'_, Result<Page<S::Key, S::Value>, ReplicaError>> {
        Box::pin(Replica::transfer(self, request))
    }
}

impl<K, V> InProcess<K, V> {
    /// Creates a transport that reaches no node.
    pub fn new() -> Self {
        Self(Arc::default())
    }

    /// Makes a node reachable, until it is detached or dropped.
    pub fn attach<S, M, T>(&self, node: &Coordinator<S, M, T>)
    where
        S: Hints<Key = K, Value = V>,
        M: Membership,
        T: Transport<K, V>,
    {
        let replica = Arc::downgrade(node.replica());
        self.0.write().insert(node.id(), replica);
    }

    /// Makes a node unreachable. It can still call the others.
    pub fn detach<S, M, T>(&self, node: &Coordinator<S, M, T>)
    where
        S: Hints<Key = K, Value = V>,
        M: Membership,
        T: Transport<K, V>,
    {
        self.0.write().remove(&node.id());
    }

    fn reach(&self, node: NodeId) -> Result<Arc<dyn Served<K, V>>, ReplicaError> {
        let served = self.0.read().get(&node).and_then(Weak::upgrade);
        served.ok_or_else(|| ReplicaError::Unreachable("the node is not attached".to_owned()))
    }
}

impl<K, V> Default for InProcess<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> Clone for InProcess<K, V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K: Send + 'static, V: Send + 'static> Transport<K, V> for InProcess<K, V> {
    async fn write(
        &self,
        to: NodeId,
        request: Write<K, V>,
        _: Duration,
    ) -> Result<(), ReplicaError> {
        self.reach(to)?.write(request).await
    }

    async fn read(
        &self,
        to: NodeId,
        request: Read<K>,
        _: Duration,
    ) -> Result<Found<V>, ReplicaError> {
        self.reach(to)?.read(request.as_ref())
    }

    async fn transfer(
        &self,
        to: NodeId,
        request: Transfer<K>,
        _: Duration,
    ) -> Result<Page<K, V>, ReplicaError> {
        self.reach(to)?.transfer(request).await
    }
}
