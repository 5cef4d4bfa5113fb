//! One page of a scan, merged from the pages of several nodes. Listings of keys, ranges of items,
//! the records of a backup and the scan of linearizable keys all page by this rule.
//!
//! The nodes begin at the same key, but each stops where its own page is full. Beyond the earliest
//! of these stops, a key that a node has not listed may still exist there. So the merged page ends
//! at that stop, and the next page reads the later keys again.
//!
//! Invariant: each node has read as far as each key of the page. Which nodes are asked, and which
//! of them are a quorum, is the rule of the caller.

use std::collections::btree_map::{BTreeMap, Entry};

/// What the nodes have of each key, as far as all of them have read. By default, keys ascend.
pub(crate) struct MergedPage<K, V> {
    entries: BTreeMap<K, V>,
    end: Option<K>,
    descends: bool,
}

impl<K, V> Default for MergedPage<K, V> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            end: None,
            descends: false,
        }
    }
}

impl<K: Ord, V> MergedPage<K, V> {
    /// Creates the page of a scan that begins at the greatest key.
    pub(crate) fn descending() -> Self {
        Self {
            descends: true,
            ..Self::default()
        }
    }

    /// Records that a node has more keys after `last`, and drops the entries beyond it. O(entries).
    pub(crate) fn stop_at(&mut self, last: K) {
        if !self.covers(&last) {
            return;
        }

        self.end = Some(last);
        let mut entries = std::mem::take(&mut self.entries);
        entries.retain(|key, _| self.covers(key));
        self.entries = entries;
    }

    /// Returns the entry of a key that a node has listed; `None` if it belongs to a later page.
    pub(crate) fn entry(&mut self, key: K) -> Option<Entry<'_, K, V>> {
        self.covers(&key).then(|| self.entries.entry(key))
    }

    /// Returns the key after which the next page begins; `None` if no node has more.
    pub(crate) fn end(&self) -> Option<&K> {
        self.end.as_ref()
    }

    pub(crate) fn into_entries(self) -> BTreeMap<K, V> {
        self.entries
    }

    fn covers(&self, key: &K) -> bool {
        match &self.end {
            None => true,
            Some(end) if self.descends => key >= end,
            Some(end) => key <= end,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_page_ends_at_the_earliest_stop_whenever_that_is_reported(
            events in prop::collection::vec((0..20_u8, prop::bool::weighted(0.1)), 0..30),
            descends in any::<bool>(),
        ) {
            let mut page = if descends { MergedPage::descending() } else { MergedPage::default() };
            let mut stops = Vec::new();
            let mut copies: BTreeMap<u8, usize> = BTreeMap::new();
            for (key, is_stop) in events {
                if is_stop {
                    stops.push(key);
                    page.stop_at(key);
                    continue;
                }

                *copies.entry(key).or_default() += 1;
                if let Some(entry) = page.entry(key) {
                    *entry.or_insert(0) += 1;
                }
            }

            let position = |key: &u8| if descends { u8::MAX - key } else { *key };
            copies.retain(|key, _| stops.iter().all(|stop| position(key) <= position(stop)));
            prop_assert_eq!(page.end().copied(), stops.into_iter().min_by_key(position));
            prop_assert_eq!(page.into_entries(), copies);
        }
    }
}
