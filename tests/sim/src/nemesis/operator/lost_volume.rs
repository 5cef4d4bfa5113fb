//! A member returns with an empty disk at its address, as a pod does on another machine.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::Parts;
use dynamokv::gossip::Gossip;
use dynamokv::ring::NodeId;

use super::Operator;
use crate::network::Place;

/// After this time the operator removes a former self that its heir still waits for.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Operator {
    /// Returns whether all other nodes run, and know this member at its present address. A node that
    /// knows another address could not recognise the heir.
    pub(super) fn is_known_at_its_address(&self, place: usize, id: NodeId) -> bool {
        let address = self.world.host(place, |host| host.address().to_owned());
        let knows = |parts: &Arc<Parts>| {
            parts.view().current.contains(id)
                && parts
                    .gossip()
                    .with(|gossip| gossip.address_of(id) == Some(&address))
        };

        let others = self.others(place);
        others.len() + 1 == self.world.occupied().len() && others.iter().all(knows)
    }

    /// Returns whether the operator leaves the replacement to the heir.
    pub(super) fn awaits_heir(&self, gone: NodeId, since: Duration, others: &[Arc<Parts>]) -> bool {
        let is_under_way =
            |parts: &Arc<Parts>| parts.gossip().with(|gossip| is_being_removed(gossip, gone));
        let is_patient = self.world.now() < since + TIMEOUT;
        if is_patient && others.iter().any(is_under_way) {
            self.world
                .count("moments in which a former self was replaced", 1);
        }
        is_patient
    }

    /// The heir enters a ring only once the removal of its former self is requested.
    pub(super) fn check_that_no_former_self_joins(
        &self,
        place: usize,
        gone: NodeId,
        others: &[Arc<Parts>],
    ) {
        let Some(heir) = self.world.host(place, |host| host.id) else {
            return;
        };
        let has_both = |gossip: &mut Gossip| {
            let is_former_self = gossip
                .former_self_of(heir)
                .is_some_and(|former_self| former_self.member == gone);
            let has_heir = gossip
                .ring_state()
                .is_some_and(|ring_state| ring_state.current.contains(heir));
            is_former_self && has_heir && !is_being_removed(gossip, gone)
        };

        if let Some(witness) = others.iter().find(|parts| parts.gossip().with(has_both)) {
            let story = format!("{} has {heir} as a member beside {gone}", witness.id());
            self.world.note(Place::Node(place), format_args!("{story}"));
            self.world.violate("no_twins", story);
        }
    }
}

fn is_being_removed(gossip: &Gossip, id: NodeId) -> bool {
    gossip.removals().contains(&id) || gossip.given_up().contains(&id)
}
