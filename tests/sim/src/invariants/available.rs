//! "My call succeeds if my node reaches enough healthy nodes."
//!
//! A call with the default options must succeed if, from [`HEALTHY_FOR`] before its beginning to
//! its end, its node was healthy and could talk both ways with the healthy nodes that it
//! [needs](Needs). All other nodes and links may fail in any way and at any time.
//!
//! That holds in each stage of a membership change. Only members of the current ring count then,
//! and a read needs its replicas in each ring that those nodes have read from.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv::coordinator::View;
use dynamokv::ring::{NodeId, Placement, Token};

use crate::conditions::Period;
use crate::limits::Limit;

pub(crate) const NAME: &str = "available";

/// The time that nodes and clients have to notice that a fault has ended.
pub(crate) const HEALTHY_FOR: Duration = Duration::from_secs(4);

/// Of the five attempts of a client, a node that is down takes one, and a sick one up to two.
const DOWN_MAX: usize = 2;

/// The owners that a call needs among the nodes of its quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Fallbacks are enough.
    AnyNodes,
    /// A degraded read is enough. It may fail beside an owner that cannot tell what it has.
    AnOwner,
    /// The read must not be degraded.
    Owners,
}

/// Returns why a call through `node` may fail; `None` if it must succeed.
pub(crate) fn excuse_at(
    period: &Period,
    node: NodeId,
    token: Token,
    needs: Needs,
) -> Option<Limit> {
    let majority = |ring: &dyn Placement| ring.replication_factor() / 2 + 1;
    excuse_with(period, node, token, needs, majority)
}

/// As [`excuse_at`], for any quorum. During a change, the greater one of the two rings counts.
pub(crate) fn excuse_with(
    period: &Period,
    node: NodeId,
    token: Token,
    needs: Needs,
    quorum_in: impl Fn(&dyn Placement) -> usize,
) -> Option<Limit> {
    let quorum = |view: &View| {
        let next = view.next.as_ref().unwrap_or(&view.current);
        quorum_in(&*view.current).max(quorum_in(&**next))
    };

    let Some(reached) = period.reached.get(&node) else {
        return Some(Limit::TooFewNodes);
    };
    let views = || {
        period
            .views
            .iter()
            .filter(|view| reached.contains(&view.me))
    };

    let mut members = reached.clone();
    members.retain(|id| views().all(|view| view.current.contains(*id)));
    if !members.contains(&node) || views().any(|view| members.len() < quorum(view)) {
        return Some(Limit::TooFewNodes);
    }

    let excuse_in = |ring: &dyn Placement, quorum: usize| {
        let owners = ring.owners(token);
        let present = owners.iter().filter(|id| reached.contains(id)).count();
        let is_refused = owners.iter().any(|id| period.refusing.contains(id));
        let readers = reached.iter().filter(|id| ring.contains(**id)).count();
        match needs {
            Needs::AnyNodes => None,
            _ if readers < quorum => Some(Limit::TooFewNodes),
            Needs::AnOwner if present > 0 => Limit::Refill.when(is_refused && present < quorum),
            _ => Limit::TooFewReplicas.when(present < quorum),
        }
    };
    views().find_map(|view| excuse_in(view.read_ring(), quorum(view)))
}

/// Returns why a call may fail for which the client chooses the nodes. Its attempts must get it
/// past one sick node, unless a degraded answer of that node ends the call.
///
/// `known` has the nodes that the client knew, each with whether it had the right address.
pub(crate) fn excuse_anywhere(
    period: &Period,
    known: &BTreeMap<NodeId, bool>,
    token: Token,
    needs: Needs,
) -> Option<Limit> {
    let mut nodes = period.members();
    nodes.extend(known.keys());
    let is_able = |node: &NodeId| {
        known.get(node) != Some(&false) && excuse_at(period, *node, token, needs).is_none()
    };

    let unable = nodes.iter().filter(|node| !is_able(node));
    let (sick, down): (Vec<NodeId>, Vec<NodeId>) =
        unable.partition(|node| period.running.contains(node));
    let sick_max = usize::from(needs != Needs::Owners);
    Limit::TooFewNodes
        .when(!known.keys().any(is_able))
        .or(Limit::ClientAttempts.when(sick.len() > sick_max || down.len() > DOWN_MAX))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use dynamokv::ring::{Member, PartitionRing};

    use super::*;

    const TOKEN: Token = Token(7);

    /// Five nodes, of which those with these ranks for the token run and reach each other.
    fn with_running(ranks: &[usize]) -> (Period, NodeId) {
        let ring = PartitionRing::new(8, 3, (1..=5).map(|id| Member::new(NodeId(id)))).unwrap();
        let ranking = ring.ranking(TOKEN);
        let running: BTreeSet<NodeId> = ranks.iter().map(|rank| ranking[*rank]).collect();
        let period = Period {
            views: vec![Arc::new(View::fixed(ranking[ranks[0]], Arc::new(ring)))],
            reached: running.iter().map(|id| (*id, running.clone())).collect(),
            refusing: BTreeSet::new(),
            running,
            avoided: BTreeSet::new(),
            all_views: Vec::new(),
        };
        (period, ranking[ranks[0]])
    }

    #[test]
    fn each_kind_of_call_needs_its_number_of_owners() {
        for (ranks, expected) in [
            (&[0][..], [false, false, false]),
            (&[3, 4], [true, false, false]),
            (&[3, 0], [true, true, false]),
            (&[3, 0, 1], [true, true, true]),
        ] {
            let (period, node) = with_running(ranks);
            let owed = [Needs::AnyNodes, Needs::AnOwner, Needs::Owners]
                .map(|needs| excuse_at(&period, node, TOKEN, needs).is_none());
            assert_eq!(owed, expected, "{ranks:?}");
        }
    }

    #[test]
    fn a_client_must_get_past_two_dead_nodes_but_not_past_two_sick_ones() {
        let (mut period, _) = with_running(&[2, 3, 4]);
        let known = period.members().into_iter().map(|id| (id, true)).collect();
        let excuse = |period: &Period| excuse_anywhere(period, &known, TOKEN, Needs::AnOwner);
        assert_eq!(excuse(&period), None);

        period.running = period.members();
        assert_eq!(excuse(&period), Some(Limit::ClientAttempts));
    }
}
