//! Converts calls to requests, and responses to results.

use bytes::Bytes;
use dynamokv_api::{Failure, QuorumMode, Values};
use dynamokv_proto::pb;
use dynamokv_ring::Token;

use crate::retry::Kind;
use crate::transport::{Reply, Request};
use crate::{
    Client, Context, Details, Error, Idempotency, NewValue, Result, Transport, Versions, Written,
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
            request: Request::Put(pb::PutRequest::guarded(pb::PutRequest {
                keyspace: self.keyspace().to_owned(),
                key,
                value: value.bytes,
                content_type: value.content_type,
                context: context.as_bytes().clone(),
                w: self.options.w,
                mode: mode(self.options.mode),
                return_values,
                idempotency_key,
                ttl_ms: self.ttl.map(|ttl| {
                    u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
                }),
                keep_ttl: self.keeps_ttl,
                item,
                ..pb::PutRequest::default()
            })),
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
                idempotency_key,
                item,
                ..pb::DeleteRequest::default()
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
    let Reply::Get(reply) = reply else {
        return Err(mismatched_response(attempts));
    };
    let read = Values::from(reply);
    Ok(Versions {
        values: read.values,
        context: Context::from_bytes(read.context),
        more: read.more,
        version: read.version,
        siblings: read.siblings,
        answers: read.answers,
        coordinator: read.coordinator,
        attempts,
    })
}

pub(crate) fn written(reply: Reply, attempts: u32) -> Result<Written> {
    let left = match reply {
        Reply::Put(reply) => Values::from(reply),
        Reply::Delete(reply) => Values::from(reply),
        _ => return Err(mismatched_response(attempts)),
    };
    Ok(Written {
        context: Context::from_bytes(left.context),
        answers: left.answers,
        coordinator: left.coordinator,
        version: left.version,
        attempts,
    })
}

/// A response of another type than the request, which a correct transport never returns.
pub(crate) fn mismatched_response(attempts: u32) -> Error {
    Error::Internal(Details::of(Failure::mismatch(), attempts))
}

fn mode(mode: QuorumMode) -> i32 {
    match mode {
        QuorumMode::Sloppy => pb::QuorumMode::Sloppy.into(),
        QuorumMode::Strict => pb::QuorumMode::Strict.into(),
    }
}
