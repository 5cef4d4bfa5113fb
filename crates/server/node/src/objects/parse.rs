//! Checks the form of a client's request, and turns it into the `Call` that the node runs. Nothing
//! here reads the store or the settings of a keyspace.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{
    Action, Attempt, DeleteRange, Failure, ListKeys, Mutation, Operation, Put, QuorumMode, Range,
    Reason, Request, Write,
};
use dynamokv_coordinator::{GetRequest, Options, PutRequest};
use dynamokv_storage::crdt::SORT_PREFIX;
use dynamokv_storage::{Error as StorageError, ItemRange, Keyspace, ObjectKey};
use dynamokv_vclock::{CausalContext, ContextToken};

use crate::objects::crdt::CrdtCall;
use crate::objects::{
    Call, DeleteKeyCall, ItemsRequest, Listing, ProgramCall, Responder, WriteCall, WriteKind,
    cursor,
};

/// Returns the call of a request, and what turns its reply into the response.
///
/// # Errors
/// The field that is malformed or beyond its limit.
pub fn parse(request: Request, value_bytes_max: usize) -> Result<(Call, Responder), Failure> {
    let keyspace = Keyspace::new(request.keyspace())?;
    let options = Options {
        quorum: request.quorum.map(|quorum| quorum as usize),
        mode: request.mode,
        timeout: request.timeout,
        ttl: None,
    };
    let key = request.key;
    let sort = request.sort;

    let mut after = None;
    let call = match request.operation {
        Operation::Get(get) if !get.program.is_empty() => {
            let key = object_key(keyspace, key, sort)?;
            run(key, get.program, None, options, value_bytes_max)?
        }
        Operation::Get(get) => {
            let key = object_key(keyspace, key, sort)?;
            if !get.after.is_empty() {
                after = Some(Box::new(open("after", &get.after, &key)?));
            }
            Call::Get(GetRequest { key, options })
        }
        Operation::Mutation(mutation) => {
            let key = object_key(keyspace, key, sort)?;
            mutate(key, mutation, options, value_bytes_max)?
        }
        Operation::Write(flags) => {
            let key = object_key(keyspace, key, sort)?;
            mutate(key, flags.try_into()?, options, value_bytes_max)?
        }
        Operation::Crdt(_) if sort.is_some() => {
            return Err(Failure::malformed("sort: a counter, set or map has none"));
        }
        Operation::Crdt(crdt) => {
            let key = ObjectKey::within(keyspace, key)?;
            Call::Crdt(Box::new(CrdtCall::new(key, crdt, options)?))
        }
        Operation::DeleteKey(_) if sort.is_some() => {
            return Err(Failure::malformed(
                "sort: the delete of a whole key has none",
            ));
        }
        Operation::DeleteKey(delete) => {
            check_idempotency_key(&delete.attempt)?;
            delete.attempt.check_removal()?;
            let key = ObjectKey::within(keyspace, key)?;
            Call::DeleteKey(Box::new(DeleteKeyCall {
                key,
                delete,
                options,
            }))
        }
        Operation::Range(_) | Operation::ListKeys(_) | Operation::DeleteRange(_)
            if sort.is_some() =>
        {
            return Err(Failure::malformed("sort: a range or listing has none"));
        }
        Operation::Range(range) => items(ObjectKey::within(keyspace, key)?, range, options)?,
        Operation::DeleteRange(range) if !range.to.is_empty() && range.from > range.to => {
            return Err(Failure::malformed("from: greater than `to`; swap them"));
        }
        Operation::DeleteRange(range) => {
            delete_range(ObjectKey::within(keyspace, key)?, range, options)
        }
        Operation::ListKeys(list) if list.with_types && list.partition_keys => {
            return Err(Failure::malformed(
                "items: a listing with types has all keys; leave it out",
            ));
        }
        Operation::ListKeys(list) if list.limit == Some(0) => {
            let message = "limit: 0, but must be at least 1; leave it unset to list all keys";
            return Err(Failure::beyond(Reason::Count, 1, message));
        }
        Operation::ListKeys(list) => Call::List(Listing {
            after: cursor::decode(&list.cursor, &keyspace).map_err(Failure::malformed)?,
            keyspace,
            is_from_token: list.cursor.starts_with(ListKeys::TOKEN_PREFIX),
            prefix: key,
            partition_keys: list.partition_keys,
            with_types: list.with_types,
            limit: list.limit.map(|limit| limit as usize),
            options,
        }),
        _ => return Err(unknown_operation()),
    };

    let key = call.key().cloned();
    Ok((call, Responder { key, after }))
}

fn unknown_operation() -> Failure {
    Failure::malformed("operation: unknown to this node")
}

/// Returns the call of a write to one key. `limit` is the greatest size of a value in bytes.
fn mutate(
    key: ObjectKey,
    mutation: Mutation,
    mut options: Options,
    limit: usize,
) -> Result<Call, Failure> {
    mutation.check()?;
    options.ttl = mutation.action.ttl().map(ttl).transpose()?;
    check_idempotency_key(&mutation.attempt)?;
    let repeated = mutation.is_retry();
    let mut attempt = mutation.attempt;

    let change = match mutation.action {
        Action::Put(put) => Change::put(put, limit)?,
        Action::Delete(delete) => Change {
            kind: replacing_if(delete.replace),
            value: None,
            content_type: None,
            context: delete.context,
        },
        Action::Touch { .. } => Change::valueless(WriteKind::Touch),
        Action::Settle => Change::valueless(WriteKind::Settle),
        Action::Program(program) => {
            attempt.repeated = repeated;
            return run(key, program, Some(attempt), options, limit);
        }
        action if action.needs_linearizable() => {
            Change::valueless(WriteKind::Function(Box::new(action)))
        }
        _ => return Err(unknown_operation()),
    };

    let request = PutRequest {
        context: match mutation.if_version {
            // Clients of 0.1.1 send an invalid context with a condition.
            Some(_) => CausalContext::new(),
            None => open("context", &change.context, &key)?,
        },
        return_values: mutation.return_values && change.value.is_some(),
        value: change.value,
        content_type: change.content_type.map(Into::into),
        idempotency_key: Some(attempt.idempotency_key).filter(|key| !key.is_empty()),
        options,
        key,
    };

    Ok(Call::Write(WriteCall {
        request,
        kind: change.kind,
        if_version: mutation.if_version,
        repeated,
        age: attempt.age,
        deadline_ms: attempt.deadline_ms,
    }))
}

/// The parts of a [`WriteCall`] that come from the action.
struct Change {
    kind: WriteKind,
    value: Option<Bytes>,
    content_type: Option<String>,
    context: Bytes,
}

impl Change {
    fn put(put: Put, limit: usize) -> Result<Self, Failure> {
        let bytes = put.value.len();
        if bytes > limit {
            return Err(StorageError::ValueLength { bytes, limit }.into());
        }

        let kind = if put.keep_ttl {
            WriteKind::KeepTtl {
                replaces: put.replace || put.context.is_empty(),
                creates: put.ttl.is_some(),
            }
        } else {
            replacing_if(put.replace)
        };

        Ok(Self {
            kind,
            value: Some(put.value),
            content_type: put.content_type,
            context: put.context,
        })
    }

    /// Returns a change that brings no value. It gets an empty one, since `None` would delete.
    fn valueless(kind: WriteKind) -> Self {
        Self {
            kind,
            value: Some(Bytes::new()),
            content_type: None,
            context: Bytes::new(),
        }
    }
}

fn replacing_if(replace: bool) -> WriteKind {
    if replace {
        WriteKind::Replace
    } else {
        WriteKind::Plain
    }
}

/// Returns the call of a *program*: encoded Redis commands for one key. Without `write`, it may
/// only read.
fn run(
    key: ObjectKey,
    program: Bytes,
    write: Option<Attempt>,
    options: Options,
    limit: usize,
) -> Result<Call, Failure> {
    Write::check_program(&program, limit)?;
    Ok(Call::Program(ProgramCall {
        key,
        program,
        options,
        write,
    }))
}

fn items(key: ObjectKey, range: Range, options: Options) -> Result<Call, Failure> {
    let limit = range.limit.unwrap_or(ITEMS_MAX);
    if !(1..=ITEMS_MAX).contains(&limit) {
        let message = format!("limit: {limit}, but must be 1 to {ITEMS_MAX}");
        return Err(Failure::beyond(
            Reason::Count,
            limit.clamp(1, ITEMS_MAX).into(),
            message,
        ));
    }
    Ok(Call::Range(ItemsRequest {
        key,
        range: ItemRange {
            from: range.from,
            to: range.to,
            reverse: range.reverse,
        },
        limit: limit as usize,
        options,
    }))
}

fn delete_range(key: ObjectKey, range: DeleteRange, mut options: Options) -> Call {
    // The quorum is strict, since a later read of the range would not see a delete that only
    // fallbacks have.
    options.mode = QuorumMode::Strict;
    let read = ItemsRequest {
        key,
        range: ItemRange {
            from: range.from,
            to: range.to,
            reverse: false,
        },
        limit: ITEMS_MAX as usize,
        options: Options {
            quorum: range.read_quorum.map(|quorum| quorum as usize),
            ..options
        },
    };
    Call::DeleteRange {
        read,
        options,
        deadline_ms: range.deadline_ms,
    }
}

fn object_key(keyspace: Keyspace, key: Bytes, sort: Option<Bytes>) -> Result<ObjectKey, Failure> {
    Ok(match sort {
        None => ObjectKey::within(keyspace, key)?,
        Some(sort) if sort.starts_with(SORT_PREFIX) => {
            return Err(Failure::malformed(
                "sort: its first six bytes are reserved for counters, sets and maps",
            ));
        }
        Some(sort) => ObjectKey::item(keyspace.as_str(), key, sort)?,
    })
}

/// Decodes the context that a client has sent in `field`, and checks that it belongs to `key`.
fn open(field: &'static str, token: &Bytes, key: &ObjectKey) -> Result<CausalContext, Failure> {
    let (keyspace, key) = key.name();
    ContextToken::open(token, keyspace.as_bytes(), &key).map_err(|error| {
        let error = error.to_string();
        let error = error.trim_start_matches("context: ");
        Failure::malformed(format!("{field}: {error}"))
    })
}

pub(crate) fn check_idempotency_key(attempt: &Attempt) -> Result<(), Failure> {
    let bytes = attempt.idempotency_key.len();
    if attempt.age.is_some() && bytes == 0 {
        let message = "age_ms: a retry needs the idempotency key of its first attempt";
        return Err(Failure::malformed(message));
    }

    let limit = IDEMPOTENCY_KEY_BYTES_MAX;
    if bytes > limit {
        let message = format!("idempotency_key: {bytes} bytes; the limit is {limit}");
        return Err(Failure::beyond(Reason::Length, limit as u64, message));
    }
    Ok(())
}

pub(crate) fn ttl(ttl: Duration) -> Result<Duration, Failure> {
    let ms = ttl.as_millis();
    let min = TTL_MS_MIN;
    let max = TTL_MS_MAX;
    let limit = match u64::try_from(ms) {
        _ if ttl.is_zero() => return Ok(ttl),
        Ok(..TTL_MS_MIN) => min,
        Ok(..=TTL_MS_MAX) => return Ok(ttl),
        _ => max,
    };
    let message = format!("ttl_ms: {ms}, but must be 0 (never), or {min} to {max} (10 years)");
    Err(Failure::beyond(Reason::Ttl, limit, message))
}

const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
const ITEMS_MAX: u32 = 1_000;
const TTL_MS_MIN: u64 = 1;
/// The longest ttl of a put.
pub const TTL_MS_MAX: u64 = 3_650 * 24 * 3_600_000;
