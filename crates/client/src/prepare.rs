//! Converts calls to requests, and responses to results.

use bytes::Bytes;
use dynamokv_proto::pb;
use dynamokv_quorum::{Answer, QuorumMode};
use dynamokv_ring::{NodeId, Token};

use crate::retry::Kind;
use crate::transport::{Reply, Request};
use crate::{
    Client, Context, Details, Error, Idempotency, NewValue, Result, Transport, Value, Versions,
    Written,
};

/// A request with the token of its key, and how it may be repeated.
#[derive(Debug, Clone)]
pub(crate) struct Prepared {
    pub(crate) token: Token,
    pub(crate) kind: Kind,
    pub(crate) request: Request,
}

impl<T: Transport> Client<T> {
    pub(crate) fn prepare_get(&self, key: Bytes, after: &Context) -> Prepared {
        let token = self.token(&key);
        let (key, item) = self.name(key);
        Prepared {
            token,
            kind: Kind::Read,
            request: Request::Get(pb::GetRequest {
                keyspace: self.keyspace().to_owned(),
                key,
                r: self.options.r,
                mode: mode(self.options.mode),
                timeout_ms: None,
                after: after.as_bytes().clone(),
                item,
            }),
        }
    }

    pub(crate) fn prepare_put(
        &self,
        key: Bytes,
        value: NewValue,
        context: &Context,
        return_values: bool,
    ) -> Prepared {
        let (idempotency_key, kind) = self.idempotency();
        let token = self.token(&key);
        let (key, item) = self.name(key);
        Prepared {
            token,
            kind,
            request: Request::Put(pb::PutRequest {
                keyspace: self.keyspace().to_owned(),
                key,
                value: value.bytes,
                content_type: value.content_type,
                context: context.as_bytes().clone(),
                w: self.options.w,
                mode: mode(self.options.mode),
                timeout_ms: None,
                return_values,
                idempotency_key,
                if_version: None,
                repeated: false,
                ttl_ms: self
                    .ttl
                    .map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
                item,
            }),
        }
    }

    pub(crate) fn prepare_delete(&self, key: Bytes, context: &Context) -> Prepared {
        let (idempotency_key, kind) = self.idempotency();
        let token = self.token(&key);
        let (key, item) = self.name(key);
        Prepared {
            token,
            kind,
            request: Request::Delete(pb::DeleteRequest {
                keyspace: self.keyspace().to_owned(),
                key,
                context: context.as_bytes().clone(),
                w: self.options.w,
                mode: mode(self.options.mode),
                timeout_ms: None,
                idempotency_key,
                if_version: None,
                repeated: false,
                item,
            }),
        }
    }

    /// Returns the idempotency key of the next write, and how the write may be repeated.
    fn idempotency(&self) -> (Bytes, Kind) {
        let (key, repeatable) = match &self.options.idempotency {
            Idempotency::Automatic => (self.shared.new_idempotency_key(), true),
            Idempotency::Key(key) => (key.clone(), true),
            Idempotency::Off => (Bytes::new(), false),
        };
        (key, Kind::Write { repeatable })
    }

    /// The token of a key, or of the partition key in a handle for items.
    pub(crate) fn token(&self, key: &[u8]) -> Token {
        let key = self.partition_key.as_deref().unwrap_or(key);
        Token::of(self.keyspace().as_bytes(), key)
    }

    /// Returns the fields `key` and `item` of a request.
    fn name(&self, key: Bytes) -> (Bytes, Option<pb::ItemKey>) {
        match self.partition_key.clone() {
            None => (key, None),
            Some(partition_key) => {
                let (key, sort) = (partition_key, key);
                (Bytes::new(), Some(pb::ItemKey { key, sort }))
            }
        }
    }
}

pub(crate) fn versions(reply: Reply, attempts: u32) -> Result<Versions> {
    match reply {
        Reply::Get(reply) => Ok(Versions {
            values: reply.values.into_iter().map(Value::from).collect(),
            context: Context::from_bytes(reply.context),
            more: reply.more,
            version: reply.version,
            siblings: reply.siblings,
            answers: answers(reply.answers),
            coordinator: node(&reply.coordinator),
            attempts,
        }),
        _ => Err(mismatched_response(attempts)),
    }
}

pub(crate) fn written(reply: Reply, attempts: u32) -> Result<Written> {
    let (context, list, coordinator, version) = match reply {
        Reply::Put(reply) => (
            reply.context,
            reply.answers,
            reply.coordinator,
            reply.version,
        ),
        Reply::Delete(reply) => (
            reply.context,
            reply.answers,
            reply.coordinator,
            reply.version,
        ),
        _ => return Err(mismatched_response(attempts)),
    };
    Ok(Written {
        context: Context::from_bytes(context),
        answers: answers(list),
        coordinator: node(&coordinator),
        version,
        attempts,
    })
}

/// Ignores answers of a kind that only later releases know.
pub(crate) fn answers(list: Vec<pb::Answer>) -> Vec<Answer> {
    let list = list.into_iter();
    list.filter_map(|answer| Answer::try_from(answer).ok())
        .collect()
}

/// A response of another type than the request, which a correct transport never returns.
pub(crate) fn mismatched_response(attempts: u32) -> Error {
    Error::Internal(Details {
        message: "the response does not match the request".to_owned(),
        answers: Vec::new(),
        attempts,
    })
}

/// The coordinator is only informative, so an unreadable id becomes 0.
fn node(text: &str) -> NodeId {
    text.parse().unwrap_or(NodeId(0))
}

fn mode(mode: QuorumMode) -> i32 {
    match mode {
        QuorumMode::Sloppy => pb::QuorumMode::Sloppy.into(),
        QuorumMode::Strict => pb::QuorumMode::Strict.into(),
    }
}
