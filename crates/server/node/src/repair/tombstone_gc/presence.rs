//! Tells which members are up for the garbage collection of tombstones, and what they may decide
//! without the others.
//!
//! The *collector* of a partition is the owner that collects its tombstones: the first live one.
//! `planted::is` enables a deliberate bug, in tests only.

use std::collections::BTreeSet;

use dynamokv_coordinator::View;
use dynamokv_gossip::{Gossip, Status};
use dynamokv_ring::{NodeId, ReadRing, Token};
use dynamokv_storage::planted;

/// The nodes that may hold a record: the members of both rings, and those that have left the ring
/// but may still deliver data.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Presence {
    pub(super) live: Vec<NodeId>,
    pub(super) absent: Vec<NodeId>,
    /// During a membership change, the ring whose owners collect.
    changing: Option<ReadRing>,
}

impl Presence {
    pub(super) fn of(view: &View, gossip: &Gossip) -> Self {
        let rings = [&view.current].into_iter().chain(&view.next);
        let members = rings.flat_map(|ring| ring.members());
        let mut nodes: BTreeSet<NodeId> = members.map(|member| member.id).collect();

        let leaving = gossip
            .members()
            .filter(|state| state.profile.status == Status::Leaving);
        nodes.extend(leaving.map(|state| state.id));

        let (live, absent) = nodes.into_iter().partition(|node| is_live(view, *node));
        Self {
            live,
            absent,
            changing: view.next.as_ref().map(|_| view.reads),
        }
    }

    /// Returns whether every copy of a key can be checked: no node is absent, and no data moves.
    pub(super) fn is_complete(&self) -> bool {
        let has_all = self.absent.is_empty() || planted::is("tombstone-collected-early");
        has_all && self.changing.is_none()
    }
}

/// Returns whether this node is the first live owner in the ring that reads go to.
pub(crate) fn is_collector(view: &View, token: Token) -> bool {
    let mut owners = view.read_ring().owners(token).iter();
    owners.find(|owner| is_live(view, **owner)) == Some(&view.me)
}

/// Returns whether most members are live, and most owners of the token.
pub(super) fn has_majorities(view: &View, token: Token) -> bool {
    let owners = view.read_ring().owners(token).iter().copied();
    is_majority(members(view), |node| is_live(view, node))
        && is_majority(owners, |node| is_live(view, node))
}

/// Returns whether most members are out of reach. They may be collecting without this node.
pub(crate) fn is_in_minority(view: &View) -> bool {
    is_majority(members(view), |node| !is_live(view, node))
}

fn is_majority(
    nodes: impl ExactSizeIterator<Item = NodeId>,
    counts: impl Fn(NodeId) -> bool,
) -> bool {
    nodes.len() < 2 * nodes.filter(|node| counts(*node)).count()
}

fn members(view: &View) -> impl ExactSizeIterator<Item = NodeId> {
    view.read_ring().members().iter().map(|member| member.id)
}

fn is_live(view: &View, node: NodeId) -> bool {
    node == view.me || view.live.contains(&node)
}
