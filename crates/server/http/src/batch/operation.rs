//! Parses the JSON body of a batch into requests for the store.
//!
//! To *touch* a key is to renew its TTL. To *settle* a write with an unknown outcome is to get its
//! result, or the promise that it will never be applied. The doc comments of the JSON types become
//! the descriptions in `openapi.json`.

use std::time::Duration;

use axum::Json;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use dynamokv_api::{
    self as api, Action, Delete, DeleteKey, Failure, Get, Increment, Mutation, Put, Request,
};
use serde::Deserialize;

use super::{BatchOptions, OPERATIONS_MAX};
use crate::condition::Conditions;
use crate::listed::Listed;
use crate::path::KeyPath;
use crate::{context, cursor, retry};

/// A well-formed operation.
pub(super) struct Operation {
    op: Op,
    pub(super) request: Request,
    pub(super) conditions: Conditions,
}

/// What the response tells of an operation that has succeeded.
pub(super) enum Shown {
    /// The values of a key, or a later page of them.
    Values { is_page: bool },
    /// The context for the next write.
    Context,
    /// The number in the key.
    Number,
    /// Whether an earlier write was applied.
    Settlement,
    /// How far the delete of all data of the key has come.
    Progress,
}

impl Operation {
    pub(super) fn shown(&self) -> Shown {
        match self.op {
            Op::Get => Shown::Values {
                is_page: self.is_page(),
            },
            Op::Put | Op::Delete | Op::Touch => Shown::Context,
            Op::Increment => Shown::Number,
            Op::Settle => Shown::Settlement,
            Op::DeleteAll => Shown::Progress,
        }
    }

    pub(super) fn deletes_all(&self) -> bool {
        self.op == Op::DeleteAll
    }

    fn is_page(&self) -> bool {
        matches!(&self.request.operation, api::Operation::Get(get) if !get.after.is_empty())
    }
}

/// Parses the body of a batch.
pub(super) fn parse_all(
    body: &[u8],
    keyspace: &str,
    options: &BatchOptions,
) -> Result<Vec<Operation>, Failure> {
    let parsed = Json::<Batch>::from_bytes(body);
    let Json(batch) = parsed.map_err(|rejection| Failure::malformed(rejection.body_text()))?;
    let listed = batch.operations.within_limit("operations", "batch")?;
    let operations = listed.into_iter().enumerate().map(|(index, fields)| {
        let operation = fields.into_operation(keyspace, options);
        operation.map_err(|failure| Failure::malformed(format!("operations[{index}].{failure}")))
    });
    operations.collect()
}

/// Operations on the keys of one keyspace.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `operations`")]
pub(crate) struct Batch {
    #[cfg_attr(test, schemars(with = "Vec<Fields>", length(max = OPERATIONS_MAX)))]
    operations: Listed<Fields, OPERATIONS_MAX>,
}

/// What an operation does.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum Op {
    Get,
    Put,
    Delete,
    Touch,
    Increment,
    Settle,
    DeleteAll,
}

/// One operation of a batch. It needs `key` or `key_base64`, and a put needs `text` or `base64`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(rename = "Operation"))]
#[serde(deny_unknown_fields, expecting = "an object with `op` and `key`")]
struct Fields {
    op: Op,
    /// The key as plain text.
    key: Option<String>,
    /// The key in base64.
    #[cfg_attr(test, schemars(extend("contentEncoding" = "base64")))]
    key_base64: Option<String>,
    /// The sort key of an item as plain text.
    sort: Option<String>,
    /// The sort key in base64.
    #[cfg_attr(test, schemars(extend("contentEncoding" = "base64")))]
    sort_base64: Option<String>,
    /// For a get: the context of the last page, if that had `more`.
    #[cfg_attr(test, schemars(pattern(crate::context::PATTERN)))]
    after: Option<String>,
    /// For a put: the value as plain text.
    text: Option<String>,
    /// For a put: the value in base64.
    #[cfg_attr(test, schemars(extend("contentEncoding" = "base64")))]
    base64: Option<String>,
    /// For a put: the media type of the value.
    content_type: Option<String>,
    /// For a put, touch or increment: as the parameter `ttl_ms`.
    ttl_ms: Option<u64>,
    /// For a put: as the parameter `keep_ttl`.
    keep_ttl: Option<bool>,
    /// For a write: as the header `dynamokv-context`.
    #[cfg_attr(test, schemars(pattern(crate::context::PATTERN)))]
    context: Option<String>,
    /// For a put or delete: as the parameter `replace`.
    replace: Option<bool>,
    /// For a write: as the header `if-match`.
    if_match: Option<String>,
    /// For a write: as the header `if-none-match`.
    if_none_match: Option<String>,
    /// For a write: as the header `idempotency-key`.
    #[cfg_attr(test, schemars(length(min = 1, max = 64)))]
    idempotency_key: Option<String>,
    /// For a write: as the parameter `repeated`.
    repeated: Option<bool>,
    /// For a write or settle: as the parameter `age_ms`.
    age_ms: Option<u64>,
    /// For an increment: the amount; 1 by default.
    by: Option<i64>,
    /// For an increment: as the parameter `min`.
    min: Option<i64>,
    /// For an increment: as the parameter `max`.
    max: Option<i64>,
    /// For a delete_all: the `cursor` of the last result.
    cursor: Option<String>,
}

impl Fields {
    fn into_operation(
        mut self,
        keyspace: &str,
        options: &BatchOptions,
    ) -> Result<Operation, Failure> {
        self.check_unused()?;
        let key = bytes(self.key.take(), ("key_base64", self.key_base64.take()))?;
        let path = KeyPath {
            keyspace: keyspace.to_owned(),
            key: key.ok_or_else(|| Failure::malformed("key: missing"))?,
            sort: bytes(self.sort.take(), ("sort_base64", self.sort_base64.take()))?,
        };

        let context = context::parse(
            "context",
            self.context.take().unwrap_or_default().as_bytes(),
        )?;
        let conditions =
            Conditions::parse(self.if_match.as_deref(), self.if_none_match.as_deref())?
                .with_context(&context, &path);
        // Only a put or a delete replaces the values that a context covers. Other writes can use a
        // context only as a condition, which `with_context` has made of that of a linearizable key.
        let replaces = matches!(self.op, Op::Put | Op::Delete);
        if !replaces && !context.is_empty() && conditions.is_empty() {
            let message = "context: not allowed with this `op`, unless the key is linearizable";
            return Err(Failure::malformed(message));
        }

        let op = self.op;
        let quorum = if op == Op::Get { options.r } else { options.w };
        let mut request = path.request(self.into_typed(context)?, quorum, options.timeout_ms);
        request.mode = options.mode.into();
        Ok(Operation {
            op,
            request,
            conditions,
        })
    }

    /// Refuses a field that the operation would ignore.
    fn check_unused(&self) -> Result<(), Failure> {
        let [get, put, delete, touch] =
            [Op::Get, Op::Put, Op::Delete, Op::Touch].map(|op| self.op == op);
        let increment = self.op == Op::Increment;
        let takes_item = get || put || delete || touch;
        let mutates = put || delete || touch || increment;
        let fields = [
            ("sort", self.sort.is_some(), takes_item),
            ("sort_base64", self.sort_base64.is_some(), takes_item),
            ("after", self.after.is_some(), get),
            ("text", self.text.is_some(), put),
            ("base64", self.base64.is_some(), put),
            ("content_type", self.content_type.is_some(), put),
            ("ttl_ms", self.ttl_ms.is_some(), put || touch || increment),
            ("keep_ttl", self.keep_ttl.is_some(), put),
            ("context", self.context.is_some(), mutates),
            ("replace", self.replace.is_some(), put || delete),
            ("if_match", self.if_match.is_some(), mutates),
            ("if_none_match", self.if_none_match.is_some(), mutates),
            ("idempotency_key", self.idempotency_key.is_some(), !get),
            ("repeated", self.repeated.is_some(), !get),
            ("age_ms", self.age_ms.is_some(), !get),
            ("by", self.by.is_some(), increment),
            ("min", self.min.is_some(), increment),
            ("max", self.max.is_some(), increment),
            ("cursor", self.cursor.is_some(), self.op == Op::DeleteAll),
        ];
        match fields.iter().find(|(_, given, used)| *given && !used) {
            Some((name, ..)) => Err(Failure::malformed(format!(
                "{name}: not allowed with this `op`"
            ))),
            None => Ok(()),
        }
    }

    fn into_typed(self, context: Bytes) -> Result<api::Operation, Failure> {
        let ttl = self.ttl_ms.map(Duration::from_millis);

        if self.idempotency_key.as_deref() == Some("") {
            return Err(Failure::malformed("idempotency_key: empty"));
        }
        let idempotency_key = self.idempotency_key.unwrap_or_default().into();
        let repeated = self.repeated.unwrap_or_default();

        let mut mutation = Mutation::new(match self.op {
            Op::Get => {
                let mut get = Get::default();
                get.after = context::parse("after", self.after.unwrap_or_default().as_bytes())?;
                return Ok(get.into());
            }
            Op::DeleteAll => {
                let mut delete = DeleteKey::default();
                delete.from = cursor::next_name(&self.cursor.unwrap_or_default())?;
                delete.attempt = retry::attempt(idempotency_key, repeated, self.age_ms)?;
                return Ok(delete.into());
            }
            Op::Put => {
                let Some(value) = bytes(self.text, ("base64", self.base64))? else {
                    let message = "text: missing; a put needs its value as `text` or as `base64`";
                    return Err(Failure::malformed(message));
                };

                let mut put = Put::new(value);
                put.content_type = self.content_type;
                put.ttl = ttl;
                put.context = context;
                put.replace = self.replace.unwrap_or_default();
                put.keep_ttl = self.keep_ttl.unwrap_or_default();
                Action::Put(put)
            }
            Op::Delete => {
                let mut delete = Delete::default();
                delete.context = context;
                delete.replace = self.replace.unwrap_or_default();
                Action::Delete(delete)
            }
            Op::Touch => Action::Touch { ttl },
            Op::Increment => {
                let mut increment = Increment::by(self.by.unwrap_or(1));
                increment.min = self.min;
                increment.max = self.max;
                Action::Increment { increment, ttl }
            }
            Op::Settle => Action::Settle,
        });

        mutation.attempt.idempotency_key = idempotency_key;
        mutation.attempt.repeated = repeated;
        mutation.attempt.age = self.age_ms.map(Duration::from_millis);
        retry::check_key("idempotency_key", &mutation)?;

        Ok(mutation.into())
    }
}

/// Returns bytes that are given as text, or in base64 by the field `name`.
pub(crate) fn bytes(
    text: Option<String>,
    (name, base64): (&str, Option<String>),
) -> Result<Option<Bytes>, Failure> {
    match (text, base64) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(base64)) => match BASE64.decode(base64) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(Failure::malformed(format!("{name}: {error}"))),
        },
        (Some(_), Some(_)) => Err(Failure::malformed(format!("{name}: also given as text"))),
    }
}
