//! Finds the nodes that membership changes have left behind, from the views that all nodes had last.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv::coordinator::View;
use dynamokv::ring::{NodeId, ReadRing, Token, WriteRings};

use super::outcomes_hold::is_same;

/// The last view that was seen of each node, also of those that are down.
#[derive(Default)]
pub(crate) struct LastViews(BTreeMap<NodeId, Arc<View>>);

impl LastViews {
    pub(crate) fn see(&mut self, views: &[Arc<View>]) {
        self.0
            .extend(views.iter().map(|view| (view.me, Arc::clone(view))));
    }

    /// Returns whether another node is two steps further. Aborted changes do not count.
    pub(crate) fn is_left_behind(&self, view: &View) -> bool {
        self.latest().is_some_and(|latest| {
            let is_aborted =
                view.reads == ReadRing::Current && is_same(&*view.current, &*latest.current);
            let least = if is_aborted {
                4 * latest.fence.number
            } else {
                0
            };
            steps(latest) > steps(view).max(least) + 1
        })
    }

    /// Returns whether a node of the latest rings is left behind. One without a ring serves nothing.
    pub(crate) fn has_laggard(&self) -> bool {
        let is_member = |view: &View| {
            self.latest()
                .is_some_and(|latest| latest.has_member(view.me))
        };
        let mut views = self.0.values().filter(|view| view.fence.cluster != 0);
        views.any(|view| is_member(view) && self.is_left_behind(view))
    }

    /// Returns whether an owner refuses reads of the token, since it lacks the partition or the ring.
    pub(crate) fn refuses(&self, owner: NodeId, token: Token) -> bool {
        self.0
            .get(&owner)
            .zip(self.latest())
            .is_none_or(|(view, latest)| {
                let ring_read = latest.fence.number + u64::from(latest.reads == ReadRing::Next);
                !view.answers(token)
                    || view.is_recovering(token)
                    || view.fence.number + 1 < ring_read
            })
    }

    fn latest(&self) -> Option<&Arc<View>> {
        self.0.values().max_by_key(|view| steps(view))
    }
}

/// Counts the steps by which the routing of a node has changed: four in each membership change.
fn steps(view: &View) -> u64 {
    let taken = [
        view.writes != WriteRings::Current,
        view.next_complete,
        view.reads == ReadRing::Next,
        view.writes == WriteRings::Next,
    ];
    4 * view.fence.number + taken.into_iter().map(u64::from).sum::<u64>()
}
