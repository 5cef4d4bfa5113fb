//! Errors as responses in the format of RFC 9457, with the outcome of the request.

use axum::http::header::{ACCEPT_ENCODING, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use dynamokv_api::{ErrorKind as Kind, Failure, Reason};
use serde::Serialize;

use crate::etag;

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Problem {
    /// The status code.
    #[cfg_attr(test, schemars(with = "i32", range(min = 400, max = 599)))]
    status: u16,
    /// The name of the status.
    title: &'static str,
    /// The cause, and what to do.
    detail: Box<str>,
    /// The effect of the request.
    outcome: Outcome,
    /// The cause for programs, such as `version_differs`; missing if it has no name.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    /// The limit that was exceeded, in the unit of the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
    /// The version of a linearizable key that has refused the write; 0 if it does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    present_version: Option<u64>,
    /// With `out_of_bounds` for an increment: the number that it found, in decimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    present_number: Option<Box<str>>,
    /// The clock of the cluster in milliseconds since the Unix epoch, for `dynamokv-deadline-ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_ms: Option<u64>,
    /// The idempotency key that the server has chosen for an increment or a write with a condition,
    /// if the outcome is unknown. Retry or settle the write with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    idempotency_key: Option<Box<str>>,
}

/// The effect of a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// Nothing was changed, and nothing will be.
    NotApplied,
    /// A write may be applied now or later: retry it with its idempotency key, or settle it.
    Unknown,
}

impl Outcome {
    pub(crate) fn of(failure: &Failure) -> Self {
        match failure.kind {
            Kind::Invalid
            | Kind::Precondition
            | Kind::NotApplied
            | Kind::Overloaded
            | Kind::Denied => Self::NotApplied,
            _ => Self::Unknown,
        }
    }
}

impl Problem {
    /// Creates a problem of a request that had no effect.
    pub(crate) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self {
            status: status.as_u16(),
            title: status.canonical_reason().unwrap_or("Failure"),
            detail: detail.into().into_boxed_str(),
            outcome: Outcome::NotApplied,
            reason: None,
            limit: None,
            present_version: None,
            present_number: None,
            clock_ms: None,
            idempotency_key: None,
        }
    }

    /// Creates the problem of a failure.
    pub(crate) fn of(status: StatusCode, failure: Failure) -> Self {
        Self {
            outcome: Outcome::of(&failure),
            reason: (failure.reason != Reason::Other).then(|| failure.reason.name()),
            limit: failure.limit,
            present_version: failure.present_version,
            present_number: failure.present_number.map(|it| it.to_string().into()),
            clock_ms: failure.clock_ms,
            ..Self::new(status, failure.message)
        }
    }

    pub(crate) fn status(&self) -> u16 {
        self.status
    }

    /// Returns the body of the response.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        // The problem has only strings and numbers, so serialization cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub(crate) fn bad_request(detail: impl Into<String>) -> Self {
        Failure::malformed(detail).into()
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        let status = match failure.kind {
            _ if failure.reason == Reason::VersionDiffers => StatusCode::PRECONDITION_FAILED,
            _ if failure.reason == Reason::ContextRequired => StatusCode::PRECONDITION_REQUIRED,
            _ if failure.reason == Reason::Unauthenticated => StatusCode::UNAUTHORIZED,
            _ if failure.reason == Reason::NotFound => StatusCode::NOT_FOUND,
            Kind::Invalid => StatusCode::BAD_REQUEST,
            Kind::Precondition => StatusCode::CONFLICT,
            Kind::NotApplied => StatusCode::SERVICE_UNAVAILABLE,
            Kind::Unknown => StatusCode::GATEWAY_TIMEOUT,
            Kind::Overloaded => StatusCode::TOO_MANY_REQUESTS,
            Kind::Denied => StatusCode::FORBIDDEN,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::of(status, failure)
    }
}

/// A write that has failed.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) failure: Failure,
    /// The idempotency key, if the outcome is unknown and the caller has sent none.
    pub(crate) chosen_key: Option<Box<str>>,
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Self {
        Self {
            failure,
            chosen_key: None,
        }
    }
}

impl From<Failed> for Problem {
    fn from(
        Failed {
            failure,
            chosen_key,
        }: Failed,
    ) -> Self {
        let mut problem = Self::from(failure);
        if let Some(key) = &chosen_key {
            problem.detail = format!(
                "{}; send `idempotency-key: {key}` and `age_ms` in a retry, or in \
                 `POST ...?settle`",
                problem.detail
            )
            .into();
        }
        problem.idempotency_key = chosen_key;
        problem
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status);
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = self.to_json();
        let mut response =
            (status, [(CONTENT_TYPE, "application/problem+json")], body).into_response();
        let header = match status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => (RETRY_AFTER, "1"),
            StatusCode::UNSUPPORTED_MEDIA_TYPE => (ACCEPT_ENCODING, "identity"),
            StatusCode::UNAUTHORIZED => (WWW_AUTHENTICATE, "Bearer realm=\"dynamokv\""),
            _ => return etag::tagged(response, self.present_version),
        };
        let (name, value) = header;
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_kinds_have_their_status_and_outcome() {
        let table = [
            (Kind::Invalid, 400, Outcome::NotApplied),
            (Kind::Precondition, 409, Outcome::NotApplied),
            (Kind::NotApplied, 503, Outcome::NotApplied),
            (Kind::Unknown, 504, Outcome::Unknown),
            (Kind::Overloaded, 429, Outcome::NotApplied),
            (Kind::Damaged, 500, Outcome::Unknown),
            (Kind::Internal, 500, Outcome::Unknown),
            (Kind::Denied, 403, Outcome::NotApplied),
        ];
        for (kind, status, outcome) in table {
            let problem = Problem::from(Failure::new(kind, Reason::Other, ""));
            assert_eq!(
                (problem.status, problem.outcome),
                (status, outcome),
                "{kind:?}"
            );
        }
    }
}
