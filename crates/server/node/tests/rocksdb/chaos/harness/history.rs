//! Records the requests of clients, and what they were told.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_testkit::seeded_rng::SeededRng;

/// The unique id of a write and of its value.
pub type WriteId = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// There was no answer, or one that says that the outcome is unknown.
    Unknown,
    Acknowledged,
    /// The answer says that the write was not applied.
    Refused,
}

/// One put or delete.
#[derive(Debug, Clone)]
pub struct Write {
    /// The values that the client had seen, as its context said.
    pub base: BTreeSet<WriteId>,
    pub deletes: bool,
    pub outcome: Outcome,
}

/// All writes to one key, and the values that were read from it.
#[derive(Debug, Clone, Default)]
pub struct KeyHistory {
    pub writes: BTreeMap<WriteId, Write>,
    pub shown: BTreeSet<WriteId>,
}

#[derive(Debug, Default)]
pub struct History {
    keys: BTreeMap<String, KeyHistory>,
    last: WriteId,
}

impl History {
    /// Records a write that is about to be sent.
    pub fn begin(&mut self, key: &str, base: BTreeSet<WriteId>, deletes: bool) -> WriteId {
        self.last += 1;
        let write = Write {
            base,
            deletes,
            outcome: Outcome::Unknown,
        };
        let history = self.keys.entry(key.to_owned()).or_default();
        history.writes.insert(self.last, write);
        self.last
    }

    pub fn end(&mut self, key: &str, id: WriteId, outcome: Outcome) {
        let write = self
            .keys
            .get_mut(key)
            .and_then(|key| key.writes.get_mut(&id));
        write.expect("it was begun").outcome = outcome;
    }

    /// Records the values that a client has read.
    pub fn shown(&mut self, key: &str, ids: &BTreeSet<WriteId>) {
        let history = self.keys.entry(key.to_owned()).or_default();
        history.shown.extend(ids);
    }

    pub fn keys(&self) -> &BTreeMap<String, KeyHistory> {
        &self.keys
    }
}

/// Returns the value of a write: its id, and bytes that follow from it, so that a torn value is
/// detected.
pub fn body(id: WriteId) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.extend(SeededRng::seeded(id).bytes(VALUE_BYTES_MAX));
    body
}

/// Returns the write that wrote this value; `None` if none did.
pub fn writer_of(value: &[u8]) -> Option<WriteId> {
    let id = u64::from_be_bytes(*value.first_chunk()?);
    (body(id) == value).then_some(id)
}

const VALUE_BYTES_MAX: u64 = 1 << 10;
