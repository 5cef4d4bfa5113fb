//! `dynamokv keyspace drop` and `clear`

use dynamokv_rpc::pb::KeyspaceSizeResponse;
use serde::Serialize;

use super::{bytes, counted};
use crate::output::{Ink, Tone, View};

/// A keyspace before, while or after it is dropped.
#[derive(Debug, Serialize)]
pub(crate) struct DroppedKeyspace {
    keyspace: String,
    keys: u64,
    /// Size of one copy of the data.
    bytes: u64,
    /// Whether `keys` and `bytes` are estimates.
    estimated: bool,
    /// Whether the drop was requested; `false` after a dry run.
    pub(crate) ordered: bool,
    /// Whether the name is free again. Without the catalog, that is only known with `--wait`.
    pub(crate) finished: bool,
    #[serde(skip)]
    pub(crate) keeps_settings: bool,
}

impl DroppedKeyspace {
    pub(crate) fn new(keyspace: &str, size: &KeyspaceSizeResponse) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            keys: size.keys,
            bytes: size.bytes,
            estimated: size.estimated,
            ordered: false,
            finished: false,
            keeps_settings: false,
        }
    }

    /// Returns what is dropped, as text.
    pub(crate) fn subject(&self) -> String {
        let about = if self.estimated { "about " } else { "" };
        let keys = counted(self.keys, "key", "keys");
        let bytes = bytes(self.bytes);
        format!("keyspace {} with {about}{keys}, {bytes}", self.keyspace)
    }
}

impl View for DroppedKeyspace {
    fn human(&self, ink: Ink) -> String {
        let subject = self.subject();
        match (self.ordered, self.finished) {
            (false, _) => format!("{subject}: dry run, nothing was changed\n"),
            (true, false) => {
                format!("{subject}: drop started; `dynamokv keyspace list` shows its progress\n")
            }
            (true, true) => {
                let done = if self.keeps_settings {
                    "cleared"
                } else {
                    "dropped"
                };
                ink.paint(Tone::Good, &format!("{subject}: {done}")) + "\n"
            }
        }
    }
}
