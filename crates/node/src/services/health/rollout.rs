//! Decides whether a rollout or a drain may go on to the next node.
//!
//! It judges only this node. If a node that is down made the others fail too, a platform would take
//! them all for broken.

use dynamokv_coordinator::Membership;
use dynamokv_gossip::Status;

use super::{HealthChecks, not_ready};
use crate::local::problems::Kind;

/// Returns why this node cannot stand in for the next one yet.
pub(crate) fn next_may_go(health: &HealthChecks) -> Result<(), String> {
    if let Some(problem) = not_ready(health).first() {
        return Err(problem.sentence());
    }

    let (status, twin) = health
        .cluster
        .gossip()
        .with(|gossip| (gossip.local().profile.status, gossip.twin_of(health.me)));
    if status != Status::Up || !health.cluster.view().current.contains(health.me) {
        return Err(format!(
            "this node is no full member; its status is `{status}`"
        ));
    }
    if let Some(refill) = health.problems.of_kind(Kind::Refill) {
        return Err(refill.sentence());
    }

    match twin {
        Some(twin) => Err(format!(
            "the member {0} had the address of this node, and is still in the ring: start it \
             elsewhere, or run `dynamokv remove {0}` if its data is lost",
            twin.member
        )),
        None => Ok(()),
    }
}
