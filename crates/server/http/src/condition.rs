//! Conditional requests for a key (RFC 9110, section 13).
//!
//! A key has no modification date: clocks differ, and a date has whole seconds. So conditions on
//! dates are ignored, except where that would let a write pass unchecked.
//!
//! Only linearizable keys have an etag, which is their version. The context of such a key names its
//! version too, and so is a condition as well.

use std::time::Duration;

use axum::http::header::{IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use axum::http::{HeaderMap, HeaderName};
use dynamokv_api::versions::version_in;
use dynamokv_api::{ErrorKind, Failure, Operation, Reason, Request, Values};
use tokio::time::Instant;

use crate::backend::Backend;
use crate::context::CONTEXT_HEADER;
use crate::etag::Tags;
use crate::path::KeyPath;
use crate::problem::Failed;

/// The conditions of a request. All must hold.
#[derive(Debug)]
pub(crate) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
    /// The version that the context of a linearizable key names.
    seen: Option<u64>,
}

impl Conditions {
    /// Parses the values of `if-match` and `if-none-match`.
    pub(crate) fn parse(
        if_match: Option<&str>,
        if_none_match: Option<&str>,
    ) -> Result<Self, Failure> {
        let tags = |name: HeaderName, text: Option<&str>| {
            let malformed = || {
                Failure::malformed(format!(
                    "{name}: neither `*` nor a list of tags; send the etag of a linearizable key with its quotes"
                ))
            };
            let tags = text.map(|text| Tags::parse(text).ok_or_else(malformed));
            tags.transpose()
        };
        Ok(Self {
            if_match: tags(IF_MATCH, if_match)?,
            if_none_match: tags(IF_NONE_MATCH, if_none_match)?,
            seen: None,
        })
    }

    pub(crate) fn of_read(headers: &HeaderMap) -> Result<Self, Failure> {
        let mut conditions = Self::parse(joined(headers, IF_MATCH).as_deref(), None)?;
        // A malformed `if-none-match` is ignored: the whole value is always a correct answer to it.
        let cached = joined(headers, IF_NONE_MATCH);
        conditions.if_none_match = cached.and_then(|text| Tags::parse(&text));
        Ok(conditions)
    }

    pub(crate) fn of_write(headers: &HeaderMap) -> Result<Self, Failure> {
        let if_match = joined(headers, IF_MATCH);
        if if_match.is_none() && headers.contains_key(IF_UNMODIFIED_SINCE) {
            return Err(Failure::malformed(
                "if-unmodified-since: keys have no modification date; send `if-match` with the etag of a linearizable key, or else the dynamokv-context of a read",
            ));
        }
        let if_none_match = joined(headers, IF_NONE_MATCH);
        Self::parse(if_match.as_deref(), if_none_match.as_deref())
    }

    /// Adds that the key must be as it was read, if the context is that of a linearizable key.
    pub(crate) fn with_context(mut self, context: &[u8], path: &KeyPath) -> Self {
        // With `if-none-match: *` the context is ignored. Earlier releases name a version in the
        // context of a missing key too, and clients send that back when they create the key.
        if path.sort.is_none() && self.if_none_match != Some(Tags::Any) {
            self.seen = version_in(context, &path.keyspace, &path.key);
        }
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none() && self.seen.is_none()
    }

    /// Returns whether the caller of a read that has found one value has that value already.
    ///
    /// # Errors
    /// `if-match` does not hold.
    pub(crate) fn is_cached(&self, version: Option<u64>) -> Result<bool, Failure> {
        let matches = |tags: &Option<Tags>| tags.as_ref().map(|tags| tags.match_key(version));
        if matches(&self.if_match) != Some(false) {
            return Ok(matches(&self.if_none_match) == Some(true));
        }
        let message = match version {
            Some(version) => format!("if-match: the key has the etag \"{version}\""),
            None => "if-match: only the keys of a linearizable keyspace have an etag".to_owned(),
        };
        let mut failure = Failure::new(ErrorKind::Precondition, Reason::VersionDiffers, message);
        failure.present_version = version;
        Err(failure)
    }

    /// Sends a write that takes effect only while the conditions hold.
    ///
    /// A store compares one version. If several are allowed, a refusal names the present one, and
    /// the write is sent again for that. So the check is atomic, and needs no role to read.
    pub(crate) async fn write(
        &self,
        backend: &Backend,
        request: Request,
    ) -> Result<Values, Failed> {
        if self.is_empty() {
            return match &request.operation {
                Operation::Mutation(mutation) if mutation.action.needs_linearizable() => {
                    backend.send_linearizable(request).await
                }
                _ => Ok(backend.send(request).await?),
            };
        }

        let began = Instant::now();
        let only = self.only_version();
        // If several versions are allowed, the first attempt only learns the present one.
        let mut version = only.unwrap_or(NO_VERSION);
        let mut waited = Duration::ZERO;
        loop {
            let mut attempt = request.clone();
            // This takes the time of the earlier attempts off the timeout.
            attempt.charge(waited)?;
            if let Operation::Mutation(mutation) = &mut attempt.operation {
                // A key recognizes a retry by its idempotency key together with the version that it
                // requires. This loop may require another version in a retry.
                if only.is_none() && !mutation.attempt.idempotency_key.is_empty() {
                    return Err(Failure::malformed(
                        "idempotency-key: the condition allows several versions, so a retry could \
                         be applied again; send `if-match` with one etag, or no idempotency key",
                    )
                    .into());
                }
                mutation.if_version = Some(version);
                // A write that requires `NO_VERSION` is never applied, so it counts as no retry.
                mutation.attempt.repeated &= version != NO_VERSION;
            }

            let failed = match backend.send_linearizable(attempt).await {
                Ok(written) => return Ok(written),
                Err(failed) => failed,
            };

            // A missing value is refused whatever the version.
            let may_pass = only.is_none() && failed.failure.reason != Reason::NotFound;
            version = match failed.failure.present_version {
                Some(present) if may_pass && self.allow(present) => present,
                _ => return Err(self.named_in(failed)),
            };

            waited = began.elapsed();
            if waited >= request.timeout.unwrap_or(CONTENDED_MAX) {
                let message = "other writes of the key came first each time; the request had no effect, retry with backoff";
                let kind = ErrorKind::Overloaded;
                let reason = Reason::Overloaded;
                return Err(Failure::new(kind, reason, message).into());
            }
        }
    }

    /// Returns whether the conditions hold for a linearizable key; its version is 0 if it does not
    /// exist.
    fn allow(&self, version: u64) -> bool {
        let matches = |tags: &Tags| version > 0 && tags.match_key(Some(version));
        self.if_match.as_ref().is_none_or(matches)
            && !self.if_none_match.as_ref().is_some_and(matches)
            && self.seen.is_none_or(|seen| seen == version)
    }

    /// Returns the one version for which the conditions hold: `NO_VERSION` if they hold for none,
    /// and `None` if for several.
    fn only_version(&self) -> Option<u64> {
        let named: &[u64] = match (&self.if_match, &self.if_none_match) {
            _ if self.seen.is_some() => self.seen.as_slice(),
            (Some(Tags::Versions(versions)), _) => versions,
            (_, Some(Tags::Any)) => &[0],
            _ => return None,
        };
        let mut allowed = named.iter().filter(|version| self.allow(**version));
        let first = allowed.next().copied().unwrap_or(NO_VERSION);
        allowed.next().is_none().then_some(first)
    }

    /// Names the header where the store names its own field.
    fn named_in(&self, mut failed: Failed) -> Failed {
        let message = &mut failed.failure.message;
        *message = message.replace("if_version:", &format!("{}:", self.header()));
        failed
    }

    /// The name of the header that has a condition, unless they [are empty](Self::is_empty).
    pub(crate) fn header(&self) -> &'static str {
        match (&self.if_match, &self.if_none_match) {
            (Some(_), _) => "if-match",
            (None, Some(_)) => "if-none-match",
            (None, None) => CONTEXT_HEADER,
        }
    }
}

/// Returns all headers of a name as one list.
fn joined(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    let values = headers.get_all(name).iter();
    let texts = values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    texts.reduce(|list, text| list + "," + &text)
}

/// No key has this version, so a write that requires it only learns the present one.
const NO_VERSION: u64 = u64::MAX;
/// Longest time for which a write without a timeout is sent again.
const CONTENDED_MAX: Duration = Duration::from_secs(10);
