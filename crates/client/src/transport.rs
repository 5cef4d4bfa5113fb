//! The interface between the client and the network.

use std::future::Future;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Failure, Reason};
use dynamokv_proto::pb;
use dynamokv_quorum::ErrorKind;
use futures_util::TryFutureExt;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::Receiver;

use crate::{crdt, defaults};

/// A request to a node. Cheap to clone: keys and values are shared.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Request {
    /// Returns the topology.
    Topology(pb::TopologyRequest),
    /// Reads a key.
    Get(pb::GetRequest),
    /// Writes a key.
    Put(pb::PutRequest),
    /// Deletes a key.
    Delete(pb::DeleteRequest),
    /// Several operations.
    Batch(pb::BatchRequest),
    /// Returns a page of keys.
    ListKeys(pb::ListKeysRequest),
    /// Returns a page of items.
    Range(pb::RangeRequest),
    /// Deletes items.
    DeleteRange(pb::DeleteRangeRequest),
    /// Returns a page of partition keys; answered by [`Reply::ListKeys`].
    ListPartitionKeys(pb::ListKeysRequest),
    /// Reads or changes a counter, set or map. A transport must send it at most once.
    Crdt(pb::CrdtRequest),
    /// Deletes all data of a key; answered by [`Reply::DeleteRange`].
    DeleteKey(pb::DeleteKeyRequest),
    /// Returns a page of all keys; answered by [`Reply::ListKeys`], beside which the types travel.
    ListKeysWithTypes(pb::ListKeysRequest),
}

/// The response to a request, of the matching variant.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Reply {
    /// The topology.
    Topology(pb::TopologyResponse),
    /// The values.
    Get(pb::GetResponse),
    /// The write was applied.
    Put(pb::PutResponse),
    /// The delete was applied.
    Delete(pb::DeleteResponse),
    /// The results of the operations.
    Batch(pb::BatchResponse),
    /// The keys.
    ListKeys(pb::ListKeysResponse),
    /// The items.
    Range(pb::RangeResponse),
    /// How far the delete of items has come.
    DeleteRange(pb::DeleteRangeResponse),
    /// What a counter, set or map returns.
    Crdt(pb::CrdtResponse),
}

/// A response.
#[derive(Debug, Clone, PartialEq)]
pub struct Answered {
    /// The response itself.
    pub reply: Reply,
    /// The version of the node's topology, if it returned one.
    pub topology: Option<u64>,
}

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
    /// Whether the node lacks the service `Store`. The transport uses `Kv` for the next attempt.
    pub(crate) needs_fallback: bool,
}

/// An [`AttemptError`] without reason, limit and version.
#[derive(Debug, Clone, PartialEq)]
pub struct Failed {
    /// What is known of the effect.
    pub cause: Cause,
    /// The error message.
    pub message: String,
    /// The answers of the replicas, if the node reported them.
    pub answers: Vec<pb::Answer>,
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
/// The client sends operations by [`exchange`](Self::exchange) and
/// [`open_stream`](Self::open_stream): implement both. Their defaults use the messages of `Kv`,
/// which carry neither the deadline of a write nor the mark of a degraded read. These survive only
/// in a single call that is passed on to a [`Grpc`](crate::Grpc) in the same task. Otherwise a
/// warning is logged. A watch fails, and names the missing method.
///
/// Dropping a returned future cancels the request; the node may still apply it.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request to the node at `address`, `host:port`. `timeout` is sent along, and limits
    /// the wait for the response.
    fn ask(
        &self,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> impl Future<Output = Result<Answered, Failed>> + Send;

    /// As [`ask`](Self::ask), with all fields of a failure. The client calls this one.
    fn attempt(
        &self,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> impl Future<Output = Result<Answered, AttemptError>> + Send {
        self.ask(address, request, timeout).err_into()
    }

    /// Opens a stream of operations to the node at `address`. It ends with its first error, or
    /// after the last response once `requests` has ended.
    fn pipeline(
        &self,
        address: &str,
        requests: Receiver<pb::PipelineRequest>,
    ) -> BoxStream<'static, Result<pb::PipelineResponse, Failed>>;

    /// Sends one call or several, as `Store.Batch` does: the replies are in their order. The default
    /// uses [`attempt`](Self::attempt).
    fn exchange(
        &self,
        address: &str,
        calls: pb::Calls,
        timeout: Duration,
    ) -> impl Future<Output = Result<pb::Replies, AttemptError>> + Send {
        defaults::exchange(self, address, calls, timeout)
    }

    /// Opens a stream of calls, as `Store.Pipeline` does. It ends like that of
    /// [`pipeline`](Self::pipeline), which the default uses.
    fn open_stream(
        &self,
        address: &str,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        defaults::open_stream(self, address, calls)
    }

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

impl Request {
    /// The key of the request, which is the sort key of an item; empty if it has none or several.
    pub(crate) fn key(&self) -> Bytes {
        let (key, item) = match self {
            Self::Get(get) => (&get.key, &get.item),
            Self::Put(put) => (&put.key, &put.item),
            Self::Delete(delete) => (&delete.key, &delete.item),
            _ => return Bytes::new(),
        };
        item.as_ref().map_or(key, |item| &item.sort).clone()
    }

    /// Returns whether it removes what it reads, and so needs a deadline in every keyspace.
    pub(crate) fn is_removal(&self) -> bool {
        match self {
            Self::Crdt(request) => crdt::needs_deadline(request),
            other => matches!(other, Self::DeleteRange(_) | Self::DeleteKey(_)),
        }
    }

    /// Returns whether it is an addition or an increment.
    pub(crate) fn counts(&self) -> bool {
        match self {
            Self::Crdt(request) => matches!(request.action, Some(pb::crdt_request::Action::Add(_))),
            Self::Put(put) => put.increment.is_some(),
            _ => false,
        }
    }

    /// The approximate size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Get(get) => self.key().len() + get.after.len() + get.program.len(),
            Self::Put(put) => self.key().len() + put.value.len() + put.context.len(),
            Self::Delete(delete) => self.key().len() + delete.context.len(),
            Self::Crdt(request) => crdt::bytes_of(request),
            _ => 0,
        }
    }
}

impl From<Request> for pb::Operation {
    fn from(request: Request) -> Self {
        request.into_call().into()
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
            needs_fallback: false,
        }
    }

    /// An error that has only a message.
    pub fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self {
            cause,
            failure: Failure::new(cause.kind(), Reason::Other, message),
            topology: None,
            needs_fallback: false,
        }
    }

    /// The error of an attempt that has timed out.
    pub(crate) fn silent(timeout: Duration) -> Self {
        Self::new(Cause::Lost, format!("no answer within {timeout:?}"))
    }

    /// The error of a server whose release lacks a feature.
    pub(crate) fn unsupported(feature: &str) -> Self {
        let message = format!("its release has no {feature}; upgrade all nodes and gateways");
        let failure = Failure::new(ErrorKind::Precondition, Reason::FeatureOff, message);
        Self::said(failure, None)
    }

    /// Returns whether a node of another cluster has refused the request.
    pub(crate) fn is_foreign(&self) -> bool {
        self.failure.reason == Reason::WrongCluster
    }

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

impl From<Failed> for AttemptError {
    fn from(failed: Failed) -> Self {
        let failure = pb::Failure {
            kind: pb::ErrorKind::from(failed.cause.kind()).into(),
            message: failed.message,
            answers: failed.answers,
            ..pb::Failure::default()
        };
        Self {
            cause: failed.cause,
            ..Self::said(failure, failed.topology)
        }
    }
}

impl From<AttemptError> for Failed {
    fn from(error: AttemptError) -> Self {
        Self {
            cause: error.cause,
            answers: error.failure.answers.iter().map(Into::into).collect(),
            message: error.failure.message,
            topology: error.topology,
        }
    }
}
