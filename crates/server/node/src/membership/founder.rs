//! Lets equal nodes without a cluster agree on the *founder*, the one that creates it. `bootstrap`
//! uses this if the setting `expect` gives the number of nodes.
//!
//! 1. The live node with the lowest id gossips a *candidacy*: its id, and a number that it never
//!    uses again.
//! 2. Each other node *supports* it by gossiping the same text.
//! 3. A candidate that sees a lower id gives up its candidacy, which releases its supporters. So
//!    does the end of its process, as far as the platform confirms that.
//!
//! Invariant: a node supports one candidacy at a time, and a candidate that may still create a
//! cluster keeps its supporters. So two founders need twice the expected number of nodes.

use std::collections::BTreeSet;

use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;

/// Gossip key of the candidacy that a node supports: `ID:GENERATION.VERSION`.
const KEY_FOUNDER: &str = "founder";
/// The value of a node that takes part, and supports no candidacy now.
const UNDECIDED: &str = "undecided";

/// Gossips whom this node supports. `is_gone` tells whether the platform has given a node up.
pub(super) fn support(gossip: &mut Gossip, is_gone: impl Fn(&Gossip, NodeId) -> bool) {
    let me = gossip.id();
    let takes_part = |id: &NodeId| *id == me || gossip.kv(*id, KEY_FOUNDER).is_some();
    let lowest = gossip.live().find(takes_part).unwrap_or(me);

    // This node keeps its own candidacy while it has the lowest id, and its support for another one
    // until that is given up or its node is gone.
    let is_bound = candidate(gossip).is_some_and(|id| match id == me {
        true => lowest == me,
        false => candidacy_of(gossip, id) == gossip.kv(me, KEY_FOUNDER) && !is_gone(gossip, id),
    });
    if is_bound {
        return;
    }

    let local = gossip.local();
    let supported = match lowest == me {
        true => format!("{me}:{}.{}", local.generation, local.version),
        false => candidacy_of(gossip, lowest).unwrap_or(UNDECIDED).to_owned(),
    };
    // The value is short, so this cannot fail.
    let _ = gossip.set_kv(KEY_FOUNDER, supported);
}

/// Returns the node that this one supports, which may be itself.
pub(super) fn candidate(gossip: &Gossip) -> Option<NodeId> {
    named_in(gossip.kv(gossip.id(), KEY_FOUNDER)?)
}

/// Returns the live nodes that support the same candidacy as this one, itself included.
pub(super) fn supporters(gossip: &Gossip) -> BTreeSet<NodeId> {
    let own = gossip.kv(gossip.id(), KEY_FOUNDER);
    let agrees = |id: &NodeId| gossip.kv(*id, KEY_FOUNDER) == own;
    gossip.live().filter(agrees).collect()
}

/// Returns the candidacy of a node, if it supports itself.
fn candidacy_of(gossip: &Gossip, id: NodeId) -> Option<&str> {
    let supported = gossip.kv(id, KEY_FOUNDER);
    supported.filter(|supported| named_in(supported) == Some(id))
}

fn named_in(candidacy: &str) -> Option<NodeId> {
    candidacy.split_once(':')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use dynamokv_gossip::{Config, LocalNode};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const EXPECTED: usize = 3;
    const NODES: usize = 2 * EXPECTED - 1;

    struct Nodes {
        gossips: Vec<Gossip>,
        founders: BTreeSet<usize>,
        now: Instant,
    }

    impl Nodes {
        fn new() -> Self {
            let now = tokio::time::Instant::now().into_std();
            let start = |id| {
                let local = LocalNode::new(NodeId(id), 1, format!("n{id}:1"));
                Gossip::new(Config::new("c"), local, Vec::new(), id, now).unwrap()
            };
            Self {
                gossips: (1..=NODES as u64).map(start).collect(),
                founders: BTreeSet::new(),
                now,
            }
        }

        /// Lets two nodes gossip, and the first one decide. No node learns of a cluster.
        fn meet(&mut self, one: usize, other: usize) {
            self.gossips[one].contact_address(String::new());
            let mut message = self.gossips[one].poll_outgoing().map(|it| it.message);
            for to in [other, one].into_iter().cycle() {
                let Some(sent) = message else { break };
                message = self.gossips[to].handle(self.now, sent).unwrap();
            }

            if !self.founders.contains(&one) {
                let gossip = &mut self.gossips[one];
                support(gossip, |_, _| false);
                if candidate(gossip) == Some(gossip.id()) && supporters(gossip).len() >= EXPECTED {
                    self.founders.insert(one);
                }
            }
        }
    }

    proptest! {
        #[test]
        fn any_order_of_meetings_gives_one_founder(meetings in vec((0..NODES, 0..NODES), 0..60)) {
            let mut nodes = Nodes::new();
            let all_pairs = (0..4 * NODES * NODES).map(|turn| (turn % NODES, turn / NODES % NODES));
            for (one, other) in meetings.into_iter().chain(all_pairs) {
                nodes.meet(one, other);
            }
            prop_assert_eq!(nodes.founders.len(), 1);
        }
    }
}
