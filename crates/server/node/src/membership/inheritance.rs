//! Gives a replacement the zone and weight of the member that it replaces, unless they are set.
//!
//! A new node learns them only from the cluster, and must not be admitted before. Until then it
//! asks to replace itself, which no proposer of any release grants to a live node.

use dynamokv_gossip::{KEY_REPLACES, NodeState, Status};
use dynamokv_ring::NodeId;

use crate::base::Base;
use crate::base::saved_state::{self, SavedMembership, WeightAndZone};
use crate::{Error, NodeConfig};

/// Returns the member that a replacement of `dead` names at its start.
pub(crate) fn first_request(
    config: &NodeConfig,
    saved: &SavedMembership,
    me: NodeId,
    dead: NodeId,
) -> NodeId {
    let is_admitted = saved
        .ring_state
        .iter()
        .any(|ring_state| ring_state.in_a_ring(me));
    if config.inherits() && !is_admitted {
        me
    } else {
        dead
    }
}

/// Asks to replace the member that the settings name, once the cluster is known.
pub(super) async fn inherit(base: &Base) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let Some(dead) = base.config.replaced_id()?.filter(|dead| *dead != base.me) else {
        return Ok(());
    };
    let is_due = gossip
        .with(|gossip| gossip.ring_state().is_some() && gossip.local().replaces() == Some(base.me));
    match is_due {
        true => replace(base, dead).await,
        false => Ok(()),
    }
}

/// Takes over the weight and zone of a dead member, and then asks to replace it.
pub(super) async fn replace(base: &Base, dead: NodeId) -> Result<(), Error> {
    let gossip = base.cluster.gossip();

    // A node that died while it joined is in no ring.
    let known = gossip.with(|gossip| {
        let in_ring = gossip.ring_state()?.current.member(dead).cloned();
        in_ring.or_else(|| gossip.member(dead).map(NodeState::member))
    });
    if let Some(member) = known {
        let heir = base.config.in_place_of(member);
        let place = WeightAndZone {
            weight: heir.weight,
            zone: heir.zone,
        };
        let configured = WeightAndZone::configured(&base.config);
        saved_state::save_weight_and_zone(&base.store, &place, &configured).await?;
        gossip.with(|gossip| gossip.set_place(place.weight, place.zone))?;
    } else {
        let help = "set `zone` and `weight`, or run `dynamokv set-place`";
        tracing::warn!(%dead, help, "zone of replaced member unknown");
    }

    gossip.with(|gossip| {
        if gossip.local().profile.status == Status::Joining {
            gossip.set_status(Status::Replacing)?;
        }
        gossip.set_kv(KEY_REPLACES, dead.to_string())
    })?;
    gossip.gossip_now();
    Ok(())
}
