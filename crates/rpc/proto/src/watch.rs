//! Converts the protobuf messages of watches to the protocol-independent types of `dynamokv-api`,
//! and back.

use std::time::Duration;

use dynamokv_api::crdt::Elements;
use dynamokv_api::{Failure, Items, Method, Operation, Request, Response, Values, Watch, Watched};

use crate::KvRequest;
use crate::pb::{self, reply::Outcome, watch_request::Read, watch_response::Changed};
use crate::request::millis;

impl TryFrom<pb::WatchRequest> for Request {
    type Error = Failure;

    fn try_from(message: pb::WatchRequest) -> Result<Self, Failure> {
        let mut request: Self = match message.read {
            Some(Read::Get(get)) => get.try_into()?,
            Some(Read::Range(range)) => range.into(),
            Some(Read::Crdt(crdt)) => crdt.try_into()?,
            None => {
                return Err(Failure::malformed(
                    "read: missing, or unknown to this node; set one, or upgrade the node",
                ));
            }
        };

        let mut watch = Watch::new(request.operation, message.token);
        watch.wait = message.wait_ms.map_or(watch.wait, Duration::from_millis);
        watch.in_turn = message.in_turn;
        request.operation = watch.into();
        Ok(request)
    }
}

impl TryFrom<Request> for pb::WatchRequest {
    type Error = Failure;

    fn try_from(mut request: Request) -> Result<Self, Failure> {
        let Operation::Watch(watch) = request.operation else {
            return Err(Failure::malformed("operation: not a watch"));
        };
        watch.check()?;

        request.operation = watch.read;
        let read = match request.operation {
            Operation::Crdt(_) => Read::Crdt(request.try_into()?),
            _ => match request.try_into()? {
                KvRequest::Get(get) => Read::Get(get),
                KvRequest::Range(range) => Read::Range(range),
                _ => return Err(Failure::mismatch()),
            },
        };

        Ok(Self {
            token: watch.token,
            wait_ms: Some(millis(watch.wait)),
            in_turn: watch.in_turn,
            read: Some(read),
        })
    }
}

/// Returns the reply to the watch `id`, with the fields, such as `degraded`, that the reply to its
/// read would have.
pub(crate) fn reply(id: u64, watched: Watched) -> pb::Reply {
    let of_read = |response| pb::Reply::new(id, Method::Get, Ok(response));
    let read = watched.changed.map(of_read).unwrap_or_default();
    let changed = match read.outcome {
        None => None,
        Some(Outcome::Get(get)) => Some(Changed::Get(get)),
        Some(Outcome::Range(range)) => Some(Changed::Range(range)),
        Some(Outcome::Crdt(crdt)) => Some(Changed::Crdt(crdt)),
        Some(_) => return pb::Reply::failed(id, Failure::mismatch()),
    };

    let response = Box::new(pb::WatchResponse {
        token: watched.token,
        changed,
        behind: watched.behind,
    });
    pb::Reply {
        id,
        outcome: Some(Outcome::Watch(response)),
        ..read
    }
}

impl TryFrom<pb::Reply> for Watched {
    type Error = Failure;

    fn try_from(reply: pb::Reply) -> Result<Self, Failure> {
        let message = match reply.outcome {
            Some(Outcome::Watch(message)) => *message,
            Some(Outcome::Failure(failure)) => return Err(failure.into()),
            _ => return Err(Failure::mismatch()),
        };

        let changed = message.changed.map(|changed| match changed {
            Changed::Get(get) => {
                let mut values = Values::from(get);
                values.degraded = reply.degraded;
                values.last_writer = reply.last_writer;
                values.clock_ms = reply.clock_ms;
                Response::Values(values)
            }
            Changed::Range(range) => {
                let mut items = Items::from(range);
                items.degraded = reply.degraded;
                Response::Items(items)
            }
            Changed::Crdt(crdt) => {
                let mut elements = Elements::from(crdt);
                elements.degraded = reply.degraded;
                elements.clock_ms = reply.clock_ms;
                Response::Elements(elements)
            }
        });

        let mut watched = Self::new(message.token, changed);
        watched.behind = message.behind;
        Ok(watched)
    }
}
