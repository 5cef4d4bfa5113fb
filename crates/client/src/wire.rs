//! Converts requests to the calls of the gRPC service `Store`, and its replies to results.
//!
//! Each attempt sends a [`Request`] with its own deadline, as [`Stamped`]. A successful attempt
//! returns [`Received`], which becomes the [`Completed`] result of the whole request.

use std::error::Error as _;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{DataType, Method};
use dynamokv_proto::pb::{self, call::Operation, reply::Outcome};
use dynamokv_proto::{failure_in, topology_version};
use dynamokv_quorum::ErrorKind;
use tonic::{Code, ConnectError, Status};

use crate::crdt;
use crate::transport::{AttemptError, Cause};

/// A request to a node. Cheap to clone: keys and values are shared.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Request {
    /// Asks for the topology, which every server answers.
    Ping,
    Get(pb::GetRequest),
    Put(pb::PutRequest),
    Delete(pb::DeleteRequest),
    ListKeys(pb::ListKeysRequest),
    Range(pb::RangeRequest),
    DeleteRange(pb::DeleteRangeRequest),
    /// Answered by [`Reply::ListKeys`].
    ListPartitionKeys(pb::ListKeysRequest),
    Crdt(pb::CrdtRequest),
    /// Answered by [`Reply::DeleteRange`].
    DeleteKey(pb::DeleteKeyRequest),
    /// Answered by [`Reply::ListKeys`], beside which the types travel.
    ListKeysWithTypes(pb::ListKeysRequest),
}

/// The response to a request, of the matching variant.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Reply {
    Pong,
    Get(pb::GetResponse),
    Put(pb::PutResponse),
    Delete(pb::DeleteResponse),
    ListKeys(pb::ListKeysResponse),
    Range(pb::RangeResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Crdt(pb::CrdtResponse),
}

/// A response, and how often the request was sent.
pub(crate) struct Completed {
    pub(crate) reply: Reply,
    pub(crate) marks: Marks,
    pub(crate) attempts: u32,
}

/// A request with the deadline of one attempt. Only writes have a deadline.
pub(crate) struct Stamped {
    pub(crate) request: Request,
    pub(crate) deadline_ms: Option<u64>,
}

/// The response to an attempt that has succeeded.
pub(crate) struct Received {
    pub(crate) reply: Reply,
    pub(crate) marks: Marks,
}

/// The metadata of a response: the fields of a [`pb::Reply`] other than its outcome.
#[derive(Debug, Clone, Default)]
pub(crate) struct Marks {
    /// Whether the read has reached too few copies of its key.
    pub(crate) degraded: bool,
    /// Whether the keyspace is last-writer-wins.
    pub(crate) last_writer: bool,
    /// The clock of the cluster, in milliseconds since the Unix epoch.
    pub(crate) clock_ms: Option<u64>,
    /// The types of data under each listed key, or under a deleted key that still has some.
    pub(crate) types: Vec<pb::DataTypes>,
}

impl Marks {
    /// Returns the types of the data that a delete has left under its key.
    pub(crate) fn into_remains(mut self) -> Vec<DataType> {
        self.types.pop().map(Into::into).unwrap_or_default()
    }
}

impl Stamped {
    pub(crate) fn into_call(self) -> pb::Call {
        let mut call = self.request.into_call();
        call.deadline_ms = self.deadline_ms;
        call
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

    /// Returns whether the request removes or replaces what the node finds when it begins. Only a
    /// deadline keeps a late attempt of it from undoing newer writes.
    pub(crate) fn is_removal(&self) -> bool {
        match self {
            Self::Crdt(request) => crdt::needs_deadline(request),
            other => matches!(other, Self::DeleteRange(_) | Self::DeleteKey(_)),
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

    /// Converts the request to a call. That of a ping has no operation.
    pub(crate) fn into_call(self) -> pb::Call {
        pb::Call::from(match self {
            Self::Get(get) => Operation::Get(get),
            Self::Put(put) => Operation::Put(put),
            Self::Delete(delete) => Operation::Delete(delete),
            Self::Range(range) => Operation::Range(range),
            Self::DeleteRange(range) => Operation::DeleteRange(range),
            Self::ListKeys(list) => Operation::ListKeys(list),
            Self::ListPartitionKeys(list) => Operation::ListPartitionKeys(list),
            Self::Crdt(crdt) => Operation::Crdt(crdt),
            Self::DeleteKey(delete) => Operation::DeleteKey(delete),
            Self::ListKeysWithTypes(list) => Operation::ListKeysWithTypes(list),
            Self::Ping => return pb::Call::default(),
        })
    }
}

/// Limits the timeout of a call that is sent over a stream.
pub(crate) fn limit_timeout(call: &mut pb::Call, timeout: Duration) {
    let own = match &mut call.operation {
        Some(Operation::Get(get)) => &mut get.timeout_ms,
        Some(Operation::Put(put)) => &mut put.timeout_ms,
        Some(Operation::Delete(delete)) => &mut delete.timeout_ms,
        _ => return,
    };

    // A node shortens a longer timeout in the headers, but refuses that of an operation.
    let timeout = timeout.min(Method::TIMEOUT_MAX);
    let millis = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    *own = Some(own.unwrap_or(u32::MAX).min(millis.max(1)));
}

/// Returns the approximate size of a get, put or delete in bytes; `None` for other operations.
pub(crate) fn bytes_of(call: &pb::Call) -> Option<usize> {
    let (key, item, rest) = match call.operation.as_ref()? {
        Operation::Get(get) => (&get.key, &get.item, get.after.len() + get.program.len()),
        Operation::Put(put) => (&put.key, &put.item, put.value.len() + put.context.len()),
        Operation::Delete(delete) => (&delete.key, &delete.item, delete.context.len()),
        _ => return None,
    };
    let item = item
        .as_ref()
        .map_or(0, |item| item.key.len() + item.sort.len());
    Some(key.len() + item + rest)
}

pub(crate) fn is_get(call: &pb::Call) -> bool {
    matches!(call.operation, Some(Operation::Get(_)))
}

impl Received {
    /// Converts the reply to one call. A failure that the node reports becomes the error.
    pub(crate) fn of(message: pb::Reply) -> Result<Self, AttemptError> {
        let reply = match message.outcome {
            Some(Outcome::Get(get)) => Reply::Get(get),
            Some(Outcome::Put(put)) => Reply::Put(put),
            Some(Outcome::Delete(delete)) => Reply::Delete(delete),
            Some(Outcome::Range(range)) => Reply::Range(range),
            Some(Outcome::DeleteRange(deleted)) => Reply::DeleteRange(deleted),
            Some(Outcome::ListKeys(keys)) => Reply::ListKeys(keys),
            Some(Outcome::Crdt(crdt)) => Reply::Crdt(crdt),
            Some(Outcome::Failure(failure)) => {
                let mut error = AttemptError::said(failure, None);
                error.failure.clock_ms = message.clock_ms;
                return Err(error);
            }
            _ => {
                return Err(AttemptError::new(
                    Cause::Lost,
                    "the response is of an unknown kind",
                ));
            }
        };

        let marks = Marks {
            degraded: message.degraded,
            last_writer: message.last_writer,
            clock_ms: message.clock_ms,
            types: message.types,
        };
        Ok(Self { reply, marks })
    }

    /// Converts the response to a message with one call.
    pub(crate) fn of_single(mut message: pb::Replies) -> Result<Self, AttemptError> {
        let topology = message.topology;
        let reply = message.replies.pop().unwrap_or_default();
        Self::of(reply).map_err(|error| AttemptError { topology, ..error })
    }
}

/// Converts a gRPC status, and tells a failure that a node reported from one of the network.
pub(crate) fn failed(status: &Status) -> AttemptError {
    let topology = topology_version(status.metadata());
    if let Some(failure) = failure_in(status) {
        return AttemptError::said(failure, topology);
    }
    let causes = || std::iter::successors(status.source(), |error| (*error).source());
    // Without a connection nothing was sent. After most other errors the request may have arrived.
    let cause = if causes().any(|error| error.is::<ConnectError>()) {
        Cause::NotSent
    } else if status.code() == Code::Unimplemented {
        // The server has answered, but does not have the service.
        Cause::Said(ErrorKind::Internal)
    } else {
        Cause::Lost
    };
    // The errors above the last cause only repeat it.
    let message = match causes().last().map(ToString::to_string) {
        Some(cause) if cause != status.message() => format!("{}: {cause}", status.message()),
        _ => status.message().to_owned(),
    };
    AttemptError {
        topology,
        ..AttemptError::new(cause, message)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn only_errors_from_nodes_count_as_reported() {
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let never = Status::from_error(Box::new(ConnectError(Box::new(refused))));
        assert_eq!(failed(&never).cause, Cause::NotSent);
        let reset = io::Error::from(io::ErrorKind::ConnectionReset);
        let broken = Status::from_error(Box::new(reset));
        assert_eq!(failed(&broken).cause, Cause::Lost);
        // As a proxy would report it.
        let unmarked = Status::unavailable("no backend");
        assert_eq!(failed(&unmarked).cause, Cause::Lost);
        let unknown = Status::unimplemented("no such method");
        assert_eq!(failed(&unknown).cause, Cause::Said(ErrorKind::Internal));
    }
}
