//! Writes that depend on what their key has.

use bytes::Bytes;
use dynamokv_api::{Failure, Write};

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
}

impl Amendment {
    /// Returns `None` for a write that says everything itself.
    pub(super) fn of(write: &Write) -> Result<Option<Self>, Failure> {
        if write.touch {
            return Self::touch(write).map(Some);
        }
        if !write.keep_ttl || write.value.is_none() {
            return Ok(write.replace.then_some(Self::Replace));
        }
        Ok(Some(Self::KeepTtl {
            replaces: write.replace || write.context.is_empty(),
            creates: write.ttl.is_some(),
        }))
    }

    fn touch(write: &Write) -> Result<Self, Failure> {
        let others = [
            ("value", write.value != Some(Bytes::new())),
            ("content_type", write.content_type.is_some()),
            (
                "context",
                !write.context.is_empty() && write.if_version.is_none(),
            ),
            ("replace", write.replace),
            ("keep_ttl", write.keep_ttl),
        ];
        match others.iter().find(|(_, is_set)| *is_set) {
            None => Ok(Self::Touch),
            Some((field, _)) => Err(Failure::malformed(format!(
                "{field}: a touch changes only the ttl; leave it empty"
            ))),
        }
    }

    /// The field of the request that asks for it.
    pub fn field(self) -> &'static str {
        match self {
            Self::Replace => "replace",
            Self::KeepTtl { .. } => "keep_ttl",
            Self::Touch => "touch",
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
