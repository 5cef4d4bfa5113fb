//! Keeps degraded results from the clients for Python and TypeScript that do not know their mark.
//!
//! Their programs would take a value that the read has missed for absent, and overwrite it. These
//! clients send no version, so they are recognised by the form of their requests.

use axum::http::header::{ACCEPT, PRAGMA, USER_AGENT};
use axum::http::{HeaderMap, Uri};
use dynamokv_api::{Action, ErrorKind, Failure, Get, Method, Operation, Reason, Request, Response};

use crate::path::query_value;
use crate::repeat::DEADLINE_HEADER;

/// The degraded results that a caller does not get.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Withheld {
    Nothing,
    /// Ranges and last-writer values. The caller may be an older client whose headers a proxy has
    /// changed.
    Destructive,
    All,
}

impl Withheld {
    /// Judges a request for one key or range.
    pub(crate) fn of_request(uri: &Uri, headers: &HeaderMap) -> Self {
        let accept = headers.get(ACCEPT);
        let accepts_only_json = accept.is_some_and(|accept| accept == "application/json");
        if !accepts_only_json || query_value(uri, "key").is_none() {
            Self::Nothing
        } else if is_from_a_client(uri, headers) {
            Self::All
        } else {
            Self::Destructive
        }
    }

    /// Judges a batch of so many operations. Without a put or delete, the clients of preview 4 send
    /// the same bytes as the older ones, but they [split](crate::batch::outcome) it.
    pub(crate) fn of_batch(uri: &Uri, headers: &HeaderMap, body: &[u8], count: usize) -> Self {
        let start = &body[..body.len().min(FIRST_KEY_BYTES)];
        let is_older = headers.get(ACCEPT).is_none_or(|accept| accept == "*/*")
            && !headers.contains_key(DEADLINE_HEADER)
            && is_from_a_client(uri, headers)
            && String::from_utf8_lossy(start).contains("key_base64")
            && (count > 1 || body.len() > SINGLE_BYTES_MIN);
        if is_older { Self::All } else { Self::Nothing }
    }

    /// Returns a read that shows whether a delete would be degraded. Failing the delete afterwards
    /// is not enough: its retry finds the tombstone on the stand-ins, and succeeds.
    pub(crate) fn read_before(self, request: &Request) -> Option<Request> {
        let Operation::Mutation(mutation) = &request.operation else {
            return None;
        };
        let deletes_unread = matches!(&mutation.action, Action::Delete(delete) if delete.replace);
        if self != Self::All || !deletes_unread {
            return None;
        }

        let mut read = request.clone();
        read.operation = Get::default().into();
        read.quorum = None;
        read.timeout = request.timeout.map(|timeout| timeout / 2);
        Some(read)
    }

    /// Fails if the caller must not get this response.
    pub(crate) fn check(self, method: Method, response: &Response) -> Result<(), Failure> {
        let is_withheld = match response {
            _ if self == Self::Nothing => false,
            Response::Items(page) => page.degraded,
            Response::Values(reply) if self == Self::All => reply.degraded,
            Response::Values(reply) => reply.degraded && reply.last_writer && !method.is_write(),
            _ => false,
        };
        if !is_withheld {
            return Ok(());
        }

        // A write has replaced the values that it found, and perhaps not all.
        let kind = match method.is_write() {
            true => ErrorKind::Unknown,
            false => ErrorKind::NotApplied,
        };
        Err(Failure::new(kind, Reason::Unreadable, WITHHELD))
    }
}

/// Both clients always send a timeout. That for Python names no agent, and that for TypeScript turns
/// the cache of `fetch` off.
fn is_from_a_client(uri: &Uri, headers: &HeaderMap) -> bool {
    let has_their_headers = !headers.contains_key(USER_AGENT) || headers.contains_key(PRAGMA);
    has_their_headers && query_value(uri, "timeout_ms").is_some()
}

/// Returns whether a read has failed only because its result was withheld.
pub(crate) fn is_withheld_read(failure: &Failure) -> bool {
    failure.kind == ErrorKind::NotApplied && failure.message == WITHHELD
}

const WITHHELD: &str = "too few replicas have answered; retry later. To get a degraded result, \
    upgrade the client, or send `Accept: application/json, application/problem+json`. Once no \
    client of preview 3 or earlier remains, `dynamokv settings withhold-degraded=off` gives one to \
    all reads, ranges, deletes and batches";
/// The clients name the first key of a batch within these.
const FIRST_KEY_BYTES: usize = 64;
/// The older clients make a batch of one operation only if its key does not fit a URL.
const SINGLE_BYTES_MIN: usize = 28_000;
