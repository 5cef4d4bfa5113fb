//! Checks that the other members run releases beside which this one can serve, before this node
//! raises its data format. The features that a member gossips tell its release: 0.1.1 is the first
//! with `format-10`, and only later ones have `format-11`.

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{Gossip, RingState};
use dynamokv_ring::NodeId;

use super::record;
use super::switches::FORMAT_10;
use crate::Error;
use crate::base::Base;
use crate::base::gossiped_settings::GossipedSettings;
use crate::cluster::settings::Metadata;
use crate::cluster::settings::definitions::FORMAT_11;

/// Returns whether this node has heard from the other members, as far as it can reach them.
pub(super) fn are_known(base: &Base) -> bool {
    let is_member = base.cluster.view().has_member(base.me);
    base.cluster.gossip().with(|gossip| {
        if is_member {
            // The members that it reaches have answered since this start.
            gossip.is_accepted()
        } else {
            members(gossip).any(|id| gossip.member(id).is_some())
        }
    })
}

/// Fails if a live member runs a release that cannot serve beside this one.
pub(super) fn check(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let refuse = |lacked: &str, reason| {
        let lacking: Vec<NodeId> = base.cluster.gossip().with(|gossip| {
            let live = members(gossip).filter(|id| gossip.is_live(*id));
            live.filter(|id| !gossip.supports(*id, lacked)).collect()
        });
        if lacking.is_empty() {
            return Ok(());
        }

        // The view may not have the names of nodes that were just met.
        base.cluster.refresh();
        let members = base.cluster.names(lacking);
        Err(Error::OlderMembers { members, reason })
    };

    refuse(
        FORMAT_10,
        "a release from before 0.1.1; stop all nodes that run such a release, and then start \
         each with this one",
    )?;

    // A cluster without a catalog must have no live member of 0.1.1 either. Such a member would go
    // on with the drop of a keyspace, which this release leaves to the catalog.
    let gossip = base.cluster.gossip();
    let lacks_catalog = !metadata.catalog.exists()
        && base.keyspaces.is_known()
        && gossip.with(|gossip| record::with_catalog(gossip).is_none());
    if lacks_catalog {
        refuse(
            FORMAT_11,
            "0.1.1 without the catalog; start this node with 0.1.1 and run `dynamokv settings \
             catalog=on`, or stop all nodes and then start each with this release",
        )?;
    }
    Ok(())
}

/// Makes gossip refuse members from before 0.1.1. With `format-11` on, it refuses 0.1.1 too, and
/// that stricter requirement must not be replaced.
pub(super) fn refuse_older(base: &Base) {
    base.cluster.gossip().with(|gossip| {
        if !gossip.settings().is_on(FORMAT_11) {
            gossip.require_feature(FORMAT_10);
        }
    });
}

fn members(gossip: &Gossip) -> impl Iterator<Item = NodeId> {
    let members = gossip.ring_state().map(RingState::needed);
    members.unwrap_or_default().into_iter()
}
