//! The events of a run: always their digest, and on request their text.

use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use xxhash_rust::xxh3::Xxh3;

use crate::network::Place;

/// The events of a run. The digest covers the time and place of each, but not its text, which is
/// dear to write.
pub struct Trace {
    digest: Xxh3,
    events: u64,
    kept: Option<Vec<String>>,
}

impl Trace {
    /// An empty trace, which keeps its lines if asked to.
    pub fn new(keep: bool) -> Self {
        Self {
            digest: Xxh3::new(),
            events: 0,
            kept: keep.then(Vec::new),
        }
    }

    /// Notes an event: its virtual time, whose it is, and what it is.
    pub fn note(&mut self, at: Duration, who: Place, what: fmt::Arguments<'_>) {
        (at, who).hash(&mut self.digest);
        self.events += 1;
        if let Some(kept) = &mut self.kept {
            kept.push(format!("{:>11.6} {who:<4} {what}", at.as_secs_f64()));
        }
    }

    /// How many events there were.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// One number for all of them.
    pub fn digest(&self) -> u64 {
        self.digest.digest()
    }

    /// The lines, where they were kept.
    pub fn lines(&self) -> &[String] {
        self.kept.as_deref().unwrap_or_default()
    }
}
