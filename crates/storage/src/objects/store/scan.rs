//! Reads the objects of a token range page by page.
//!
//! A *state* is the siblings of a key with their causal context.

use dynamokv_ring::TokenRange;

use super::ObjectStore;
use super::bounds::{Bounds, Cursor};
use super::check::{self, DamagedRecord};
use crate::Result;
use crate::objects::key::ObjectKey;
use crate::objects::value::State;

/// A page of a scan.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// Keys in order, with their states.
    pub entries: Vec<(ObjectKey, State)>,
    /// The next page starts after this key; `None` at the end of the range.
    pub next: Option<ObjectKey>,
    /// Records of this page that are unreadable.
    pub damaged: Vec<DamagedRecord>,
}

impl ObjectStore {
    /// Returns the keys of `range` after `after`, in order. The page ends after `limit_items`
    /// records or about `limit_bytes` stored bytes, but has at least one record. It shows the store
    /// at one moment, and blocks no writes.
    ///
    /// # Errors
    /// The engine's failure. Damaged records are listed in the page.
    pub fn scan(
        &self,
        range: TokenRange,
        after: Option<&ObjectKey>,
        limit_items: usize,
        limit_bytes: usize,
    ) -> Result<Page> {
        let bounds = Bounds::of(range);
        let after = after.map(|after| Cursor(after.encode()));
        let snapshot = self.engine().snapshot();
        let mut page = Page::default();
        let mut bytes = 0;
        let mut last: Option<ObjectKey> = None;
        let records = self.records(snapshot.as_ref(), bounds.after(after.as_ref()))?;

        for (items, entry) in records.enumerate() {
            let (engine_key, stored) = entry?;
            // A page must end with a readable key, since the next one starts after it.
            if let Some(last) =
                last.take_if(|_| items >= limit_items.max(1) || bytes >= limit_bytes)
            {
                page.next = Some(last);
                break;
            }
            bytes += engine_key.len() + stored.len();
            match check::read(&engine_key, &stored) {
                Ok((key, state)) => {
                    last = Some(key.clone());
                    page.entries.push((key, state));
                }
                Err(damaged) => {
                    // The cache must no longer confirm the hash of a record that cannot be read.
                    self.cache.remove_fingerprint(&engine_key);
                    self.meters.count_damaged();
                    last.clone_from(&damaged.key);
                    page.damaged.push(damaged);
                }
            }
        }
        Ok(page)
    }
}
