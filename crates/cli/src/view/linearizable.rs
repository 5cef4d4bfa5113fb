//! The output of `dynamokv increment`, and of `dynamokv settle`, which finds out for good whether a
//! write to a linearizable key was applied.

use dynamokv_client::Written;
use serde::Serialize;

use crate::content::Content;
use crate::output::{Ink, View};

/// The result of an increment.
#[derive(Debug, Serialize)]
pub(crate) struct Incremented {
    keyspace: String,
    key: Content,
    value: i64,
    version: u64,
}

impl Incremented {
    pub(crate) fn new(keyspace: &str, key: &[u8], value: i64, version: u64) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            key: Content::of(key),
            value,
            version,
        }
    }
}

impl View for Incremented {
    fn human(&self, _: Ink) -> String {
        format!("{}\n", self.value)
    }
}

/// The final outcome of a write.
#[derive(Debug, Serialize)]
pub(crate) struct Settled {
    keyspace: String,
    key: Content,
    applied: bool,
    /// The version that the write has made; `None` if it was not applied.
    version: Option<u64>,
}

impl Settled {
    pub(crate) fn new(keyspace: &str, key: &[u8], written: Option<&Written>) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            key: Content::of(key),
            applied: written.is_some(),
            version: written.and_then(|written| written.version),
        }
    }
}

impl View for Settled {
    fn human(&self, _: Ink) -> String {
        match (self.applied, self.version) {
            (true, Some(version)) => format!("applied as version {version}\n"),
            (true, None) => "applied\n".to_owned(),
            (false, _) => "not applied\n".to_owned(),
        }
    }
}

#[cfg(test)]
impl Settled {
    pub(super) fn example() -> Self {
        Self {
            applied: true,
            version: Some(7),
            ..Self::new("counters", b"visits", None)
        }
    }
}
