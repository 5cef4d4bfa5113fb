//! Interfaces of the coordinator to the cluster, to other nodes and to the hint log.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Batch, ObjectKey};

use crate::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaWrite, View,
};

/// The current view of the cluster.
pub trait Membership: Send + Sync + 'static {
    /// Returns the current snapshot in constant time.
    fn view(&self) -> Arc<View>;

    /// Returns R for requests that do not name one, in a ring that keeps this number of copies. By
    /// default that of the [`Config`](crate::Config).
    fn read_quorum(&self, _copies: usize) -> Option<NonZeroUsize> {
        None
    }

    /// Returns W for requests that do not name one, as [`read_quorum`](Self::read_quorum).
    fn write_quorum(&self, _copies: usize) -> Option<NonZeroUsize> {
        None
    }

    /// Returns whether `node` is being refilled, and so refuses some reads. Scans ask it last.
    fn is_recovering(&self, _node: NodeId) -> bool {
        false
    }

    /// Reports to the failure detector whether a request reached `node`.
    fn report(&self, node: NodeId, reached: bool);

    /// Gossips after `with` has refused a request because this node's view was stale. Completes
    /// when the view has changed, which may be never: the caller sets a deadline.
    fn catch_up(&self, with: NodeId, seen: Fence) -> impl Future<Output = ()> + Send;
}

/// Calls to other nodes. `timeout` limits each call and is sent with it.
///
/// Dropping a returned future abandons the call. The other node may still carry it out.
pub trait ReplicaTransport: Send + Sync + 'static {
    /// Sends a copy to `to`. `Ok` means that the copy is as durable as that node's settings
    /// promise.
    fn write(
        &self,
        to: NodeId,
        request: ReplicaWrite,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ReplicaError>> + Send;

    /// Reads the copy of `to`.
    fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> impl Future<Output = Result<ReplicaAnswer, ReplicaError>> + Send;

    /// Asks `to`, a replica of the key, to coordinate a client's write. The inner result is that
    /// node's answer.
    fn forward(
        &self,
        to: NodeId,
        request: Forwarded,
        timeout: Duration,
    ) -> impl Future<Output = Result<Result<PutReply, Error>, ReplicaError>> + Send;

    /// Sends an encoded request of `dynamokv-register` to `to`, and returns its encoded response.
    fn ask_acceptor(
        &self,
        _to: NodeId,
        _fence: Fence,
        _request: Bytes,
        _timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, ReplicaError>> + Send {
        let reason = "linearizable keyspaces are not supported";
        std::future::ready(Err(ReplicaError::Failed(reason.to_owned())))
    }
}

/// The hint log: durable markers "this node holds `key` for `target`".
pub trait HintSink: Send + Sync + 'static {
    /// Adds the marker to the batch that writes the state, so that both exist or neither.
    fn mark(&self, batch: &mut Batch, key: &ObjectKey, target: NodeId);

    /// Returns whether this node holds the key for any other node.
    ///
    /// # Errors
    /// The engine's failure.
    fn is_marked(&self, key: &ObjectKey) -> Result<bool, dynamokv_storage::Error>;
}
