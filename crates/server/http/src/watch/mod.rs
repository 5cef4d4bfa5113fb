//! Runs watches over HTTP, as long polls. A request comes as a [`url`], or as [`json`] if it is too
//! long for one. Both become a [`Call`], and have the same [`result`].
//!
//! A *watch* is a read that waits until its result changes. Its *token* records the result that the
//! caller has seen.

pub(crate) mod json;
pub(crate) mod parking;
pub(crate) mod result;
pub(crate) mod url;
pub(crate) mod waiters;

use std::convert::Infallible;
use std::time::Duration;

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Kind};
use dynamokv_api::{Failure, Get, Operation, Range, Reason, Watch, Watched};
use serde::Deserialize;

use self::result::WatchResult;
use crate::backend::Backend;
use crate::path::KeyPath;
use crate::prefer::prefers;
use crate::problem::Problem;
use crate::query::Mode;
use crate::{body, context};

/// What is watched of a key: its values or one item (the default), a page of its items, or its
/// counter, set or map.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
enum WatchType {
    #[default]
    Key,
    Range,
    Counter,
    Set,
    Map,
}

impl WatchType {
    fn crdt_kind(self) -> Option<Kind> {
        match self {
            Self::Key | Self::Range => None,
            Self::Counter => Some(Kind::Counter),
            Self::Set => Some(Kind::Set),
            Self::Map => Some(Kind::Map),
        }
    }
}

/// The query parameters of both spellings. They hold for each read.
#[derive(Deserialize)]
struct Options {
    r: Option<u32>,
    #[serde(default)]
    mode: Mode,
    timeout_ms: Option<u32>,
}

const OPTIONS: &[&str] = &["r", "mode", "timeout_ms"];

/// Whether the caller waits to take the key, as for a lock, so that such watches are woken one
/// after the other. It comes in the header `prefer`, since release 0.1.1 refuses an unknown field.
pub(crate) struct InTurn(bool);

impl<S: Sync> FromRequestParts<S> for InTurn {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(prefers(&parts.headers, "in-turn")))
    }
}

/// A request whose fields are decoded, but not yet checked against its type.
struct Call {
    path: KeyPath,
    kind: WatchType,
    token: Option<String>,
    wait_ms: Option<u64>,
    from: Option<Bytes>,
    to: Option<Bytes>,
    reverse: bool,
    limit: Option<u32>,
    names: Option<Vec<Bytes>>,
}

impl Call {
    async fn run(
        mut self,
        backend: &Backend,
        uri: &Uri,
        options: Options,
        InTurn(in_turn): InTurn,
    ) -> Result<Response, Problem> {
        self.check_unused()?;
        // A token is encoded like a causal context, in base64.
        let token = context::parse("token", self.token.take().unwrap_or_default().as_bytes());
        let token = token.map_err(|_| Problem::bad_request(BAD_TOKEN))?;

        let mut watch = Watch::new(self.take_read(), token);
        watch.wait = self.wait_ms.map_or(watch.wait, Duration::from_millis);
        watch.in_turn = in_turn;
        let mut request = self.path.request(watch, options.r, options.timeout_ms);
        request.mode = options.mode.into();
        let watched: Watched = backend.send(request).await.map_err(problem)?;

        body::encode(backend, uri, result::bytes_of(&watched), move || {
            let result = WatchResult::new(watched, self.kind, self.reverse);
            result.map(Json).into_response()
        })
        .await
    }

    /// Refuses a field that the request would ignore.
    fn check_unused(&self) -> Result<(), Failure> {
        let is_range = self.kind == WatchType::Range;
        let has_elements = matches!(self.kind, WatchType::Set | WatchType::Map);
        let is_page = is_range || (has_elements && self.names.is_none());
        let fields = [
            (
                "sort",
                self.path.sort.is_some(),
                self.kind == WatchType::Key,
            ),
            ("members or fields", self.names.is_some(), has_elements),
            ("from", self.from.is_some(), is_page),
            ("limit", self.limit.is_some(), is_page),
            ("to", self.to.is_some(), is_range),
            ("reverse", self.reverse, is_range),
        ];

        match fields.iter().find(|(_, given, used)| *given && !used) {
            Some((name, ..)) => Err(Failure::malformed(format!(
                "{name}: not allowed for this `type` of watch; the types are `key` (the default), \
                 `range`, `counter`, `set` and `map`"
            ))),
            None => Ok(()),
        }
    }

    fn take_read(&mut self) -> Operation {
        let from = self.from.take().unwrap_or_default();
        let limit = self.limit;

        let action = match (self.kind, self.names.take()) {
            (WatchType::Key, _) => return Get::default().into(),
            (WatchType::Range, _) => {
                let mut range = Range::default();
                range.from = from;
                range.to = self.to.take().unwrap_or_default();
                range.reverse = self.reverse;
                range.limit = limit;
                return range.into();
            }
            // A counter is the one element with the empty name.
            (WatchType::Counter, _) => Action::Get(vec![Bytes::new()]),
            (WatchType::Set | WatchType::Map, Some(names)) => Action::Get(names),
            (WatchType::Set | WatchType::Map, None) => Action::List { from, limit },
        };
        Crdt::new(self.kind.crdt_kind(), action).into()
    }
}

fn problem(failure: Failure) -> Problem {
    match failure.reason {
        Reason::FeatureOff => Problem::of(StatusCode::NOT_IMPLEMENTED, failure),
        _ => failure.into(),
    }
}

const BAD_TOKEN: &str = "token: not base64url; send the watch token of the last response \
    unchanged, or leave it out";
