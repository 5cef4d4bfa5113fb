//! The route `POST .../keys/{key}`, which increments a linearizable key, or settles a write to it.
//!
//! To *settle* a write with an unknown outcome is to get its result, or the promise that it will
//! never be applied. The idempotency key names that write.

use std::time::Duration;

use axum::Json;
use axum::body::{Body, HttpBody};
use axum::http::header::ORIGIN;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Response};
use dynamokv_api::{Action, Failure, Increment, Mutation, Values};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::condition::Conditions;
use crate::path::KeyPath;
use crate::problem::{Failed, Problem};
use crate::query::{Mode, query};
use crate::{context, etag, retry};

/// `openapi.json` explains the fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PostOptions {
    increment: Option<String>,
    min: Option<String>,
    max: Option<String>,
    ttl_ms: Option<u64>,
    #[serde(default, deserialize_with = "crate::flag::parse_bare")]
    settle: bool,
    #[serde(default, deserialize_with = "crate::flag::parse")]
    repeated: bool,
    age_ms: Option<u64>,
    w: Option<u32>,
    #[serde(default)]
    mode: Mode,
    timeout_ms: Option<u32>,
    /// See [`KeyPath`].
    #[serde(rename = "key")]
    _key: Option<IgnoredAny>,
}

/// Adds to the number in a key, or ends a write whose outcome is unknown.
pub(crate) async fn post_key(
    backend: Backend,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let options: PostOptions = query(&uri)?;
    let path = KeyPath::of(&uri)?;
    let context = context::of_request(&headers)?;
    let conditions = Conditions::of_write(&headers)?.with_context(&context, &path);
    let mutation = options.mutation(&headers, &conditions)?;
    // A context can serve here only as a condition, which that of a linearizable key has become.
    let is_unused = !context.is_empty() && conditions.is_empty();
    mutation.action.check_unused(&[("context", is_unused)])?;

    if !body.is_end_stream() {
        let detail = "body: must be empty in a POST to a key; use PUT to write a value";
        return Err(Problem::bad_request(detail));
    }
    // This prevents cross-site request forgery. A browser sends a form to any host, with the
    // certificate of its user, but a request with this header only after a CORS preflight.
    if headers.contains_key(ORIGIN) && mutation.attempt.idempotency_key.is_empty() {
        let detail = "idempotency-key: missing; a browser must send one";
        return Err(Problem::bad_request(detail));
    }

    let mut request = path.request(mutation, options.w, options.timeout_ms);
    request.mode = options.mode.into();
    let reply = conditions.write(&backend, request).await;

    if options.settle {
        let settled = Settled::of(reply)?;
        return Ok(etag::tagged(Json(settled).into_response(), settled.version));
    }
    let reply = reply?;
    let number = number(&reply).ok_or_else(Failure::mismatch)?;
    let response = number.to_string().into_response();
    Ok(etag::tagged(response, reply.version))
}

impl PostOptions {
    fn mutation(&self, headers: &HeaderMap, conditions: &Conditions) -> Result<Mutation, Problem> {
        let amount = integer("increment", self.increment.as_deref())?;
        let action = match (amount, self.settle) {
            (Some(by), false) => {
                let mut increment = Increment::by(by);
                increment.min = integer("min", self.min.as_deref())?;
                increment.max = integer("max", self.max.as_deref())?;
                let ttl = self.ttl_ms.map(Duration::from_millis);
                Action::Increment { increment, ttl }
            }
            (None, false) => {
                return Err(Problem::bad_request(
                    "increment: missing; POST needs `?increment=1` or `?settle`, and PUT writes a value",
                ));
            }
            (_, true) => {
                self.check_settle(conditions)?;
                Action::Settle
            }
        };

        Ok(retry::identify(
            action,
            headers,
            self.repeated,
            self.age_ms,
        )?)
    }

    /// Refuses what settling would ignore.
    fn check_settle(&self, conditions: &Conditions) -> Result<(), Failure> {
        let fields = [
            ("increment", self.increment.is_some()),
            ("min", self.min.is_some()),
            ("max", self.max.is_some()),
            ("ttl_ms", self.ttl_ms.is_some()),
            (conditions.header(), !conditions.is_empty()),
        ];
        match fields.iter().find(|(_, is_given)| *is_given) {
            Some((name, _)) => Err(Failure::malformed(format!(
                "{name}: `settle` has none; the idempotency key alone names the write"
            ))),
            None => Ok(()),
        }
    }
}

pub(crate) fn integer(name: &str, text: Option<&str>) -> Result<Option<i64>, Failure> {
    let parse = |text: &str| {
        text.parse().map_err(|_| {
            Failure::malformed(if text.starts_with(' ') {
                format!(
                    "{name}: begins with a space, which is what `+` means in a query; leave it out"
                )
            } else {
                let min = i64::MIN;
                let max = i64::MAX;
                format!("{name}: must be an integer from {min} to {max}")
            })
        })
    };
    text.map(parse).transpose()
}

/// Returns the new number in the reply to an increment; `None` for any other write.
pub(crate) fn number(reply: &Values) -> Option<i64> {
    let value = reply.values.first()?;
    str::from_utf8(&value.bytes).ok()?.parse().ok()
}

/// The final outcome of a write.
#[derive(Clone, Copy, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Settled {
    /// Whether the write was applied. If not, it never will be.
    pub(crate) applied: bool,
    /// The version that it has made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<u64>,
    /// For an increment: the new number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<i64>,
}

impl Settled {
    /// # Errors
    /// The outcome of the write is still unknown.
    pub(crate) fn of(reply: Result<Values, Failed>) -> Result<Self, Failed> {
        match reply {
            Ok(reply) => Ok(Self {
                applied: true,
                version: reply.version,
                value: number(&reply),
            }),
            // The key itself has refused the write, which holds for all its attempts.
            Err(failed) if failed.failure.is_final() => Ok(Self::default()),
            Err(failed) => Err(failed),
        }
    }
}
