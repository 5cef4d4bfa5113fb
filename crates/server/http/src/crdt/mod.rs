//! Runs the HTTP requests for counters, sets and maps. A request comes as a [`url`], or as [`json`]
//! if it is too long for one. Both become a [`Call`], and have the same [`result`].

pub(crate) mod json;
pub(crate) mod result;
pub(crate) mod url;

use std::time::Duration;

use axum::Json;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use dynamokv_api::Failure;
use dynamokv_api::crdt::{Action, Crdt, Elements, Entry, Expiry, Kind};
use serde::Deserialize;
use tokio::time::Instant;

use self::result::CrdtResult;
use crate::backend::Backend;
use crate::notes::Notes;
use crate::path::KeyPath;
use crate::problem::Problem;
use crate::query::Mode;
use crate::{CONTEXT_HEADER, body, cursor, retry};

/// What a request for a counter, set or map does.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(rename = "CrdtOp"))]
#[serde(rename_all = "lowercase")]
enum Op {
    Types,
    Get,
    List,
    Size,
    Add,
    Put,
    Remove,
    Delete,
    Expire,
    Persist,
    Ttl,
}

impl Op {
    fn has_type(self) -> bool {
        !matches!(self, Self::Types | Self::Ttl)
    }
}

/// The query parameters of both spellings. Each route refuses those that it does not take.
#[derive(Deserialize)]
struct Options {
    r: Option<u32>,
    w: Option<u32>,
    #[serde(default)]
    mode: Mode,
    timeout_ms: Option<u32>,
    #[serde(default, deserialize_with = "crate::flag::parse")]
    repeated: bool,
    age_ms: Option<u64>,
}

/// A request whose fields are decoded, but not yet checked against its `op`.
struct Call {
    path: KeyPath,
    kind: Option<Kind>,
    op: Op,
    entries: Vec<Entry>,
    amount: Option<i64>,
    from: Option<Bytes>,
    cursor: Option<String>,
    limit: Option<u32>,
    ttl_ms: Option<u64>,
}

impl Call {
    async fn run(
        mut self,
        backend: &Backend,
        uri: &Uri,
        headers: &HeaderMap,
        options: Options,
        received: Instant,
    ) -> Result<Response, Problem> {
        self.check_unused(headers)?;
        let mut crdt = Crdt::new(self.kind, self.take_action()?);
        let idempotency_key = retry::idempotency_key(headers)?;
        crdt.attempt = retry::attempt(idempotency_key, options.repeated, options.age_ms)?;
        crdt.check()?;

        let quorum = match crdt.action.method().is_write() {
            true => options.w,
            false => options.r,
        };
        let mut request = self.path.request(crdt, quorum, options.timeout_ms);
        request.mode = options.mode.into();
        // A write gets the deadline of the headers, after which a delayed attempt is refused.
        retry::limit_removal(&mut request, headers)?;
        // This takes the time for which the body was read off the timeout.
        request.charge(received.elapsed())?;
        let found: Elements = backend.send(request).await?;

        let notes = Notes {
            degraded: found.degraded,
            clock_ms: found.clock_ms,
            ..Notes::default()
        };
        body::encode(backend, uri, result::bytes_of(&found), move || {
            notes.add_to(Json(CrdtResult::new(self.kind, self.op, found)).into_response())
        })
        .await
    }

    /// Refuses a field that the request would ignore.
    fn check_unused(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let is_range = matches!(self.op, Op::List | Op::Size | Op::Delete);
        let takes_names = matches!(self.op, Op::Get | Op::Add | Op::Put | Op::Remove);
        let takes_ttl = matches!(self.op, Op::Put | Op::Expire);
        let fields = [
            ("members or fields", !self.entries.is_empty(), takes_names),
            ("amount", self.amount.is_some(), self.op == Op::Add),
            ("from", self.from.is_some(), is_range),
            ("cursor", self.cursor.is_some(), is_range),
            ("limit", self.limit.is_some(), self.op == Op::List),
            ("ttl_ms", self.ttl_ms.is_some(), takes_ttl),
            (CONTEXT_HEADER, headers.contains_key(CONTEXT_HEADER), false),
        ];

        match fields.iter().find(|(_, given, used)| *given && !used) {
            Some((name, ..)) => Err(Failure::malformed(format!(
                "{name}: not allowed in this request; see /openapi.json"
            ))),
            None => Ok(()),
        }
    }

    fn take_action(&mut self) -> Result<Action, Problem> {
        let next = cursor::next_name(self.cursor.as_deref().unwrap_or_default())?;
        // A cursor never widens the range.
        let from = self.from.take().unwrap_or_default().max(next);

        let mut names = Vec::from_iter(self.entries.iter().map(|entry| entry.name.clone()));
        // A counter is the one element with the empty name.
        if self.kind == Some(Kind::Counter) && names.is_empty() {
            names.push(Bytes::new());
        }

        let ttl = self.ttl_ms.map(Duration::from_millis);
        Ok(match self.op {
            Op::Types | Op::Ttl => Action::Kinds,
            Op::Get => Action::Get(names),
            Op::List => Action::List {
                from,
                limit: self.limit,
            },
            Op::Size => Action::Size { from },
            Op::Add => Action::Add {
                name: only_field(&names)?,
                amount: self.amount.ok_or_else(|| Failure::malformed(NO_AMOUNT))?,
            },
            Op::Put => Action::Put {
                entries: std::mem::take(&mut self.entries),
                ttl,
            },
            Op::Remove => Action::Remove(names),
            Op::Delete => Action::Delete { from },
            Op::Expire => {
                let ttl = ttl.ok_or_else(|| Failure::malformed(NO_TTL))?;
                Action::Expire(Expiry::After(ttl))
            }
            Op::Persist => Action::Expire(Expiry::Never),
        })
    }
}

fn only_field(names: &[Bytes]) -> Result<Bytes, Failure> {
    match names {
        [name] => Ok(name.clone()),
        _ => Err(Failure::malformed(format!(
            "field: {} are named, but this request needs exactly one",
            names.len()
        ))),
    }
}

const NO_TTL: &str = "ttl_ms: missing; give the time until the key expires, or use `persist`";
const NO_AMOUNT: &str = "amount: missing; write `?add=1`, or `\"amount\": \"1\"` in JSON";
