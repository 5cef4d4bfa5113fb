//! Type erasure: wraps any coordinator, with its membership and transport, in one type. So the
//! tasks of repair have no type parameters, and are compiled once. That costs an allocation for
//! each call to another node.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{
    Coordinator, DrainGuard, Membership, ReplicaAnswer, ReplicaError, ReplicaRead,
    ReplicaTransport, ReplicaWrite, View,
};
use dynamokv_ring::{NodeId, PartitionId};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::Hints;

type Sent<'a, T> = BoxFuture<'a, Result<T, ReplicaError>>;

/// The methods of [`Coordinator`], [`Membership`] and [`ReplicaTransport`] that repair uses.
pub(super) trait Cluster: Send + Sync {
    /// Returns the cluster as this node sees it now: the rings and the live nodes.
    fn view(&self) -> Arc<View>;
    /// Returns the view, and a guard for which the next stage of a membership change waits.
    fn begin(&self) -> (DrainGuard, Arc<View>);
    /// Returns when bytes last moved in a long call to a node.
    fn last_progress(&self, with: NodeId) -> Option<Instant>;
    /// Returns whether a node may have lost writes, and is copying them back.
    fn is_recovering(&self, node: NodeId) -> bool;
    /// Returns whether requests prefer other nodes to this one, although it may be live.
    fn is_avoided(&self, node: NodeId) -> bool;
    /// Checks that this node's copy of a partition lacks no acknowledged write.
    fn check_complete(&self, view: &View, partition: PartitionId) -> Result<(), ReplicaError>;
    /// Tells the failure detector the outcome of a call. `end` is its deadline.
    fn report(&self, node: NodeId, result: Result<(), ReplicaError>, asked: Instant, end: Instant);
    fn write_quorum(&self, view: &View) -> usize;
    fn write(&self, to: NodeId, write: ReplicaWrite, timeout: Duration) -> Sent<'_, ()>;
    fn read(&self, to: NodeId, read: ReplicaRead, timeout: Duration) -> Sent<'_, ReplicaAnswer>;
    fn read_for_repair(
        &self,
        to: NodeId,
        read: ReplicaRead,
        timeout: Duration,
    ) -> Sent<'_, ReplicaAnswer>;
}

impl<M: Membership, T: ReplicaTransport> Cluster for Coordinator<M, T, Hints> {
    fn view(&self) -> Arc<View> {
        self.membership().view()
    }

    fn begin(&self) -> (DrainGuard, Arc<View>) {
        Self::begin(self)
    }

    fn last_progress(&self, with: NodeId) -> Option<Instant> {
        Self::last_progress(self, with)
    }

    fn is_recovering(&self, node: NodeId) -> bool {
        self.membership().is_recovering(node)
    }

    fn is_avoided(&self, node: NodeId) -> bool {
        self.membership().is_avoided(node)
    }

    fn check_complete(&self, view: &View, partition: PartitionId) -> Result<(), ReplicaError> {
        self.replica().check_complete(view, partition)
    }

    fn report(&self, node: NodeId, result: Result<(), ReplicaError>, asked: Instant, end: Instant) {
        self.report_timed(node, &result, asked, end);
    }

    fn write_quorum(&self, view: &View) -> usize {
        Self::write_quorum(self, view)
    }

    fn write(&self, to: NodeId, write: ReplicaWrite, timeout: Duration) -> Sent<'_, ()> {
        Box::pin(self.transport().write(to, write, timeout))
    }

    fn read(&self, to: NodeId, read: ReplicaRead, timeout: Duration) -> Sent<'_, ReplicaAnswer> {
        Box::pin(self.transport().read(to, read, timeout))
    }

    fn read_for_repair(
        &self,
        to: NodeId,
        read: ReplicaRead,
        timeout: Duration,
    ) -> Sent<'_, ReplicaAnswer> {
        Box::pin(self.transport().read_for_repair(to, read, timeout))
    }
}
