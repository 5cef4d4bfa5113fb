//! Classifies an error of `object_store`: why an S3 request has failed, and whether another attempt
//! may succeed.

use std::error::Error;
use std::{io, iter};

use object_store::client::{HttpError, HttpErrorKind};

use super::timeout::Cause;

/// `object_store` keeps the type with the status private. Its text begins with these words.
const BEFORE_STATUS: &str = "Server returned non-2xx status code: ";

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) cause: Cause,
    /// The HTTP status, if the server has answered.
    pub(super) status: Option<u16>,
    pub(super) reason: String,
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let innermost = chain(&error).last().unwrap_or(&error).to_string();
        if let Some(answer) = innermost.strip_prefix(BEFORE_STATUS) {
            return Self::answered(answer);
        }

        let mut reason = error.to_string();
        if !reason.contains(&innermost) {
            reason = format!("{reason}: {innermost}");
        }

        let cause = match find(&error) {
            Some(rustls::Error::InvalidCertificate(_)) => {
                reason.push_str(
                    "; check the endpoint, or set AWS_CA_BUNDLE to the certificate of \
                    its CA",
                );
                Cause::Permanent
            }
            _ => cause_without_answer(&error),
        };
        Self {
            cause,
            status: None,
            reason,
        }
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.reason
    }
}

impl Failure {
    /// Reads an answer such as `503 Service Unavailable: BODY`.
    fn answered(answer: &str) -> Self {
        let (status_line, body) = answer.split_once(": ").unwrap_or((answer, ""));
        let status = status_line.get(..3).and_then(|digits| digits.parse().ok());
        let code = element(body, "Code");

        let cause = match (status, code) {
            // The store lacks the operation, or is full.
            (Some(501 | 507), _) => Cause::Permanent,
            (Some(408 | 429 | 500..), _) | (_, Some("RequestTimeout")) => Cause::Transient,
            _ => Cause::Permanent,
        };

        let mut reason = format!("the server answers {}", code.unwrap_or(status_line));
        // A proxy answers in plain text, or with a page that says no more than the status.
        let plain = body.lines().next().filter(|_| !body.contains('<'));
        if let Some(message) = element(body, "Message").or(plain) {
            reason = format!("{reason}: {message}");
        }
        Self {
            cause,
            status,
            reason,
        }
    }
}

/// Classifies a failure that has no HTTP status.
fn cause_without_answer(error: &object_store::Error) -> Cause {
    use io::ErrorKind::{ConnectionReset, UnexpectedEof};

    // A reset during the TLS handshake has the kind `Connect`, although a server listens.
    let is_reset = chain(error)
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| matches!(error.kind(), ConnectionReset | UnexpectedEof));

    match find(error).map(HttpError::kind) {
        None => Cause::Permanent,
        Some(HttpErrorKind::Request | HttpErrorKind::Interrupted) => Cause::Transient,
        Some(_) if is_reset => Cause::Transient,
        Some(_) => Cause::Unreachable,
    }
}

/// Returns an error and all of its sources.
fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| {
        match error.downcast_ref::<io::Error>() {
            // The `source` of an I/O error skips the error that it wraps.
            Some(wrapper) => Some(wrapper.get_ref()?),
            None => error.source(),
        }
    })
}

fn find<E: Error + 'static>(error: &object_store::Error) -> Option<&E> {
    chain(error).find_map(|error| error.downcast_ref())
}

/// Returns the text of the first XML element with this name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}
