//! Decides whether a rolling restart or the drain of a machine may go on to the next node.
//! Platforms ask by an HTTP probe.
//!
//! The `Audience` decides whether a reason is worded for an operator, or for a program that hosts
//! the node.
//!
//! It judges only this node. If a node that is down made the others fail too, a platform would take
//! them all for broken. The exception is a new node, which may wait once for an
//! [automatic removal](crate::membership::auto_removal).

use dynamokv_coordinator::Membership;
use dynamokv_gossip::Status;

use super::{HealthChecks, not_ready};
use crate::local::audience::Audience;
use crate::local::problems::{Kind, Problem};
use crate::membership::advice;

/// Checks that the next node may be stopped. The error says why this one cannot stand in for it
/// yet.
pub(crate) fn next_may_go(health: &HealthChecks, audience: Audience) -> Result<(), String> {
    let told = |problem: Problem| problem.addressed_to(audience).sentence();
    let view = health.cluster.view();
    let (status, former_self) = health.cluster.gossip().with(|gossip| {
        (
            gossip.local().profile.status,
            gossip.former_self_of(health.me),
        )
    });

    // For a node that is no full member, the reason also names the problem that holds it up.
    let with_cause = |reason: String| {
        let causes = [Kind::Removal, Kind::Pending, Kind::Change];
        match causes
            .iter()
            .find_map(|kind| health.problems.of_kind(*kind))
        {
            Some(cause) if status != Status::Up => format!("{reason}; {}", told(cause)),
            _ => reason,
        }
    };

    if let Some(problem) = not_ready(health).into_iter().next() {
        return Err(with_cause(told(problem)));
    }
    if status != Status::Up || !view.current.contains(health.me) {
        return Err(with_cause(format!(
            "this node is no full member; its status is `{status}`"
        )));
    }
    if let Some(refill) = health.problems.of_kind(Kind::Refill) {
        return Err(told(refill));
    }
    if let Some(former_self) = former_self {
        return Err(format!(
            "the member {} had the address of this node, and is still in the ring: start it \
             elsewhere, or {} if its data is lost",
            former_self.member,
            advice::to_remove(former_self.member, audience)
        ));
    }

    // A node that has created the cluster by `bootstrap` may be alone until it is ready. With
    // `expect`, the other nodes run already, so it waits for those that the quorums need.
    let members = view.current.members().len();
    if members < health.config.expect.min(health.members_needed()) {
        return Err("the other nodes are about to join the new cluster".to_owned());
    }

    health
        .auto_removal
        .holds_newcomer()
        .map_or(Ok(()), |reason| {
            Err(match health.problems.of_kind(Kind::Removal) {
                Some(cause) => format!("{reason}; {}", told(cause)),
                None => reason,
            })
        })
}
