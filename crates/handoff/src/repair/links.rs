//! Adapts the page size of repair to the network link to each node, and tracks the deliveries of
//! large entries that are under way on it.
//!
//! A call that takes its whole timeout makes the following pages smaller, and quick ones let them
//! grow again. So data also crosses a slow link whose transport cannot tell that bytes move.
//!
//! An *entry* is a key with its whole state. It is *bulky* from 256 KiB.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_ring::NodeId;
use parking_lot::Mutex;

use crate::Entry;

/// Size from which it is worth a round trip, or a wait, not to send an entry twice.
const BULKY_BYTES: usize = 256 << 10;

/// The size below which no page is reduced.
const PAGE_BYTES_MIN: usize = 16 << 10;
/// Number of times that one slow call halves the page size, and the limit for all of them together.
const HALVINGS_STEP: u32 = 2;
const HALVINGS_MAX: u32 = 6;
/// A call is quick if it takes at most one part in this many of its timeout.
const QUICK_SHARE: u32 = 8;

pub(super) fn is_bulky(entry: &Entry) -> bool {
    entry.bytes() >= BULKY_BYTES
}

/// The links that are narrowed or in use.
#[derive(Default)]
pub(super) struct Links(Mutex<BTreeMap<NodeId, Link>>);

#[derive(Default, PartialEq, Eq)]
struct Link {
    halvings: u32,
    /// Number of deliveries of bulky entries that are under way.
    deliveries: usize,
}

/// A delivery of bulky entries, until it is dropped.
pub(super) struct Delivering<'a> {
    links: &'a Links,
    to: NodeId,
}

impl Links {
    /// Returns the size of a page for a node, where `usual` is that for a good link.
    pub(super) fn page_bytes(&self, with: NodeId, usual: usize) -> usize {
        let halvings = self.0.lock().get(&with).map_or(0, |link| link.halvings);
        (usual >> halvings).max(usual.min(PAGE_BYTES_MIN))
    }

    /// Makes the pages smaller if a call has taken its whole timeout, whether it has succeeded or
    /// not.
    pub(super) fn note_call(&self, with: NodeId, took: Duration, timeout: Duration) {
        if took >= timeout {
            let narrow = |halvings: u32| HALVINGS_MAX.min(halvings + HALVINGS_STEP);
            self.update(with, |link| link.halvings = narrow(link.halvings));
        }
    }

    /// Makes the pages larger again if one has crossed quickly. Only calls with data count, since
    /// the others are quick on any link.
    pub(super) fn note_page(&self, with: NodeId, took: Duration, timeout: Duration) {
        if took <= timeout / QUICK_SHARE {
            self.update(with, |link| link.halvings = link.halvings.saturating_sub(1));
        }
    }

    pub(super) fn begin_delivery(&self, to: NodeId) -> Delivering<'_> {
        self.update(to, |link| link.deliveries += 1);
        Delivering { links: self, to }
    }

    /// Returns whether anti-entropy should leave an entry for a later round. While hints or a
    /// cleanup bring bulky entries to a node, they or those of another node probably bring this
    /// one.
    pub(super) fn should_wait(&self, to: NodeId, entry: &Entry) -> bool {
        let is_in_use = |link: &Link| link.deliveries > 0;
        is_bulky(entry) && self.0.lock().get(&to).is_some_and(is_in_use)
    }

    fn update(&self, node: NodeId, change: impl FnOnce(&mut Link)) {
        let mut links = self.0.lock();
        let link = links.entry(node).or_default();
        change(link);
        if *link == Link::default() {
            links.remove(&node);
        }
    }
}

impl Drop for Delivering<'_> {
    fn drop(&mut self) {
        self.links.update(self.to, |link| link.deliveries -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_shrink_after_timeouts_and_grow_after_quick_ones() {
        let links = Links::default();
        let timeout = Duration::from_secs(8);
        let kib_after = |took_s| {
            let took = Duration::from_secs(took_s);
            links.note_call(NodeId(1), took, timeout);
            links.note_page(NodeId(1), took, timeout);
            assert_eq!(links.page_bytes(NodeId(2), 1 << 20), 1 << 20);
            assert_eq!(links.page_bytes(NodeId(1), 1 << 10), 1 << 10);
            links.page_bytes(NodeId(1), 1 << 20) >> 10
        };

        assert_eq!([7, 8, 30, 8, 8].map(kib_after), [1024, 256, 64, 16, 16]);
        assert_eq!(
            [2, 1, 0, 0, 0, 0, 0, 0].map(kib_after),
            [16, 32, 64, 128, 256, 512, 1024, 1024]
        );
        assert!(links.0.lock().is_empty());
    }
}
