//! Converts the protobuf messages for counters, sets and maps to the protocol-independent types of
//! `dynamokv-api`, and back.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Element, Elements, Entry, Expiry, Kind};
use dynamokv_api::{Failure, Operation, Request};

use crate::pb::{self, crdt_expire::When, crdt_request::Action as Message};
use crate::request::{millis, mode_of, of_object, timeout_ms_of, with_limits};

impl TryFrom<pb::CrdtRequest> for Request {
    type Error = Failure;

    fn try_from(message: pb::CrdtRequest) -> Result<Self, Failure> {
        let kind = Kind::named(&message.kind);
        if kind.is_none() && !message.kind.is_empty() {
            return Err(Failure::malformed("kind: must be counter, set or map"));
        }
        let action = message.action.ok_or_else(|| {
            Failure::malformed(
                "action: missing, or unknown to this node; set one, or upgrade the node",
            )
        })?;

        let mut crdt = Crdt::new(kind, action_of(kind, action)?);
        crdt.attempt.idempotency_key = message.idempotency_key;
        crdt.attempt.repeated = message.repeated;
        crdt.accepts_string = message.accepts_string;

        let request = Self::new(message.keyspace, message.key, crdt);
        let request = with_limits(request, message.quorum, message.timeout_ms);
        of_object(request, None, message.mode)
    }
}

impl TryFrom<Request> for pb::CrdtRequest {
    type Error = Failure;

    fn try_from(request: Request) -> Result<Self, Failure> {
        let mode = mode_of(&request);
        let timeout_ms = timeout_ms_of(&request);
        let (Operation::Crdt(crdt), None) = (request.operation, request.sort) else {
            return Err(Failure::malformed(
                "operation: not for a counter, set or map",
            ));
        };

        Ok(Self {
            keyspace: request.keyspace,
            key: request.key,
            kind: crdt.kind.map(Kind::name).unwrap_or_default().to_owned(),
            quorum: request.quorum,
            mode,
            timeout_ms,
            idempotency_key: crdt.attempt.idempotency_key,
            repeated: crdt.attempt.repeated,
            accepts_string: crdt.accepts_string,
            action: message_of(crdt.action),
        })
    }
}

fn action_of(kind: Option<Kind>, message: Message) -> Result<Action, Failure> {
    // A counter is a single element with the empty name, which a client need not list.
    let names = |listed: pb::CrdtNames| match kind {
        Some(Kind::Counter) if listed.names.is_empty() => vec![Bytes::new()],
        _ => listed.names,
    };
    let entry = |entry: pb::CrdtEntry| Entry::field(entry.name, entry.value);

    Ok(match message {
        Message::Kinds(_) => Action::Kinds,
        Message::Get(listed) => Action::Get(names(listed)),
        Message::List(pb::CrdtList { from, limit }) => Action::List { from, limit },
        Message::Size(pb::CrdtRange { from }) => Action::Size { from },
        Message::Add(pb::CrdtAdd { name, amount }) => Action::Add { name, amount },
        Message::Put(put) => Action::Put {
            entries: put.entries.into_iter().map(entry).collect(),
            ttl: put.ttl_ms.map(Duration::from_millis),
        },
        Message::Remove(listed) => Action::Remove(names(listed)),
        Message::Delete(pb::CrdtRange { from }) => Action::Delete { from },
        Message::Expire(expire) => Action::Expire(expiry_of(expire)?),
        Message::Set(string) => Action::Set {
            bytes: string.value,
            expiry: string.expiry.map(expiry_of).transpose()?,
            must_exist: string.must_exist,
        },
    })
}

fn expiry_of(message: pb::CrdtExpire) -> Result<Expiry, Failure> {
    match message.when {
        Some(When::TtlMs(ttl_ms)) => Ok(Expiry::After(Duration::from_millis(ttl_ms))),
        Some(When::AtMs(at_ms)) => Ok(Expiry::At(at_ms)),
        Some(When::Persist(true)) => Ok(Expiry::Never),
        _ => Err(Failure::malformed("expire: set ttl_ms, at_ms or persist")),
    }
}

fn message_of_expiry(expiry: Expiry) -> pb::CrdtExpire {
    let when = match expiry {
        Expiry::After(ttl) => Some(When::TtlMs(millis(ttl))),
        Expiry::At(at_ms) => Some(When::AtMs(at_ms)),
        Expiry::Never => Some(When::Persist(true)),
        _ => None,
    };
    pb::CrdtExpire { when }
}

fn message_of(action: Action) -> Option<Message> {
    let entry = |entry: Entry| pb::CrdtEntry {
        name: entry.name,
        value: entry.bytes,
    };

    Some(match action {
        Action::Kinds => Message::Kinds(pb::CrdtKinds {}),
        Action::Get(names) => Message::Get(pb::CrdtNames { names }),
        Action::List { from, limit } => Message::List(pb::CrdtList { from, limit }),
        Action::Size { from } => Message::Size(pb::CrdtRange { from }),
        Action::Add { name, amount } => Message::Add(pb::CrdtAdd { name, amount }),
        Action::Put { entries, ttl } => Message::Put(pb::CrdtPut {
            entries: entries.into_iter().map(entry).collect(),
            ttl_ms: ttl.map(millis),
        }),
        Action::Remove(names) => Message::Remove(pb::CrdtNames { names }),
        Action::Delete { from } => Message::Delete(pb::CrdtRange { from }),
        Action::Expire(expiry) => Message::Expire(message_of_expiry(expiry)),
        Action::Set {
            bytes,
            expiry,
            must_exist,
        } => Message::Set(pb::CrdtString {
            value: bytes,
            expiry: expiry.map(message_of_expiry),
            must_exist,
        }),
        _ => return None,
    })
}

impl From<Elements> for pb::CrdtResponse {
    fn from(response: Elements) -> Self {
        let element = |element: Element| pb::CrdtElement {
            name: element.name,
            value: element.bytes,
            number: element.number,
            expires_ms: element.expires_ms,
        };

        Self {
            elements: response.elements.into_iter().map(element).collect(),
            count: response.count,
            next: response.next,
            expires_ms: response.expires_ms,
            kinds: response.kinds.iter().map(Kind::to_string).collect(),
        }
    }
}

/// The caller sets `degraded` and `clock_ms`, which are fields of the [`pb::Reply`].
impl From<pb::CrdtResponse> for Elements {
    fn from(message: pb::CrdtResponse) -> Self {
        let mut response = Self::default();
        response.count = message.count;
        response.next = message.next;
        response.expires_ms = message.expires_ms;
        response.kinds = message
            .kinds
            .iter()
            .filter_map(|name| Kind::named(name))
            .collect();

        for sent in message.elements {
            let mut element = Element::default();
            element.name = sent.name;
            element.bytes = sent.value;
            element.number = sent.number;
            element.expires_ms = sent.expires_ms;
            response.elements.push(element);
        }
        response
    }
}
