//! The request that creates a keyspace.
//!
//! It has no operation of its own. It is sent as a get without a key, with the settings in the
//! field `program`, which otherwise carries encoded Redis commands. *Words* are the text form of
//! `KeyspaceSettings`, such as `strict ttl-s=60`.

use bytes::Bytes;

use crate::{Get, KeyspaceSettings, Request};

/// No program of Redis begins with a zero.
const PREFIX: &str = "\0create ";

/// Creates the keyspace of its request, or checks that it has these settings. It needs the role
/// `maintain`.
///
/// It is safe to retry, and so travels as a read without a key, like a [`Probe`](crate::Probe).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Creation {
    words: String,
}

impl Creation {
    /// Describes a keyspace with these settings.
    pub fn new(settings: KeyspaceSettings) -> Self {
        let words = settings.to_string();
        Self { words }
    }

    /// The settings in their text form, unchecked.
    pub fn words(&self) -> &str {
        &self.words
    }

    /// Returns the request. Its response has no values.
    pub fn request(&self, keyspace: &str) -> Request {
        let get = Get {
            program: self.program(),
            ..Get::default()
        };
        Request::new(keyspace, Bytes::new(), get)
    }

    /// Returns the [program](Get::program) of the request.
    pub fn program(&self) -> Bytes {
        format!("{PREFIX}{}", self.words).into()
    }

    /// Returns `None` if the request is no creation.
    #[inline]
    pub fn of(request: &Request) -> Option<Self> {
        let words = request.keyless_program()?.strip_prefix(PREFIX.as_bytes())?;
        let words = str::from_utf8(words).ok()?.to_owned();
        (!request.method().is_write()).then_some(Self { words })
    }
}
