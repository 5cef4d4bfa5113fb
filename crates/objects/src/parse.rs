//! Checks the form of a request.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{
    DeleteRange, Failure, ListKeys, Operation, QuorumMode, Range, Reason, Request, Write,
};
use dynamokv_coordinator::{GetRequest, Options, PutRequest};
use dynamokv_storage::{Error as StorageError, ItemRange, Keyspace, ObjectKey};
use dynamokv_vclock::{CausalContext, ContextToken};

use super::{Amendment, Attempt, Call, Listing, Run, Timing, cursor};
use crate::convert::some_bytes;
use crate::{Condition, ItemsRequest};

/// Returns the call, and for a read the values that the caller has from earlier pages.
pub(super) fn call(
    request: Request,
    value_bytes_max: usize,
) -> Result<(Call, CausalContext), Failure> {
    let keyspace = Keyspace::new(request.keyspace())?;
    let options = Options {
        quorum: request.quorum.map(|quorum| quorum as usize),
        mode: request.mode,
        timeout: request.timeout,
        ttl: None,
    };
    let key = request.key;
    let sort = request.sort;
    let mut after = CausalContext::new();
    let call = match request.operation {
        Operation::Get(get) if !get.program.is_empty() => {
            let key = object_key(keyspace, key, sort)?;
            run(key, (get.program, None), options, value_bytes_max)?
        }
        Operation::Write(write) if write.is_program => {
            let key = object_key(keyspace, key, sort)?;
            run(key, program(write)?, options, value_bytes_max)?
        }
        Operation::Get(get) => {
            let key = object_key(keyspace, key, sort)?;
            after = open("after", &get.after, &key)?;
            Call::Get(GetRequest { key, options })
        }
        Operation::Write(write) => put(
            object_key(keyspace, key, sort)?,
            write,
            options,
            value_bytes_max,
        )?,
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
            limit: list.limit.map(|limit| limit as usize),
            options,
        }),
        _ => return Err(Failure::malformed("operation: unknown to this node")),
    };
    Ok((call, after))
}

fn put(key: ObjectKey, write: Write, options: Options, limit: usize) -> Result<Call, Failure> {
    let bytes = write.value.as_ref().map_or(0, Bytes::len);
    if bytes > limit {
        return Err(StorageError::ValueLength { bytes, limit }.into());
    }
    let amendment = Amendment::of(&write)?;
    let is_put = write.value.is_some();
    let repeated = write.is_repeat();
    let ttl = write.ttl.filter(|_| is_put).map(ttl).transpose()?;
    let request = PutRequest {
        context: match write.if_version {
            // Clients send an invalid context with a condition, which earlier releases refuse.
            Some(_) => CausalContext::new(),
            None => open("context", &write.context, &key)?,
        },
        value: write.value,
        content_type: write.content_type.filter(|_| is_put).map(Into::into),
        return_values: write.return_values && is_put,
        idempotency_key: idempotency_key(write.idempotency_key, write.age)?,
        options: Options { ttl, ..options },
        key,
    };
    let condition = Condition {
        if_version: write.if_version,
        repeated,
    };
    let timing = Timing {
        age: write.age,
        deadline_ms: write.deadline_ms,
    };
    Ok(Call::Put(request, condition, amendment, timing))
}

fn program(mut write: Write) -> Result<(Bytes, Option<Attempt>), Failure> {
    let repeated = write.is_repeat();
    let age = write.age.take();
    let attempt = Attempt {
        idempotency_key: idempotency_key(std::mem::take(&mut write.idempotency_key), age)?,
        repeated,
        age,
        deadline_ms: write.deadline_ms.take(),
    };
    let program = write.value.take().unwrap_or_default();
    write.is_program = false;
    write.repeated = false;
    if write != Write::default() {
        let message = "is_program: the commands say what is written; leave the other fields empty";
        return Err(Failure::malformed(message));
    }
    Ok((program, Some(attempt)))
}

fn run(
    key: ObjectKey,
    (program, write): (Bytes, Option<Attempt>),
    options: Options,
    limit: usize,
) -> Result<Call, Failure> {
    Write::check_program(&program, limit)?;
    Ok(Call::Run(Run {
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
    // A range would not see a delete that only stand-ins have.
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
    Call::DeleteRange(read, options)
}

fn object_key(keyspace: Keyspace, key: Bytes, sort: Option<Bytes>) -> Result<ObjectKey, Failure> {
    Ok(match sort {
        None => ObjectKey::within(keyspace, key)?,
        Some(sort) => ObjectKey::item(keyspace.as_str(), key, sort)?,
    })
}

fn open(field: &'static str, token: &Bytes, key: &ObjectKey) -> Result<CausalContext, Failure> {
    let (keyspace, key) = key.name();
    ContextToken::open(token, keyspace.as_bytes(), &key).map_err(|error| {
        let error = error.to_string();
        let error = error.strip_prefix("context: ").unwrap_or(&error);
        Failure::malformed(format!("{field}: {error}"))
    })
}

fn idempotency_key(key: Bytes, age: Option<Duration>) -> Result<Option<Bytes>, Failure> {
    if age.is_some() && key.is_empty() {
        let message = "age_ms: a repeat needs the idempotency key of its first attempt";
        return Err(Failure::malformed(message));
    }
    let bytes = key.len();
    let limit = IDEMPOTENCY_KEY_BYTES_MAX;
    if bytes > limit {
        let message = format!("idempotency_key: {bytes} bytes; the limit is {limit}");
        return Err(Failure::beyond(Reason::Length, limit as u64, message));
    }
    Ok(some_bytes(key))
}

fn ttl(ttl: Duration) -> Result<Duration, Failure> {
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
