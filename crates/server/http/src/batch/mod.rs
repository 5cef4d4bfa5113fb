//! The route `POST .../batch`, which reads and writes many keys in one request. `operation` parses
//! the body, this file runs the operations, and `outcome` writes the response.
//!
//! A *charge* is memory that a buffer takes from the budget of the process, if that has a memory
//! limit. `Request::charge` is unrelated: it takes time off the timeout of a request.

pub(crate) mod operation;
pub(crate) mod outcome;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::Json;
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, ORIGIN};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use dynamokv_api::{self as api, Deleted, ErrorKind, Failure, Method, Reason, Values};
use dynamokv_serve::{Charge, Purpose};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use tokio::time::Instant;

use self::operation::{Operation, Shown};
use self::outcome::Outcomes;
use crate::backend::Backend;
use crate::problem::{Failed, Problem};
use crate::query::{Mode, query};
use crate::{body, path, retry};

/// The options of all operations.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BatchOptions {
    r: Option<u32>,
    w: Option<u32>,
    #[serde(default)]
    mode: Mode,
    /// Longest wait for the whole batch; by default each operation has that of the nodes.
    timeout_ms: Option<u32>,
}

/// Runs the operations: those of one key in their order, different keys at the same time. Each
/// succeeds or fails on its own, but none runs if the body is malformed.
pub(crate) async fn batch(
    backend: Backend,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let received = Instant::now();
    let options: BatchOptions = query(&uri)?;
    let keyspace = path::keyspace(&uri)?;
    check_origin(&headers)?;
    check_unused(&headers)?;
    let deadline_ms = retry::deadline_ms(&headers)?;

    let mut charge = backend.charge(Purpose::Request);
    let body = read_json(&backend, &uri, body, "a batch", &mut charge).await?;
    let bytes = body.len();
    let parse = move || operation::parse_all(&body, &keyspace, &options);
    let operations = body::decode(bytes, parse).await??;

    let run = Run {
        backend,
        received,
        deadline_ms,
        bytes_read: AtomicUsize::new(0),
    };
    let finished = run.all(operations).await;
    body::encode(&run.backend, &uri, run.bytes_read.into_inner(), || {
        Json(Outcomes::new(finished)).into_response()
    })
    .await
}

/// As [`body::read`], for JSON with many operations. The charge covers their decoded form too.
pub(crate) async fn read_json(
    backend: &Backend,
    uri: &Uri,
    body: Body,
    what: &str,
    charge: &mut Option<Charge>,
) -> Result<Bytes, Problem> {
    // Room for the largest value in base64.
    let bytes_max = backend.limits().value_bytes_max.saturating_mul(2);
    let body = body::read(body, uri, what, bytes_max.max(BODY_BYTES_MIN), charge).await?;

    if let Some(charge) = charge {
        // Each operation is an object, so the braces bound their number before any is parsed.
        let objects = body.iter().filter(|byte| **byte == b'{');
        let decoded = objects.take(OPERATIONS_MAX).count() * Charge::OPERATION_BYTES;
        charge
            .reserve(body.len().max(decoded))
            .await
            .map_err(Failure::from)?;
    }
    Ok(body)
}

/// Refuses a request of a browser unless it is JSON, against cross-site request forgery. A browser
/// sends a form to any host, with the certificate of its user, but JSON only after a CORS
/// preflight.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), Problem> {
    let media_type = headers.get(CONTENT_TYPE);
    let is_json = media_type.is_some_and(|media| media.as_bytes().starts_with(b"application/json"));
    if headers.contains_key(ORIGIN) && !is_json {
        let detail = "content-type: a browser must send application/json";
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail));
    }
    Ok(())
}

/// Refuses the headers of a single write, which would have no effect.
fn check_unused(headers: &HeaderMap) -> Result<(), Problem> {
    let fields = [
        ("idempotency-key", "idempotency_key"),
        (crate::CONTEXT_HEADER, "context"),
    ];
    match fields.iter().find(|(name, _)| headers.contains_key(*name)) {
        Some((name, field)) => Err(Problem::bad_request(format!(
            "{name}: a batch has none; give each operation its own `{field}`"
        ))),
        None => Ok(()),
    }
}

/// What the store has answered to an operation, and which part of that the response shows.
struct Finished {
    shown: Shown,
    reply: Result<api::Response, Failed>,
}

/// A batch in progress.
struct Run {
    backend: Backend,
    received: Instant,
    deadline_ms: Option<u64>,
    /// Size of the values in the response so far.
    bytes_read: AtomicUsize,
}

impl Run {
    /// Returns the answers in the order of the operations.
    async fn all(&self, operations: Vec<Operation>) -> Vec<Finished> {
        // Items of one key usually run independently. If the batch deletes the whole key, all
        // operations on that key and its items run in one sequence, in the order of the batch.
        let deletes = operations.iter().filter(|one| one.deletes_all());
        let whole = BTreeSet::from_iter(deletes.map(|one| one.request.key.clone()));

        let mut by_key = BTreeMap::<_, Vec<_>>::new();
        for (index, operation) in operations.into_iter().enumerate() {
            let api::Request { key, sort, .. } = &operation.request;
            let sort = sort.clone().filter(|_| !whole.contains(key));
            let of_key = by_key.entry((key.clone(), sort)).or_default();
            of_key.push((index, operation));
        }

        let keys = stream::iter(by_key.into_values()).map(|of_key| self.in_order(of_key));
        let mut finished = keys.buffer_unordered(KEYS_AT_ONCE).concat().await;
        finished.sort_by_key(|(index, _)| *index);
        finished.into_iter().map(|(_, one)| one).collect()
    }

    async fn in_order(&self, operations: Vec<(usize, Operation)>) -> Vec<(usize, Finished)> {
        let mut finished = Vec::with_capacity(operations.len());
        for (index, operation) in operations {
            let one = Finished {
                shown: operation.shown(),
                reply: self.send(operation).await,
            };
            finished.push((index, one));
        }
        finished
    }

    async fn send(&self, operation: Operation) -> Result<api::Response, Failed> {
        let mut request = operation.request;
        let waited = self.received.elapsed();
        if waited > Method::TIMEOUT_MAX {
            let limit = Method::TIMEOUT_MAX;
            let message = format!("the batch has taken {limit:?}; send this operation again");
            let kind = ErrorKind::NotApplied;
            let reason = Reason::TooLate;
            // For a retry with `age_ms` or a settle, `unsent` makes this an unknown outcome: an
            // earlier attempt may be applied.
            return Err(request.unsent(Failure::new(kind, reason, message)).into());
        }
        // This takes the wait off the timeout, and fails if none is left.
        request.charge(waited)?;

        if let api::Operation::Mutation(mutation) = &mut request.operation {
            mutation.attempt.deadline_ms = self.deadline_ms;
            let written = operation.conditions.write(&self.backend, request).await?;
            return Ok(written.into());
        }
        // Of the remaining operations, only a `delete_all` takes a deadline. It deletes what it
        // finds, so a delayed attempt would delete newer data.
        if let Some(deadline_ms) = request.operation.deadline_of_removal() {
            *deadline_ms = self.deadline_ms;
            return Ok(self.backend.send::<Deleted>(request).await?.into());
        }

        // Any other operation is a get, whose values must fit into the response.
        let affordable = self.backend.response_bytes_max() / body::ENCODING_COPIES;
        let bytes_max = READ_BYTES_MAX.min(affordable);
        check_room(self.bytes_read.load(Relaxed), bytes_max)?;
        let mut reply: Values = self.backend.send(request).await?;
        // Reads of other keys may have filled the response meanwhile.
        check_room(self.bytes_read.load(Relaxed), bytes_max)?;

        let mut bytes = 0;
        for value in &mut reply.values {
            bytes += value.bytes.len() + self.charge_escapes(&mut value.bytes)?;
        }
        self.bytes_read.fetch_add(bytes, Relaxed);
        Ok(reply.into())
    }

    /// Charges the five further bytes that JSON takes for each control character of a text, if the
    /// process has a memory limit. Returns their number.
    fn charge_escapes(&self, value: &mut Bytes) -> Result<usize, Failure> {
        let Some(mut charge) = self.backend.charge(Purpose::Reply) else {
            return Ok(0);
        };
        let text = str::from_utf8(value).unwrap_or_default();
        let is_control = |byte: &u8| *byte < b' ' && !byte.is_ascii_whitespace();
        let bytes = 5 * text.bytes().filter(is_control).count();

        charge.reserve_now(bytes)?;
        *value = charge.attach(std::mem::take(value));
        Ok(bytes)
    }
}

/// Refuses a read if the response is full. The first one always fits.
fn check_room(bytes_read: usize, bytes_max: usize) -> Result<(), Failure> {
    if bytes_read < bytes_max {
        return Ok(());
    }
    let message = format!("the response has {bytes_max} bytes of values; read this key again");
    Err(Failure::new(ErrorKind::Overloaded, Reason::Other, message))
}

// The limits are those of a batch by gRPC.
const OPERATIONS_MAX: usize = 1_024;
const KEYS_AT_ONCE: usize = 64;
const BODY_BYTES_MIN: usize = 8 << 20;
const READ_BYTES_MAX: usize = 16 << 20;
