//! The limits of keys, and of the names that are stored with them: keyspaces and families.

use std::fmt;

use crate::{Error, Result};

/// Greatest length of a key in bytes.
pub const KEY_BYTES_MAX: usize = 65_536;

/// Greatest length of the name of a keyspace or family in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// What a name belongs to, for error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NameKind {
    /// A keyspace.
    Keyspace,
    /// A column family.
    Family,
}

impl fmt::Display for NameKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Keyspace => "keyspace",
            Self::Family => "column family",
        })
    }
}

/// Accepts 1 to 64 bytes of `[a-z0-9_-]`.
pub(crate) fn check(kind: NameKind, name: &str) -> Result<()> {
    let allowed = |byte: u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_' || byte == b'-'
    };
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed) {
        return Ok(());
    }
    let shown: String = name.chars().take(NAME_BYTES_MAX).collect();
    Err(Error::InvalidName {
        kind,
        name: shown.into(),
        limit: NAME_BYTES_MAX,
    })
}
