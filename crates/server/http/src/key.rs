//! The routes under `keys/`, which read, write, renew and delete one key or item.
//!
//! Fields of the type `IgnoredAny` only make serde accept a parameter. Their values may be any
//! bytes, so `path` reads them.

use std::time::Duration;

use axum::Json;
use axum::body::{Body, HttpBody};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use dynamokv_api::{
    Action, Delete, DeleteKey, Deleted, ErrorKind, Failure, Get, Mutation, Operation, Put, Reason,
    Request, Value, Values,
};
use dynamokv_serve::Purpose;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::accept::{Format, preferred};
use crate::backend::Backend;
use crate::condition::Conditions;
use crate::items::DeletedItems;
use crate::notes::Notes;
use crate::path::KeyPath;
use crate::problem::{Failed, Problem};
use crate::query::{Mode, query};
use crate::siblings::{self, EXPIRES_HEADER, content_type};
use crate::{body, context, cursor, etag, retry};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReadOptions {
    /// Number of replicas that must answer, 1 to N; by default that of the nodes.
    r: Option<u32>,
    /// Which replicas count towards the quorum.
    #[serde(default)]
    mode: Mode,
    /// Longest wait in milliseconds; by default that of the nodes.
    timeout_ms: Option<u32>,
    /// See [`KeyPath`].
    #[serde(rename = "key")]
    _key: Option<IgnoredAny>,
    /// See [`KeyPath`].
    #[serde(rename = "sort")]
    _sort: Option<IgnoredAny>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WriteOptions {
    /// Number of replicas that must have a durable copy, 1 to N; by default that of the nodes.
    w: Option<u32>,
    /// Which replicas count towards the quorum.
    #[serde(default)]
    mode: Mode,
    /// Longest wait in milliseconds; by default that of the nodes.
    timeout_ms: Option<u32>,
    /// For a `PUT` or `PATCH`: after so many milliseconds the value expires; by default that of the keyspace.
    ttl_ms: Option<u64>,
    /// Whether an earlier attempt with this idempotency key has an unknown outcome.
    #[serde(default, deserialize_with = "crate::flag::parse")]
    repeated: bool,
    /// In a retry: milliseconds since the first attempt was sent.
    age_ms: Option<u64>,
    /// Whether the write replaces all values that the key has, without a context.
    #[serde(default, deserialize_with = "crate::flag::parse")]
    replace: bool,
    /// For a `PUT`: whether the new value expires when the present one does.
    #[serde(default, deserialize_with = "crate::flag::parse")]
    keep_ttl: bool,
    /// For a `DELETE`: whether the items and the counter, set or map of the key are deleted too.
    #[serde(default, deserialize_with = "crate::flag::parse_bare")]
    all: bool,
    /// With `all`: the `cursor` of the last response.
    cursor: Option<String>,
    /// See [`KeyPath`].
    #[serde(rename = "key")]
    _key: Option<IgnoredAny>,
    /// See [`KeyPath`].
    #[serde(rename = "sort")]
    _sort: Option<IgnoredAny>,
}

/// Read a key.
///
/// The response has the context for the next write of the key. `HEAD` returns the same without the
/// body.
///
/// A key with more than 17 MiB of values is read in pages. If a response has `dynamokv-more`, send
/// the request again with its context as `dynamokv-after`. The context of a page covers that page
/// and all before it, so a write with it replaces only values that were read.
pub(crate) async fn get_key(
    backend: Backend,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let options: ReadOptions = query(&uri)?;
    let path = KeyPath::of_object(&uri)?;
    let conditions = Conditions::of_read(&headers)?;
    let mut get = Get::default();
    get.after = context::in_header(&headers, context::AFTER_HEADER)?;
    let is_page = !get.after.is_empty();
    let mut request = path.request(get, options.r, options.timeout_ms);
    request.mode = options.mode.into();
    let mut reply: Values = backend.send(request).await?;

    let notes = Notes::of(&reply);
    let response = match reply.values.len() {
        // Only the JSON format has a field for a context that is too long for a header.
        _ if context::belongs_in_body(&headers, &reply.context) => {
            let mut response = siblings_response(&backend, &uri, Format::Json, reply).await?;
            response.headers_mut().remove(context::CONTEXT_HEADER);
            response
        }
        // A page may have one of several values, so it uses the format for several values too.
        _ if is_page || reply.more => {
            siblings_response(&backend, &uri, accepted(&headers)?, reply).await?
        }
        0 => not_found(&reply),
        1 if conditions.is_cached(reply.version)? => etag::tagged(
            not_modified(one(reply.values.swap_remove(0), &reply.context)),
            reply.version,
        ),
        1 => etag::tagged(
            one(reply.values.swap_remove(0), &reply.context),
            reply.version,
        ),
        _ => siblings_response(&backend, &uri, accepted(&headers)?, reply).await?,
    };
    Ok(notes.add_to(response))
}

fn not_found(reply: &Values) -> Response {
    let detail = match reply.degraded {
        true => "the key has no value on the replicas that answered; the others may have one",
        false => "the key has no value",
    };
    let mut response = Problem::new(StatusCode::NOT_FOUND, detail).into_response();
    context::add_to(response.headers_mut(), &reply.context);
    response
}

/// Returns the format in which a request accepts several values.
fn accepted(headers: &HeaderMap) -> Result<Format, Problem> {
    let accept = headers.get("accept").map(HeaderValue::to_str);
    let accept = accept.and_then(Result::ok);
    preferred(accept).ok_or_else(|| {
        Problem::new(
            StatusCode::NOT_ACCEPTABLE,
            "accept: the key has several values, which need multipart/mixed or application/json",
        )
    })
}

async fn siblings_response(
    backend: &Backend,
    uri: &Uri,
    form: Format,
    reply: Values,
) -> Result<Response, Problem> {
    let size: usize = reply.values.iter().map(|value| value.bytes.len()).sum();
    body::encode(backend, uri, size, move || siblings::answer(form, reply)).await
}

/// Write a key.
///
/// The value replaces the values that the context covers, and is concurrent with all others.
/// Without a context, it replaces nothing; with `replace`, all that the key has.
pub(crate) async fn put_key(
    backend: Backend,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let received = Instant::now();
    let options: WriteOptions = query(&uri)?;
    let path = KeyPath::of_object(&uri)?;
    let content_type = headers.get(CONTENT_TYPE).map(|value| {
        let text = value.to_str();
        text.map_err(|_| Problem::bad_request("content-type: not visible ASCII"))
    });

    let mut put = Put::default();
    put.context = context::of_request(&headers)?;
    put.content_type = content_type.transpose()?.map(str::to_owned);
    put.ttl = options.ttl();
    put.replace = options.replace;
    put.keep_ttl = options.keep_ttl;
    let conditions = Conditions::of_write(&headers)?.with_context(&put.context, &path);
    let mut mutation = options.mutation(Action::Put(put), &headers)?;

    // The body comes last, so that a request with a wrong header is refused before its upload.
    let bytes_max = backend.limits().value_bytes_max;
    // The body counts against the memory budget until this is dropped.
    let mut charge = backend.charge(Purpose::Request);
    if let Action::Put(put) = &mut mutation.action {
        put.value = body::read(body, &uri, "a value", bytes_max, &mut charge).await?;
    }

    let mut request = options.request(path, mutation);
    // This takes the time for which the body was read off the timeout.
    request.charge(received.elapsed())?;
    let reply = conditions.write(&backend, request).await?;
    Ok(etag::tagged(written(&reply, &headers), reply.version))
}

/// Renew a key.
///
/// All its values get the TTL, and otherwise stay.
pub(crate) async fn touch_key(
    backend: Backend,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let options: WriteOptions = query(&uri)?;
    let path = KeyPath::of_object(&uri)?;
    if !body.is_end_stream() {
        let detail =
            "body: PATCH changes only the TTL; PUT with `?keep_ttl=true` changes only the value";
        return Err(Problem::bad_request(detail));
    }

    let context = context::of_request(&headers)?;
    let mutation = options.mutation(Action::Touch { ttl: options.ttl() }, &headers)?;
    let conditions = Conditions::of_write(&headers)?.with_context(&context, &path);
    // A touch can use a context only as a condition, which that of a linearizable key has become.
    mutation.action.check_unused(&[
        ("context", !context.is_empty() && conditions.is_empty()),
        ("replace", options.replace),
        ("keep_ttl", options.keep_ttl),
    ])?;

    let request = options.request(path, mutation);
    let reply = conditions.write(&backend, request).await?;
    Ok(etag::tagged(written(&reply, &headers), reply.version))
}

/// Delete a key.
///
/// Deletes the values that the context covers; others stay.
pub(crate) async fn delete_key(
    backend: Backend,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let options: WriteOptions = query(&uri)?;
    if options.ttl_ms.is_some() {
        return Err(Problem::bad_request("ttl_ms: a delete has no TTL"));
    }
    if options.keep_ttl {
        return Err(Problem::bad_request("keep_ttl: a delete has no TTL"));
    }
    let path = KeyPath::of_object(&uri)?;
    let conditions = Conditions::of_write(&headers)?;
    if options.all {
        return delete_all(&backend, path, &options, &conditions, &headers).await;
    }

    let mut delete = Delete::default();
    delete.context = context::of_request(&headers)?;
    delete.replace = options.replace;
    let conditions = conditions.with_context(&delete.context, &path);

    let mutation = options.mutation(Action::Delete(delete), &headers)?;
    let request = options.request(path, mutation);
    match conditions.write(&backend, request).await {
        Ok(reply) => Ok(written(&reply, &headers)),
        Err(Failed { failure, .. }) if failure.reason == Reason::ContextRequired => {
            Err(context_required().into())
        }
        Err(failed) => Err(failed.into()),
    }
}

/// Deletes all that reads find under a key.
async fn delete_all(
    backend: &Backend,
    path: KeyPath,
    options: &WriteOptions,
    conditions: &Conditions,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    let unused = [
        ("sort", path.sort.is_some()),
        (
            context::CONTEXT_HEADER,
            headers.contains_key(context::CONTEXT_HEADER),
        ),
        (conditions.header(), !conditions.is_empty()),
    ];
    if let Some((name, _)) = unused.iter().find(|(_, is_given)| *is_given) {
        let detail = format!("{name}: `all` deletes whatever the key has; leave one of them out");
        return Err(Problem::bad_request(detail));
    }

    let mut delete = DeleteKey::default();
    delete.from = cursor::next_name(options.cursor.as_deref().unwrap_or_default())?;
    let idempotency_key = retry::idempotency_key(headers)?;
    delete.attempt = retry::attempt(idempotency_key, options.repeated, options.age_ms)?;
    let mut request = options.request(path, delete);
    // A delayed attempt would delete newer data, so the delete gets the deadline of the headers.
    retry::limit_removal(&mut request, headers)?;

    let deleted: Deleted = backend.send(request).await?;
    Ok(DeletedItems::response(&deleted))
}

/// The failure of a delete without a context, in the terms of HTTP.
fn context_required() -> Failure {
    let detail = "dynamokv-context: missing; a delete needs the context of a read, so that it only deletes values that were read, or `?replace=true` to delete all";
    Failure::new(ErrorKind::Invalid, Reason::ContextRequired, detail)
}

impl WriteOptions {
    fn ttl(&self) -> Option<Duration> {
        self.ttl_ms.map(Duration::from_millis)
    }

    fn mutation(&self, action: Action, headers: &HeaderMap) -> Result<Mutation, Failure> {
        action.check_unused(&[("all", self.all), ("cursor", self.cursor.is_some())])?;
        retry::identify(action, headers, self.repeated, self.age_ms)
    }

    fn request(&self, path: KeyPath, write: impl Into<Operation>) -> Request {
        let mut request = path.request(write, self.w, self.timeout_ms);
        request.mode = self.mode.into();
        request
    }
}

/// Returns the response for a key with one value, which is the body.
fn one(value: Value, context: &[u8]) -> Response {
    let mut headers = HeaderMap::new();
    siblings::describe(&mut headers, content_type(&value));
    if let Some(expires_ms) = value.expires_ms {
        headers.insert(EXPIRES_HEADER, expires_ms.into());
    }
    context::add_to(&mut headers, context);
    let mut response = Body::from(value.bytes).into_response();
    *response.headers_mut() = headers;
    response
}

/// Turns a response into 304, with the headers that a cache updates.
fn not_modified(response: Response) -> Response {
    let mut headers = response.into_parts().0.headers;
    headers.remove(CONTENT_TYPE);
    (StatusCode::NOT_MODIFIED, headers).into_response()
}

/// The response to a write whose context is too long for a header.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Written {
    /// Send it with the next write of the key, in a batch.
    context: String,
}

fn written(reply: &Values, request: &HeaderMap) -> Response {
    if context::belongs_in_body(request, &reply.context) {
        let context = context::text(&reply.context);
        return Notes::of(reply).add_to(Json(Written { context }).into_response());
    }

    let mut response = StatusCode::NO_CONTENT.into_response();
    context::add_to(response.headers_mut(), &reply.context);
    Notes::of(reply).add_to(response)
}
