//! The two traits that a node implements for its coordinator: `ReplicaTransport` for the calls to
//! other nodes, and `HintSink` for the durable log of hints.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_replication::batch::{Stream, each};
use dynamokv_ring::NodeId;
use dynamokv_storage::{Batch, ObjectKey};
use tokio::time::Instant;

use crate::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaWrite,
    WriteOptions,
};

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

    /// As [`read`](Self::read), for the repair of a damaged record. No client waits for it, so a
    /// transport may keep it apart from their requests.
    fn read_for_repair(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> impl Future<Output = Result<ReplicaAnswer, ReplicaError>> + Send {
        self.read(to, request, timeout)
    }

    /// Carries out a [`write`](Self::write) for each request, with its timeout. Returns the results
    /// as they come, each with the index of its request.
    fn write_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (ReplicaWrite, Duration)>,
    ) -> impl Stream<Item = (usize, Result<(), ReplicaError>)> + Send {
        each(requests.map(move |(request, timeout)| self.write(to, request, timeout)))
    }

    /// As [`write_all`](Self::write_all), for [`read`](Self::read).
    fn read_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (ReplicaRead, Duration)>,
    ) -> impl Stream<Item = (usize, Result<ReplicaAnswer, ReplicaError>)> + Send {
        each(requests.map(move |(request, timeout)| self.read(to, request, timeout)))
    }

    /// Asks `to`, a replica of the key, to coordinate a client's write. The inner result is that
    /// node's answer.
    fn forward(
        &self,
        to: NodeId,
        request: Forwarded,
        timeout: Duration,
    ) -> impl Future<Output = Result<Result<PutReply, Error>, ReplicaError>> + Send;

    /// As [`forward`](Self::forward), with the options of the write. A transport that cannot carry
    /// them fails, and the sender coordinates the write itself.
    fn forward_with(
        &self,
        to: NodeId,
        request: Forwarded,
        write_options: WriteOptions,
        timeout: Duration,
    ) -> impl Future<Output = Result<Result<PutReply, Error>, ReplicaError>> + Send {
        async move {
            if write_options != WriteOptions::default() {
                let reason = "the options of a write cannot be forwarded";
                return Err(ReplicaError::Failed(reason.to_owned()));
            }
            self.forward(to, request, timeout).await
        }
    }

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

    /// Returns when bytes last moved in a call to a node whose request or response has been under
    /// way for a noticeable time. Background work does not give up while they move. With the
    /// default `None`, each of its messages must arrive within a few seconds.
    fn last_progress(&self, _with: NodeId) -> Option<Instant> {
        None
    }
}

/// The hint log: durable hints "this node holds `key` for `target`".
pub trait HintSink: Send + Sync + 'static {
    /// Adds the hint to the batch that writes the state, so that both exist or neither.
    fn mark(&self, batch: &mut Batch, key: &ObjectKey, target: NodeId);

    /// Returns whether this node holds the key for any other node.
    ///
    /// # Errors
    /// The engine's failure.
    fn is_marked(&self, key: &ObjectKey) -> Result<bool, dynamokv_storage::Error>;
}
