//! Writes that depend on what their key has.

use bytes::Bytes;
use dynamokv_api::{Failure, Increment, Write};

/// What a write takes from the present values of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // No public interface.
pub enum Amendment {
    /// Their context, so that it replaces them.
    Replace,
    /// Their time of expiry.
    KeepTtl {
        /// Whether it takes their context too.
        replaces: bool,
        /// Whether it has a ttl of its own for a key without a value.
        creates: bool,
    },
    /// Everything but their time of expiry.
    Touch,
    /// Their number, to which it adds.
    Increment(Increment),
    /// The answer to an earlier attempt. It writes no value.
    Settle,
}

impl Amendment {
    /// Returns `None` for a write that says everything itself.
    pub(super) fn of(write: &Write) -> Result<Option<Self>, Failure> {
        let mut valueless = [
            write.touch.then_some(Self::Touch),
            write.increment.map(Self::Increment),
            write.settle.then_some(Self::Settle),
        ]
        .into_iter()
        .flatten();
        if let Some(amendment) = valueless.next() {
            return amendment.alone(write, valueless.next()).map(Some);
        }
        if !write.keep_ttl || write.value.is_none() {
            return Ok(write.replace.then_some(Self::Replace));
        }
        Ok(Some(Self::KeepTtl {
            replaces: write.replace || write.context.is_empty(),
            creates: write.ttl.is_some(),
        }))
    }

    /// Checks a write that has no value of its own.
    fn alone(self, write: &Write, second: Option<Self>) -> Result<Self, Failure> {
        let rule = match self {
            Self::Increment(Increment {
                min: Some(min),
                max: Some(max),
                ..
            }) if min > max => {
                let message = format!("min: {min}, but must not be above `max`, {max}");
                return Err(Failure::malformed(message));
            }
            Self::Settle if write.idempotency_key.is_empty() => {
                let message = "idempotency_key: missing; send that of the write to settle";
                return Err(Failure::malformed(message));
            }
            Self::Increment(_) => "an increment changes only the number",
            Self::Settle => "settling changes nothing",
            _ => "a touch changes only the ttl",
        };
        let others = [
            ("value", write.value != Some(Bytes::new())),
            ("content_type", write.content_type.is_some()),
            (
                "context",
                !write.context.is_empty() && write.if_version.is_none(),
            ),
            ("replace", write.replace),
            ("keep_ttl", write.keep_ttl),
            (second.map_or("", Self::field), second.is_some()),
        ];
        match others.iter().find(|(_, is_set)| *is_set) {
            None => Ok(self),
            Some((field, _)) => Err(Failure::malformed(format!(
                "{field}: {rule}; leave it empty"
            ))),
        }
    }

    /// The field of the request that asks for it.
    pub fn field(self) -> &'static str {
        match self {
            Self::Replace => "replace",
            Self::KeepTtl { .. } => "keep_ttl",
            Self::Touch => "touch",
            Self::Increment(_) => "increment",
            Self::Settle => "settle",
        }
    }

    /// Returns whether the write replaces all values, whatever its context covers.
    pub fn replaces(self) -> bool {
        !matches!(
            self,
            Self::KeepTtl {
                replaces: false,
                ..
            }
        )
    }
}
