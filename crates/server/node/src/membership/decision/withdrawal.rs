//! Takes back this node's own request, after an operator has cancelled it.
//!
//! A request is a part of the node's state: its status, weight and zone. The node may be down when
//! the request is cancelled, so the planner ignores that state until the node gossips the serial
//! number that the [ledger](super::ledger) gave the withdrawal. A member returns to the weight and
//! zone that it has in the ring, and a node that was joining leaves.
//!
//! The ledger is the catalog entry that lists the withdrawals. `planted::is` enables a deliberate
//! bug, in tests only.
//!
//! Invariant: the serial is saved with the reverted request, so no later request is taken back.

use dynamokv_gossip::{Gossip, KEY_REPLACES, Status};
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use tokio::sync::MutexGuard;

use super::Open;
use super::ledger::{Ledger, Withdrawal};
use crate::Error;
use crate::base::Base;
use crate::base::saved_state::{self, WeightAndZone};
use crate::cluster::settings::Metadata;
use crate::local::admin_error::AdminError;

/// Gossip key of the serial of the last withdrawal that a node has carried out.
const KEY_WITHDRAWN: &str = "withdrawn";

/// Returns the withdrawals that their nodes have not carried out yet.
pub(super) fn outstanding(gossip: &Gossip, ledger: &Ledger) -> impl Iterator<Item = Withdrawal> {
    ledger.withdrawals.iter().copied().filter(|withdrawal| {
        let done = gossip.kv(NodeId(withdrawal.node), KEY_WITHDRAWN);
        done.and_then(|serial| serial.parse().ok()) != Some(withdrawal.serial)
            && !planted::is("withdrawal-ignored")
    })
}

/// Removes the cancelled joiners that are down, and so cannot leave by themselves.
pub(super) fn remove_dead_joiners(gossip: &mut Gossip, ledger: &Ledger) {
    let dead_joiner = |withdrawal: Withdrawal| {
        // An older ring may lack a node that was a member when its request was withdrawn.
        let id = NodeId(withdrawal.node);
        let ring_state = gossip
            .ring_state()
            .filter(|ring_state| ring_state.current.number >= withdrawal.ring)?;
        let is_joiner = gossip.member(id)?.profile.status.wants_in() && !ring_state.in_a_ring(id);
        (is_joiner && !gossip.is_live(id) && gossip.leads()).then_some(id)
    };

    let dead: Vec<NodeId> = outstanding(gossip, ledger)
        .filter_map(dead_joiner)
        .collect();
    for id in dead {
        // The removal of a known node outside the rings cannot fail.
        let _ = gossip.request_removal(id);
    }
}

/// Carries out the withdrawal of this node's request, if there is one. The result is the lock of
/// this node's request, under which the caller may make a new one.
///
/// # Errors
/// [`AdminError::Precondition`] while a change that concerns this node must end first, or the
/// failure of the store.
pub(crate) async fn apply<'a>(
    base: &Base,
    metadata: &'a Metadata,
) -> Result<MutexGuard<'a, ()>, AdminError> {
    let alone = metadata.own_request.lock().await;
    let ledger = Ledger::of(&metadata.catalog);
    let gossip = base.cluster.gossip();
    let own = gossip.with(|gossip| outstanding(gossip, &ledger).find(|it| it.node == base.me.0));
    let Some(Withdrawal { serial, ring, .. }) = own else {
        return Ok(alone);
    };

    let failed = |error: Error| AdminError::Failed(error.to_string());
    // After a restart the request may be reverted already, and only gossip lacks the serial.
    if saved_state::load_withdrawn(&base.store).map_err(failed)? != Some(serial) {
        super::follow(base, &metadata.catalog);
        let number = gossip.with(|gossip| Some(gossip.ring_state()?.current.number));
        let is_moving = Open::now(base, &metadata.catalog).is_some_and(|open| open.grants(base.me));
        // The weight and zone to return to are in the ring that the withdrawal names. So this node
        // must have that ring, and no open change may still carry out its request.
        if number < Some(ring) || is_moving {
            return Err(AdminError::Precondition(
                "the last request of this node is being cancelled; retry when `dynamokv ring` \
                 shows that its change has ended"
                    .to_owned(),
            ));
        }
        revert(base, serial).await.map_err(failed)?;
    }

    let told = gossip.with(|gossip| gossip.set_kv(KEY_WITHDRAWN, serial.to_string()));
    told.map_err(|error| failed(error.into()))?;
    base.cluster.refresh();
    gossip.gossip_now();
    Ok(alone)
}

/// Resets this node's status, weight and zone, and saves them with the serial of the withdrawal.
async fn revert(base: &Base, serial: u64) -> Result<(), Error> {
    // Gossip comes first: the executor of changes would save an old status again.
    let place = base.cluster.gossip().with(|gossip| {
        let member = gossip
            .ring_state()
            .and_then(|ring_state| ring_state.current.member(base.me));
        let place = member.map(|member| WeightAndZone {
            weight: member.weight,
            zone: member.zone.clone(),
        });

        // A joiner becomes `Leaving` by way of `Up` too.
        gossip.set_status(Status::Up)?;
        gossip.set_kv(KEY_REPLACES, "")?;
        match &place {
            Some(place) => drop(gossip.set_place(place.weight, place.zone.clone())?),
            None => drop(gossip.set_status(Status::Leaving)?),
        }
        Ok::<_, Error>(place)
    })?;

    let configured = WeightAndZone::configured(&base.config);
    saved_state::save_withdrawn(&base.store, serial, place.as_ref(), &configured).await?;
    match place {
        Some(_) => tracing::info!("membership request cancelled"),
        None => tracing::warn!("join cancelled: this node hands over its data, and stops"),
    }
    Ok(())
}
