//! The response to a batch: the outcome of each operation.

use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use dynamokv_api::Value;
use serde::Serialize;

use super::Finished;
use crate::problem::Problem;
use crate::{context, etag};

#[derive(Serialize)]
pub(super) struct Outcomes {
    /// Number of results that have a problem.
    failed: usize,
    results: Vec<Outcome>,
}

impl FromIterator<Outcome> for Outcomes {
    fn from_iter<I: IntoIterator<Item = Outcome>>(outcomes: I) -> Self {
        let results = Vec::from_iter(outcomes);
        let failed = results.iter().filter(|one| one.problem.is_some()).count();
        Self { failed, results }
    }
}

/// What the operation would have returned as a request of its own.
#[derive(Default, Serialize)]
pub(super) struct Outcome {
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Vec<Found>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Problem>,
}

impl From<Finished> for Outcome {
    fn from(finished: Finished) -> Self {
        let reply = match finished.reply {
            Ok(reply) => reply,
            Err(failure) => {
                let etag = etag::of(failure.present_version);
                let problem = Problem::from(failure);
                return Self {
                    status: problem.status(),
                    etag,
                    problem: Some(problem),
                    ..Self::default()
                };
            }
        };
        let status = match reply.values.len() {
            _ if finished.is_write => StatusCode::NO_CONTENT,
            _ if finished.is_page || reply.more => StatusCode::MULTIPLE_CHOICES,
            0 => StatusCode::NOT_FOUND,
            1 => StatusCode::OK,
            _ => StatusCode::MULTIPLE_CHOICES,
        };
        let values = reply.values.into_iter().map(Found::from);
        Self {
            status: status.as_u16(),
            values: (!finished.is_write).then(|| values.collect()),
            more: reply.more,
            context: Some(context::text(&reply.context)),
            etag: etag::of(reply.version),
            problem: None,
        }
    }
}

/// A value that was read, in the fields by which a put writes it.
#[derive(Serialize)]
struct Found {
    #[serde(flatten)]
    bytes: Encoded,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    time_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Encoded {
    Text(String),
    Base64(String),
}

impl From<Value> for Found {
    fn from(value: Value) -> Self {
        Self {
            bytes: match String::from_utf8(value.bytes.into()) {
                Ok(text) => Encoded::Text(text),
                Err(binary) => Encoded::Base64(BASE64.encode(binary.as_bytes())),
            },
            content_type: value.content_type,
            time_ms: value.time.millis(),
            expires_ms: value.expires_ms,
        }
    }
}
