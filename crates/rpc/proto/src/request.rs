//! Converts the request messages of the gRPC services `Kv` and `Items` to the protocol-independent
//! `Request` of `dynamokv-api`, and back.
//!
//! A put also carries other actions: a *touch* changes only the TTL, an increment adds to a number,
//! a *settle* decides a write whose outcome is unknown, and a *program* runs Redis commands. `of_x`
//! builds a `Request` from a message, and `x_of` a field of a message from a `Request`.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{
    DeleteRange, Failure, Get, Increment, ListKeys, Operation, QuorumMode, Range, Request, Write,
};

use crate::pb;

/// A [`Request`] as the message of the matching call of `Kv` or `Items`.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum KvRequest {
    /// Of `Get`.
    Get(pb::GetRequest),
    /// Of `Put`.
    Put(pb::PutRequest),
    /// Of `Delete`.
    Delete(pb::DeleteRequest),
    /// Of `Range`.
    Range(pb::RangeRequest),
    /// Of `ListKeys`.
    ListKeys(pb::ListKeysRequest),
    /// Of `DeleteRange`.
    DeleteRange(pb::DeleteRangeRequest),
    /// Of `ListPartitionKeys`.
    ListPartitionKeys(pb::ListKeysRequest),
}

impl TryFrom<Request> for KvRequest {
    type Error = Failure;

    fn try_from(request: Request) -> Result<Self, Failure> {
        let mode = mode_of(&request);
        let timeout_ms = timeout_ms_of(&request);
        let keyspace = request.keyspace;
        let quorum = request.quorum;
        let (key, item) = match (request.key, request.sort) {
            (key, Some(sort)) => (Bytes::new(), Some(pb::ItemKey { key, sort })),
            (key, None) => (key, None),
        };

        // The messages have a flag for each action, so a `Mutation` becomes a `Write` first.
        Ok(match request.operation.into_flags() {
            Operation::Get(get) => Self::Get(pb::GetRequest {
                keyspace,
                key,
                r: quorum,
                mode,
                timeout_ms,
                after: get.after,
                program: get.program,
                item,
            }),
            Operation::Write(write) => match write.value {
                Some(value) => Self::Put(
                    pb::PutRequest {
                        keyspace,
                        key,
                        value,
                        content_type: write.content_type,
                        context: write.context,
                        w: quorum,
                        mode,
                        timeout_ms,
                        return_values: write.return_values,
                        idempotency_key: write.idempotency_key,
                        ttl_ms: write.ttl.map(millis),
                        item,
                        if_version: write.if_version,
                        repeated: write.repeated,
                        replace: write.replace,
                        keep_ttl: write.keep_ttl,
                        age_ms: write.age.map(millis),
                        is_program: write.is_program,
                        ..pb::PutRequest::default()
                    }
                    .touching_if(write.touch)
                    .incrementing(write.increment)
                    .settling_if(write.settle),
                ),
                None if write.touch => {
                    return Err(Failure::malformed("touch: a delete has no TTL"));
                }
                None if write.increment.is_some() || write.settle || write.is_program => {
                    return Err(Failure::malformed("value: must be empty, not missing"));
                }
                None => Self::Delete(pb::DeleteRequest {
                    keyspace,
                    key,
                    context: write.context,
                    w: quorum,
                    mode,
                    timeout_ms,
                    idempotency_key: write.idempotency_key,
                    item,
                    if_version: write.if_version,
                    repeated: write.repeated,
                    replace: write.replace,
                    age_ms: write.age.map(millis),
                }),
            },
            Operation::Range(range) => Self::Range(pb::RangeRequest {
                keyspace,
                key: item.map_or(key, |item| item.key),
                from: range.from,
                to: range.to,
                reverse: range.reverse,
                limit: range.limit,
                r: quorum,
                timeout_ms,
            }),
            Operation::ListKeys(list) if list.with_types => {
                return Err(Failure::malformed(
                    "with_types: only the service `Store` has it",
                ));
            }
            Operation::ListKeys(list) => {
                let call = match list.partition_keys {
                    true => Self::ListPartitionKeys,
                    false => Self::ListKeys,
                };
                call(pb::ListKeysRequest {
                    keyspace,
                    cursor: list.cursor,
                    limit: list.limit,
                    prefix: item.map_or(key, |item| item.key),
                    r: quorum,
                    timeout_ms,
                })
            }
            // Without its sort key, the request would delete all items.
            Operation::DeleteRange(_) if item.is_some() => {
                return Err(Failure::malformed("sort: a range has none"));
            }
            Operation::DeleteRange(range) => Self::DeleteRange(pb::DeleteRangeRequest {
                keyspace,
                key,
                from: range.from,
                to: range.to,
                r: range.read_quorum,
                w: quorum,
                timeout_ms,
            }),
            _ => return Err(Failure::malformed("operation: gRPC has no call for it")),
        })
    }
}

impl pb::PutRequest {
    /// Returns the put as a touch of its key or item, if `is_touch`.
    #[doc(hidden)]
    #[must_use]
    pub fn touching_if(mut self, is_touch: bool) -> Self {
        if is_touch {
            let (key, sort) = match self.item.take() {
                Some(item) => (item.key, Some(item.sort)),
                None => (std::mem::take(&mut self.key), None),
            };
            self.touch = Some(pb::TouchKey { key, sort });
        }
        self
    }

    /// Returns the put as an increment of its key, if there is one.
    #[doc(hidden)]
    #[must_use]
    pub fn incrementing(mut self, increment: Option<Increment>) -> Self {
        self.increment = increment.map(|Increment { by, min, max, .. }| {
            let key = std::mem::take(&mut self.key);
            Box::new(pb::IncrementKey { key, by, min, max })
        });
        self
    }

    /// Returns the put as a request to settle a write to its key, if `is_settle`.
    #[doc(hidden)]
    #[must_use]
    pub fn settling_if(mut self, is_settle: bool) -> Self {
        self.settle = is_settle.then(|| {
            let key = std::mem::take(&mut self.key);
            Box::new(pb::SettleKey { key })
        });
        self
    }

    /// Returns whether a keyspace with siblings refuses the put.
    #[doc(hidden)]
    pub fn needs_one_value(&self) -> bool {
        self.if_version.is_some()
            || self.increment.is_some()
            || self.settle.is_some()
            || self.is_program
    }
}

/// Removes the `GUARD` prefix from a context, in the requests in which old clients add it.
fn unguard(context: Bytes, is_needed: bool) -> Bytes {
    if is_needed && context.starts_with(GUARD) {
        context.slice(GUARD.len()..)
    } else {
        context
    }
}

/// Clients and gateways of 0.1.1 put these bytes before some contexts. No valid context begins so.
const GUARD: &[u8] = b"if";

pub(crate) fn mode_of(request: &Request) -> i32 {
    match request.mode {
        QuorumMode::Sloppy => pb::QuorumMode::Sloppy.into(),
        QuorumMode::Strict => pb::QuorumMode::Strict.into(),
    }
}

pub(crate) fn timeout_ms_of(request: &Request) -> Option<u32> {
    Some(millis(request.timeout?).try_into().unwrap_or(u32::MAX))
}

/// Returns whole milliseconds. It rounds up, since zero has a meaning of its own.
pub(crate) fn millis(time: Duration) -> u64 {
    let millis = time.as_nanos().div_ceil(1_000_000);
    millis.try_into().unwrap_or(u64::MAX)
}

impl TryFrom<pb::GetRequest> for Request {
    type Error = Failure;

    fn try_from(message: pb::GetRequest) -> Result<Self, Failure> {
        let mut get = Get::default();
        get.after = unguard(message.after, !message.program.is_empty());
        get.program = message.program;
        let request = Self::new(message.keyspace, message.key, get);
        let request = with_limits(request, message.r, message.timeout_ms);
        of_object(request, message.item, message.mode)
    }
}

/// Completes a write by the fields that the messages of puts and deletes share.
macro_rules! write_request {
    ($write:ident, $message:ident, $operation:ident) => {{
        $write.context = $message.context;
        $write.idempotency_key = $message.idempotency_key;
        $write.if_version = $message.if_version;
        $write.repeated = $message.repeated;
        $write.replace = $message.replace;
        $write.age = $message.age_ms.map(Duration::from_millis);
        let is_guarded = $write.replace || $write.keep_ttl || $write.is_program;
        $write.context = unguard($write.context, is_guarded);

        let request = Request::new($message.keyspace, $message.key, $operation($write));
        let request = with_limits(request, $message.w, $message.timeout_ms);
        of_object(request, $message.item, $message.mode)
    }};
}

/// Returns the request of a put. `operation` turns its fields, collected in a `Write`, into the
/// operation of the request.
pub(crate) fn of_put(
    mut message: pb::PutRequest,
    operation: impl FnOnce(Write) -> Operation,
) -> Result<Request, Failure> {
    let mut write = Write::put(message.value);

    // An action names its key in a field of its own. A node that does not know the action then
    // finds no key, and does not take the request for a put of an empty value.
    let mut name = |field: &str, key: Bytes, sort: Option<Bytes>| {
        if !message.key.is_empty() || !key.is_empty() && message.item.is_some() {
            return Err(Failure::malformed(format!(
                "{field}: the request has a `key` or an `item` too; send one of them"
            )));
        }
        match sort {
            Some(sort) => message.item = Some(pb::ItemKey { key, sort }),
            None => message.key = key,
        }
        Ok(())
    };

    if let Some(pb::TouchKey { key, sort }) = message.touch {
        name("touch", key, sort)?;
        write.touch = true;
    }
    if let Some(pb::IncrementKey { key, by, min, max }) = message.increment.map(|boxed| *boxed) {
        name("increment", key, None)?;
        let increment = write.increment.insert(Increment::by(by));
        increment.min = min;
        increment.max = max;
    }
    if let Some(settle) = message.settle {
        name("settle", settle.key, None)?;
        write.settle = true;
    }

    write.content_type = message.content_type;
    write.return_values = message.return_values;
    write.ttl = message.ttl_ms.map(Duration::from_millis);
    write.keep_ttl = message.keep_ttl;
    write.is_program = message.is_program;
    write_request!(write, message, operation)
}

/// As [`of_put`], for a delete.
pub(crate) fn of_delete(
    message: pb::DeleteRequest,
    operation: impl FnOnce(Write) -> Operation,
) -> Result<Request, Failure> {
    let mut write = Write::default();
    write_request!(write, message, operation)
}

impl TryFrom<pb::PutRequest> for Request {
    type Error = Failure;

    fn try_from(message: pb::PutRequest) -> Result<Self, Failure> {
        of_put(message, Operation::Write)
    }
}

impl TryFrom<pb::DeleteRequest> for Request {
    type Error = Failure;

    fn try_from(message: pb::DeleteRequest) -> Result<Self, Failure> {
        of_delete(message, Operation::Write)
    }
}

impl From<pb::RangeRequest> for Request {
    fn from(message: pb::RangeRequest) -> Self {
        let mut range = Range::default();
        range.from = message.from;
        range.to = message.to;
        range.reverse = message.reverse;
        range.limit = message.limit;
        let request = Self::new(message.keyspace, message.key, range);
        with_limits(request, message.r, message.timeout_ms)
    }
}

impl From<pb::ListKeysRequest> for Request {
    fn from(message: pb::ListKeysRequest) -> Self {
        let mut list = ListKeys::default();
        list.cursor = message.cursor;
        list.limit = message.limit;
        let request = Self::new(message.keyspace, message.prefix, list);
        with_limits(request, message.r, message.timeout_ms)
    }
}

impl From<pb::DeleteRangeRequest> for Request {
    fn from(message: pb::DeleteRangeRequest) -> Self {
        let mut range = DeleteRange::default();
        range.from = message.from;
        range.to = message.to;
        range.read_quorum = message.r;
        let request = Self::new(message.keyspace, message.key, range);
        with_limits(request, message.w, message.timeout_ms)
    }
}

pub(crate) fn with_limits(
    mut request: Request,
    quorum: Option<u32>,
    timeout_ms: Option<u32>,
) -> Request {
    request.quorum = quorum;
    request.timeout = timeout_ms.map(|ms| Duration::from_millis(ms.into()));
    request
}

/// Adds the fields that only the requests for one key or item have.
pub(crate) fn of_object(
    mut request: Request,
    item: Option<pb::ItemKey>,
    mode: i32,
) -> Result<Request, Failure> {
    if let Some(item) = item {
        if !request.key.is_empty() {
            let message = "item: the request has a `key` too; send one of them";
            return Err(Failure::malformed(message));
        }
        request.key = item.key;
        request.sort = Some(item.sort);
    }
    request.mode = match pb::QuorumMode::try_from(mode) {
        Ok(pb::QuorumMode::Unspecified | pb::QuorumMode::Sloppy) => QuorumMode::Sloppy,
        Ok(pb::QuorumMode::Strict) => QuorumMode::Strict,
        Err(_) => {
            let message = format!("mode: {mode} is unknown; use 1 (sloppy) or 2 (strict)");
            return Err(Failure::malformed(message));
        }
    };
    Ok(request)
}
