//! Decides which weight and zone, together its *place*, a node requests at its start.
//!
//! Changed settings move a member without the preview of `dynamokv set-place`. So the two changes
//! that are mostly mistakes, and that move the most data, are left to that command: a zone that no
//! member has, and a zone that is no longer set.

use dynamokv_gossip::RingMembers;
use dynamokv_ring::{NodeId, Zone};
use dynamokv_storage::ObjectStore;

use crate::base::saved_state::{self, SavedMembership, WeightAndZone};
use crate::local::problems::{Kind, Problems};
use crate::{Error, NodeConfig};

/// The weight and zone of a node at its start.
pub(crate) struct Place {
    pub(crate) requested: WeightAndZone,
    /// Why the settings were not applied, if they were not.
    refusal: Option<String>,
}

impl Place {
    pub(crate) fn at_start(
        config: &NodeConfig,
        store: &ObjectStore,
        saved: &SavedMembership,
    ) -> Result<Self, Error> {
        let configured = WeightAndZone::configured(config);
        // The place that an operator has ordered with `dynamokv set-place`, if any.
        let ordered = saved_state::load_ordered_place(store)?;
        // That place holds, except for a setting that was changed after the command.
        let wanted = ordered.as_ref().map(|it| it.given(&configured));
        let wanted = wanted.unwrap_or(configured);

        let ring = saved
            .ring_state
            .as_ref()
            .map(|ring_state| match &ring_state.open {
                Some(open) => &open.target,
                None => &ring_state.current,
            });
        let me = NodeId(store.options().node);
        let Some((ring, member)) = ring.and_then(|ring| Some((ring, ring.member(me)?))) else {
            return Ok(Self::accepted(wanted));
        };
        let present = WeightAndZone {
            weight: member.weight,
            zone: member.zone.clone(),
        };

        let is_ordered = ordered.is_some_and(|it| it.place.zone == wanted.zone);
        if wanted.zone != present.zone
            && !is_ordered
            && let Some(cause) = mistake(ring, &wanted.zone)
        {
            let refusal = format!("{cause}; this node stays in {:?}", present.zone.as_str());
            return Ok(Self {
                requested: present,
                refusal: Some(refusal),
            });
        }

        if wanted != present {
            let zone = format!("{} to {}", present.zone, wanted.zone);
            let weight = format!("{} to {}", present.weight, wanted.weight);
            tracing::warn!(zone, weight, "new zone or weight requested; data will move");
        }
        Ok(Self::accepted(wanted))
    }

    fn accepted(requested: WeightAndZone) -> Self {
        Self {
            requested,
            refusal: None,
        }
    }

    /// Reports the refusal. `dynamokv set-place` ends the problem.
    pub(crate) fn report(self, problems: &Problems) {
        if let Some(refusal) = self.refusal {
            problems.set(Kind::Zone, "", refusal);
        }
    }
}

/// Returns whether a member is in the zone.
pub(super) fn has_zone(ring: &RingMembers, zone: &Zone) -> bool {
    ring.members.iter().any(|member| member.zone == *zone)
}

/// Returns why a move to this zone is taken for a mistake.
fn mistake(ring: &RingMembers, zone: &Zone) -> Option<String> {
    if zone.as_str() == NodeConfig::default().zone {
        return Some("`zone` is no longer set".to_owned());
    }
    (!has_zone(ring, zone)).then(|| format!("no member is in the zone {:?}", zone.as_str()))
}
