//! Keeps a cancelled write, one whose future the caller has dropped, from undoing a later write.
//!
//! Such a write may still arrive, but no node begins it after its [deadline](crate::deadline). The
//! next write of its key waits for that, and so is never undone by it.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv_ring::Token;
use tokio::time::{Instant, sleep_until};

use crate::mutex::Mutex;

/// The time until which a cancelled write can still begin, by the hash of its key.
#[derive(Default)]
pub(crate) struct Cancelled(Mutex<BTreeMap<Token, Instant>>);

impl Cancelled {
    /// Waits until no cancelled write of a key can begin.
    pub(crate) async fn outlast(&self, token: Token) {
        let until = self.0.lock().get(&token).copied();
        if let Some(until) = until {
            Box::pin(sleep_until(until)).await;
        }
    }

    fn note(&self, token: Token, until: Instant) {
        let now = Instant::now();
        let mut all = self.0.lock();

        // The map is swept whenever it has doubled, so that a mass of cancellations stays cheap.
        if all.len().is_power_of_two() {
            all.retain(|_, until| now < *until);
        }
        let noted = all.entry(token).or_insert(until);
        *noted = until.max(*noted);
    }
}

/// A write in progress. If it is dropped before its [end](Self::end), it counts as cancelled.
pub(crate) struct OpenWrite {
    cancelled: Arc<Cancelled>,
    token: Token,
    /// The deadline of its latest attempt.
    until: Option<Instant>,
}

impl OpenWrite {
    pub(crate) fn new(cancelled: &Arc<Cancelled>, token: Token) -> Self {
        Self {
            cancelled: Arc::clone(cancelled),
            token,
            until: None,
        }
    }

    /// Records an attempt that can begin until then.
    pub(crate) fn sent(&mut self, until: Instant) {
        self.until = self.until.max(Some(until));
    }

    /// Ends the write without counting it as cancelled.
    pub(crate) fn end(mut self) {
        self.until = None;
    }
}

impl Drop for OpenWrite {
    fn drop(&mut self) {
        if let Some(until) = self.until {
            self.cancelled.note(self.token, until);
        }
    }
}
