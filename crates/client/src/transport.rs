//! `Transport`, the interface between the client and the network, and the error of one *attempt*:
//! one sending of a request to one node. Routing and retries lie above this interface, and decide
//! by the `Cause` of that error.

use std::future::Future;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::Duration;

use dynamokv_api::{Failure, Reason};
use dynamokv_proto::pb;
use dynamokv_quorum::ErrorKind;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::Receiver;

/// A failed attempt to send a request.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct AttemptError {
    /// What is known of the effect.
    pub cause: Cause,
    /// What the node or the connection reported.
    pub failure: Failure,
    /// The version of the node's topology, if it returned one.
    pub topology: Option<u64>,
}

/// What is known of the effect of a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It was not sent, so it had no effect.
    NotSent,
    /// It was sent, but not answered: it may have been applied.
    Lost,
    /// The node reported this error.
    Said(ErrorKind),
}

/// Sends requests to nodes: [`Grpc`](crate::Grpc), or another transport for a simulator or a test.
///
/// Dropping a returned future cancels the request; the node may still apply it.
pub trait Transport: Send + Sync + 'static {
    /// Sends one call or several to the node at `address`, `host:port`, as `Store.Batch` does: the
    /// replies are in their order. `timeout` is sent along, and limits the wait for the response.
    fn exchange(
        &self,
        address: &str,
        calls: pb::Calls,
        timeout: Duration,
    ) -> impl Future<Output = Result<pb::Replies, AttemptError>> + Send;

    /// Opens a stream of calls, as `Store.Pipeline` does. It ends with its first error, or after the
    /// last reply once `calls` has ended.
    fn open_stream(
        &self,
        address: &str,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>>;

    /// Fetches the topology of a node, as `Kv.Topology` does.
    fn topology(
        &self,
        address: &str,
        request: pb::TopologyRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<pb::TopologyResponse, AttemptError>> + Send;

    /// Returns the seed of the client's random choices and idempotency keys, by default from the
    /// operating system. No two clients of a cluster may have the same one.
    fn random_seed(&self) -> u64 {
        RandomState::new().build_hasher().finish()
    }

    /// Tells the addresses of all current nodes; connections to others can be closed.
    fn keep_only(&self, addresses: &[&str]);

    /// Returns whether a request to `address` must first wait for a handshake. It is then sent by
    /// [`exchange`](Self::exchange), which allows for that time, and shares no stream.
    fn needs_handshake(&self, _address: &str) -> bool {
        false
    }
}

impl AttemptError {
    /// An error that the node reported. A request that a node of another cluster has refused counts
    /// as [not sent](Cause::NotSent).
    pub fn said(failure: impl Into<Failure>, topology: Option<u64>) -> Self {
        let failure = failure.into();
        let cause = match (failure.kind, failure.reason) {
            (ErrorKind::NotApplied, Reason::WrongCluster) => Cause::NotSent,
            (kind, _) => Cause::Said(kind),
        };
        Self {
            cause,
            failure,
            topology,
        }
    }

    /// An error that has only a message.
    pub fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self {
            cause,
            failure: Failure::new(cause.kind(), Reason::Other, message),
            topology: None,
        }
    }

    /// The error of an attempt that has timed out.
    pub(crate) fn silent(timeout: Duration) -> Self {
        Self::new(Cause::Lost, format!("no answer within {timeout:?}"))
    }

    /// Returns whether a node of another cluster has refused the request.
    pub(crate) fn is_foreign(&self) -> bool {
        self.failure.reason == Reason::WrongCluster
    }

    /// Prefixes the message with the name of the node.
    pub(crate) fn at(mut self, node: &str) -> Self {
        self.failure.message = format!("{node}: {}", self.failure.message);
        self
    }
}

impl Cause {
    fn kind(self) -> ErrorKind {
        match self {
            Self::NotSent => ErrorKind::NotApplied,
            Self::Lost => ErrorKind::Unknown,
            Self::Said(kind) => kind,
        }
    }
}
