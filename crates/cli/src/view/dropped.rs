//! The output of `dynamokv keyspace drop`, `clear` and `discard`: what is deleted, and whether that
//! has finished.

use dynamokv_rpc::pb::KeyspaceSizeResponse;
use serde::Serialize;

use super::{bytes, counted};
use crate::output::{Ink, Tone, View};

/// A keyspace before or after it is dropped.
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
    /// Whether the cluster has confirmed the command.
    pub(crate) finished: bool,
    #[serde(skip)]
    pub(crate) deletion: Deletion,
}

/// The command that deletes keys of a keyspace.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Deletion {
    Drop,
    Clear,
    Discard,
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
            deletion: Deletion::Drop,
        }
    }

    /// Returns what is dropped, as text.
    pub(crate) fn subject(&self) -> String {
        let about = if self.estimated { "about " } else { "" };
        let keys = match self.deletion {
            Deletion::Drop | Deletion::Clear => counted(self.keys, "key", "keys"),
            Deletion::Discard => counted(self.keys, "late key", "late keys"),
        };
        let bytes = bytes(self.bytes);
        format!("keyspace {} with {about}{keys}, {bytes}", self.keyspace)
    }
}

impl View for DroppedKeyspace {
    fn human(&self, ink: Ink) -> String {
        let subject = self.subject();
        if !self.finished {
            return format!("{subject}: dry run, nothing was changed\n");
        }

        let done = match self.deletion {
            Deletion::Drop => "dropped",
            Deletion::Clear => "cleared",
            Deletion::Discard => "discarded",
        };
        ink.paint(Tone::Good, &format!("{subject}: {done}")) + "\n"
    }
}
