//! The JSON response to a batch: the outcome of each operation.
//!
//! To *settle* a write with an unknown outcome is to get its result, or the promise that it will
//! never be applied. The doc comments of the JSON types become the descriptions in `openapi.json`.

use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use dynamokv_api::{Deleted, Failure, Response, Value, Values};
use serde::Serialize;

use super::Finished;
use super::operation::Shown;
use crate::items::DeletedItems;
use crate::notes::Notes;
use crate::post::{Settled, number};
use crate::problem::{Failed, Problem};
use crate::{context, etag};

/// The response to a batch.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(rename = "BatchResults"))]
pub(crate) struct Outcomes {
    /// Number of results that have a `problem`.
    failed: usize,
    /// In the order of the operations.
    results: Vec<Outcome>,
}

impl Outcomes {
    pub(super) fn new(finished: Vec<Finished>) -> Self {
        let results = Vec::from_iter(finished.into_iter().map(Outcome::from));
        let failed = results.iter().filter(|one| one.problem.is_some()).count();
        Self { failed, results }
    }
}

/// What an operation would have returned as a request of its own.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(rename = "OperationResult"))]
pub(crate) struct Outcome {
    /// 200, 300 or 404 for a get, 200 for an increment, settle or delete_all, 204 for another
    /// write, or the status of the `problem`.
    status: u16,
    /// For a get: the concurrent values; none if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Vec<Found>>,
    /// For a settle: whether the write was applied. If not, it never will be.
    #[serde(skip_serializing_if = "Option::is_none")]
    applied: Option<bool>,
    /// For an increment, also a settled one: the new number.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<i64>,
    /// Present if the key has more values: read it with this context as `after`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more: bool,
    /// Send it with the next write of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    /// The version of a key in a linearizable keyspace, for `if_match`.
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Problem>,
    /// For a delete_all: the number of values, items and elements that were deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    /// For a delete_all that has more to do: send it again with this `cursor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    #[serde(flatten)]
    notes: Notes,
}

impl From<Finished> for Outcome {
    fn from(finished: Finished) -> Self {
        let reply = finished.reply;
        let outcome = match finished.shown {
            Shown::Values { is_page } => typed(reply).map(|reply| Self::read(reply, is_page)),
            Shown::Context => typed(reply).map(|reply| Self::written(&reply)),
            Shown::Number => typed(reply).and_then(|reply| Self::number(&reply)),
            Shown::Settlement => Settled::of(typed(reply)).map(Self::settled),
            Shown::Progress => typed(reply).map(|reply| Self::deleted(&reply)),
        };
        outcome.unwrap_or_else(Self::failed)
    }
}

fn typed<R>(reply: Result<Response, Failed>) -> Result<R, Failed>
where
    R: TryFrom<Response, Error = Failure>,
{
    Ok(reply?.try_into()?)
}

impl Outcome {
    fn new(status: StatusCode, version: Option<u64>) -> Self {
        Self {
            status: status.as_u16(),
            etag: etag::of(version),
            ..Self::default()
        }
    }

    pub(crate) fn read(reply: Values, is_page: bool) -> Self {
        let status = match reply.values.len() {
            // A page has only some of the values of its key, however few it has.
            _ if is_page || reply.more => StatusCode::MULTIPLE_CHOICES,
            0 => StatusCode::NOT_FOUND,
            1 => StatusCode::OK,
            _ => StatusCode::MULTIPLE_CHOICES,
        };
        Self {
            notes: Notes::of(&reply),
            values: Some(reply.values.into_iter().map(Found::from).collect()),
            more: reply.more,
            context: Some(context::text(&reply.context)),
            ..Self::new(status, reply.version)
        }
    }

    fn written(reply: &Values) -> Self {
        Self {
            context: Some(context::text(&reply.context)),
            notes: Notes::of(reply),
            ..Self::new(StatusCode::NO_CONTENT, reply.version)
        }
    }

    fn number(reply: &Values) -> Result<Self, Failed> {
        Ok(Self {
            value: Some(number(reply).ok_or_else(Failure::mismatch)?),
            ..Self::new(StatusCode::OK, reply.version)
        })
    }

    fn settled(settled: Settled) -> Self {
        Self {
            applied: Some(settled.applied),
            value: settled.value,
            ..Self::new(StatusCode::OK, settled.version)
        }
    }

    fn deleted(reply: &Deleted) -> Self {
        let DeletedItems { deleted, cursor } = DeletedItems::of(reply);
        Self {
            deleted: Some(deleted),
            cursor,
            notes: Notes::of_deleted(reply),
            ..Self::new(StatusCode::OK, None)
        }
    }

    fn failed(failed: Failed) -> Self {
        let etag = etag::of(failed.failure.present_version);
        let problem = Problem::from(failed);
        Self {
            etag,
            status: problem.status(),
            problem: Some(problem),
            ..Self::default()
        }
    }
}

/// A value that a batch has read. It has either `text` or `base64`.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(rename = "Value"))]
struct Found {
    /// The value, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// Any other value, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("contentEncoding" = "base64")))]
    base64: Option<String>,
    /// Media type, if the writer gave one.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// Milliseconds since the Unix epoch at which the write was coordinated.
    time_ms: u64,
    /// Milliseconds since the Unix epoch at which the value expires; missing if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

impl From<Value> for Found {
    fn from(value: Value) -> Self {
        let text = String::from_utf8(value.bytes.into());
        let binary = text.as_ref().err();
        Self {
            base64: binary.map(|binary| BASE64.encode(binary.as_bytes())),
            text: text.ok(),
            content_type: value.content_type,
            time_ms: value.time.millis(),
            expires_ms: value.expires_ms,
        }
    }
}
