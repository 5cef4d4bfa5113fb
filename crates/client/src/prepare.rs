//! Converts the gets, puts and deletes of a `Client` to requests, and the responses to results.
//!
//! A request takes its keyspace, options and TTL from the *handle*, the clone of the client on
//! which the call is made. The *marks* of a response are its metadata, such as whether the read was
//! degraded.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Answer, Failure, QuorumMode, Values};
use dynamokv_proto::pb;
use dynamokv_ring::Token;

use crate::retry::Kind;
use crate::wire::Completed;
use crate::wire::{Reply, Request};
use crate::{
    Client, Context, Details, Error, Idempotency, NewValue, Result, Transport, Versions, Written,
};

/// A request with the token (the hash) of its key, and how it may be retried.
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
                program: Bytes::new(),
                item,
            }),
        }
    }

    pub(crate) fn prepare_put(&self, key: Bytes, value: NewValue, context: &Context) -> Prepared {
        let token = self.token(&key);
        let if_version = context.condition(self.keyspace(), &key);
        let (key, item) = self.name(key);
        let put = pb::PutRequest {
            keyspace: self.keyspace().to_owned(),
            key,
            value: value.bytes,
            content_type: value.content_type,
            context: context.as_bytes().clone(),
            w: self.options.w,
            mode: mode(self.options.mode),
            if_version,
            ttl_ms: self.ttl.map(millis),
            keep_ttl: self.keeps_ttl,
            item,
            ..pb::PutRequest::default()
        };
        self.prepare_write(token, Request::Put(put))
    }

    /// Prepares a put that sends no value; `complete` says what it does instead.
    pub(crate) fn prepare_valueless(
        &self,
        key: Bytes,
        complete: impl FnOnce(pb::PutRequest) -> pb::PutRequest,
    ) -> Prepared {
        let mut client = self.clone();
        client.keeps_ttl = false;
        let mut prepared = client.prepare_put(key, NewValue::default(), &Context::new());
        if let Request::Put(put) = &mut prepared.request {
            *put = complete(std::mem::take(put));
        }
        prepared
    }

    pub(crate) fn prepare_delete(&self, key: Bytes, context: &Context) -> Prepared {
        self.prepare_delete_of(key, context, false)
    }

    /// With `replace`, the node also deletes the values that the context does not cover.
    pub(crate) fn prepare_delete_of(
        &self,
        key: Bytes,
        context: &Context,
        replace: bool,
    ) -> Prepared {
        let token = self.token(&key);
        let if_version = context.condition(self.keyspace(), &key);
        let (key, item) = self.name(key);
        let delete = pb::DeleteRequest {
            if_version,
            replace,
            keyspace: self.keyspace().to_owned(),
            key,
            context: context.as_bytes().clone(),
            w: self.options.w,
            mode: mode(self.options.mode),
            item,
            ..pb::DeleteRequest::default()
        };
        self.prepare_write(token, Request::Delete(delete))
    }

    /// Adds what the handle says about retries. An automatic idempotency key is added when the
    /// request begins.
    pub(crate) fn prepare_write(&self, token: Token, mut request: Request) -> Prepared {
        let idempotency = &self.options.idempotency;
        if let (Idempotency::Key(key), Some(identity)) = (idempotency, request.identity()) {
            identity.idempotency_key.clone_from(key);
        }
        if let Some(age) = self.retries {
            request.mark_as_retry(age);
        }
        let retryable = *idempotency != Idempotency::Off;
        Prepared {
            token,
            kind: Kind::Write { retryable },
            request,
        }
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
                let sort = key;
                let key = partition_key;
                (Bytes::new(), Some(pb::ItemKey { key, sort }))
            }
        }
    }
}

/// Converts the response to a get.
pub(crate) fn versions(completed: Completed) -> Result<Versions> {
    let attempts = completed.attempts;
    let Reply::Get(reply) = completed.reply else {
        return Err(mismatched_response(attempts));
    };
    let read = Values::from(reply);

    // If the marks do not tell of a degraded read, the answers of the replicas still may. The kind
    // of the keyspace is unknown then, so last-writer-wins is assumed, whose rules are stricter.
    let is_unmarked = !completed.marks.degraded && read.answers.iter().any(Answer::degrades);

    Ok(Versions {
        degraded: completed.marks.degraded || is_unmarked,
        last_writer: completed.marks.last_writer || is_unmarked,
        ..Versions::new(read, attempts)
    })
}

/// Converts the response to a put or delete.
pub(crate) fn written(completed: Completed) -> Result<Written> {
    let attempts = completed.attempts;
    let left = match completed.reply {
        Reply::Put(reply) => Values::from(reply),
        Reply::Delete(reply) => Values::from(reply),
        _ => return Err(mismatched_response(attempts)),
    };
    Ok(Written {
        context: Context::from_bytes(left.context),
        answers: left.answers,
        coordinator: left.coordinator,
        version: left.version,
        degraded: false,
        remains: completed.marks.into_remains(),
        attempts,
    })
}

/// A response of another type than the request, which a correct transport never returns.
pub(crate) fn mismatched_response(attempts: u32) -> Error {
    Error::Internal(Details::of(Failure::mismatch(), attempts))
}

/// Returns the error of a request that is refused before it is sent.
pub(crate) fn invalid(failure: Failure) -> Error {
    Error::Invalid(Details::of(failure, 0))
}

/// Converts to milliseconds, rounding up: a TTL of zero has a meaning of its own, and the age of a
/// retried write must not be too low.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

pub(crate) fn mode(mode: QuorumMode) -> i32 {
    match mode {
        QuorumMode::Sloppy => pb::QuorumMode::Sloppy.into(),
        QuorumMode::Strict => pb::QuorumMode::Strict.into(),
    }
}
