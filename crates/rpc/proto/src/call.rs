//! Converts between the messages of the gRPC service `Store` and the protocol-independent types of
//! `dynamokv-api`: a `Call` to a `Request`, and its outcome to a `Reply`.

use dynamokv_api::{self as api, Failure, Method, Request, Response};

use crate::pb::{self, call::Operation, reply::Outcome};
use crate::request::{of_delete, of_put};

impl From<Operation> for pb::Call {
    fn from(operation: Operation) -> Self {
        Self {
            id: 0,
            deadline_ms: None,
            operation: Some(operation),
        }
    }
}

impl From<Vec<pb::Call>> for pb::Calls {
    fn from(calls: Vec<pb::Call>) -> Self {
        Self { calls }
    }
}

impl TryFrom<pb::Call> for Request {
    type Error = Failure;

    fn try_from(call: pb::Call) -> Result<Self, Failure> {
        // The deadline is a field of the call, and moves into the operations that have one.
        let mutation = |mut write: api::Write| {
            write.deadline_ms = call.deadline_ms;
            // `into_typed` turns the flags of a put or delete into a `Mutation` with one action.
            api::Operation::Write(write).into_typed()
        };
        let with_deadline = |mut request: Self| {
            if let Some(deadline_ms) = request.operation.deadline_of_removal() {
                *deadline_ms = call.deadline_ms;
            }
            request
        };

        match call.operation {
            Some(Operation::Get(get)) => get.try_into(),
            Some(Operation::Put(put)) => of_put(put, mutation),
            Some(Operation::Delete(delete)) => of_delete(delete, mutation),
            Some(Operation::Range(range)) => Ok(range.into()),
            Some(Operation::DeleteRange(range)) => Ok(with_deadline(range.into())),
            Some(Operation::DeleteKey(delete)) => delete.try_into().map(with_deadline),
            Some(Operation::ListKeys(list)) => Ok(list.into()),
            Some(Operation::ListPartitionKeys(list)) => {
                Ok(listing(list, |list| list.partition_keys = true))
            }
            Some(Operation::ListKeysWithTypes(list)) => {
                Ok(listing(list, |list| list.with_types = true))
            }
            Some(Operation::Crdt(crdt)) => crdt.try_into().map(with_deadline),
            Some(Operation::Watch(watch)) => (*watch).try_into(),
            Some(Operation::CancelWatch(_)) => Err(Failure::malformed(
                "cancel_watch: only a pipeline takes it; cancel the gRPC call of the watch",
            )),
            None => Err(Failure::malformed(
                "operation: missing, or unknown to this node; set one, or upgrade the node",
            )),
        }
    }
}

fn listing(message: pb::ListKeysRequest, choose: fn(&mut api::ListKeys)) -> Request {
    let mut request = Request::from(message);
    if let api::Operation::ListKeys(list) = &mut request.operation {
        choose(list);
    }
    request
}

impl pb::Reply {
    /// Creates the reply to the call `id`, whose request had this method and this outcome.
    pub fn new(id: u64, method: Method, outcome: api::Outcome) -> Self {
        match outcome {
            Ok(Response::Values(values)) => Self {
                id,
                degraded: values.degraded,
                last_writer: values.last_writer,
                clock_ms: values.clock_ms,
                types: match values.remains.is_empty() {
                    true => Vec::new(),
                    false => vec![values.remains.clone().into()],
                },
                outcome: Some(match method {
                    Method::Put => Outcome::Put(values.into()),
                    Method::Delete => Outcome::Delete(values.into()),
                    _ => Outcome::Get(values.into()),
                }),
            },
            Ok(Response::Items(items)) => Self {
                degraded: items.degraded,
                ..Self::plain(id, Outcome::Range(items.into()))
            },
            Ok(Response::Keys(keys)) => crate::whole_key::listed(id, keys),
            Ok(Response::Deleted(deleted)) => Self {
                degraded: deleted.degraded,
                clock_ms: deleted.clock_ms,
                ..Self::plain(id, Outcome::DeleteRange(deleted.into()))
            },
            Ok(Response::Elements(elements)) => Self {
                degraded: elements.degraded,
                clock_ms: elements.clock_ms,
                ..Self::plain(id, Outcome::Crdt(elements.into()))
            },
            Ok(Response::Watched(watched)) => crate::watch::reply(id, *watched),
            Ok(_) => Self::failed(id, Failure::mismatch()),
            Err(failure) => Self::failed(id, failure),
        }
    }

    /// Creates the reply to the call `id`, which has failed.
    pub fn failed(id: u64, failure: Failure) -> Self {
        Self {
            clock_ms: failure.clock_ms,
            ..Self::plain(id, Outcome::Failure(failure.into()))
        }
    }

    /// Creates a reply to the call `id` that has only an outcome.
    pub fn plain(id: u64, outcome: Outcome) -> Self {
        Self {
            id,
            outcome: Some(outcome),
            ..Self::default()
        }
    }
}

impl pb::Replies {
    /// Creates a message of a node that has this version of the topology.
    pub fn new(replies: Vec<pb::Reply>, topology: Option<u64>) -> Self {
        Self { replies, topology }
    }
}
