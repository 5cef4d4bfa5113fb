//! Handles gossip events: refreshes the *view* of the cluster by which requests are routed, logs
//! what operators should know, and stops the node if it must not continue.
//!
//! The *generation* of a node grows at each start. If the cluster has seen a later one, this node's
//! disk is stale, which `quarantine` handles.

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{Event, Gossip, Refusal, Status};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::bootstrap::Bootstrap;
use crate::Error;
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, joiner_copies, saved_state};
use crate::recovery::quarantine::{self, Quarantine};
use crate::recovery::rejoin;

/// Gossip key for the address of an older cluster of the same name, to which all members give way.
const KEY_OLDER: &str = "older-cluster";

/// Runs for as long as the node does. Returns the reason why the node must stop.
///
/// `events` must be subscribed to before the first message can arrive.
pub(crate) async fn run(
    base: &Base,
    quarantine: &Quarantine,
    bootstrap: &Bootstrap,
    mut events: Receiver<Event>,
    worker: &Worker,
) -> Ended {
    base.cluster.refresh();
    loop {
        let idle = worker.resting();
        let event = events.recv().await;
        drop(idle);
        match event {
            Ok(event) => handle_event(base, quarantine, bootstrap, &event)?,
            // The next refresh reads the whole state of gossip, so the view misses nothing. But an
            // event that would stop this node may be lost.
            Err(RecvError::Lagged(missed)) => {
                tracing::warn!(missed, "gossip events missed");
            }
            Err(RecvError::Closed) => return Err(Error::Stopped),
        }
        // One refresh covers a whole burst of events.
        if events.is_empty() {
            base.cluster.refresh();
        }
    }
}

fn handle_event(
    base: &Base,
    quarantine: &Quarantine,
    bootstrap: &Bootstrap,
    event: &Event,
) -> Result<(), Error> {
    match event {
        Event::GenerationAhead { seen } => {
            let why = format!("the cluster has seen generation {seen} of this node");
            return quarantine::adopt_later_start(quarantine, *seen, why);
        }
        Event::Refused {
            address,
            refusal: Refusal::LostMemory,
        } => {
            let why = format!("{address} has seen a later start of this node");
            return quarantine::adopt_later_start(quarantine, 0, why);
        }
        Event::Left(id) if *id == base.me => return Err(removed(base)),
        Event::Refused { address, refusal } => {
            let waiting = base
                .cluster
                .gossip()
                .with(|gossip| gossip.ring_state().is_none());

            // A node that knows its cluster stops only if it was removed. One that still waits to
            // be admitted stops at any refusal.
            if !waiting && *refusal == Refusal::MemberLeft {
                return Err(removed(base));
            }
            if waiting {
                return Err(Error::RefusedBy {
                    address: address.clone(),
                    refusal: *refusal,
                });
            }

            if *refusal == Refusal::IdConflict {
                quarantine::on_conflict(quarantine, address);
            } else {
                tracing::error!(%address, %refusal, "a peer refuses this node");
            }
        }
        Event::IdConflict { id, known, other } => tracing::warn!(
            %id, %known, %other,
            "node id in use at two addresses; the new one is accepted when the known one is silent"
        ),
        Event::OtherCluster { address } => return second_cluster(base, bootstrap, address),
        Event::ClockJumped { gap } => tracing::warn!(?gap, "process was paused"),
        Event::StateChanged(id) => {
            let reported = |gossip: &mut Gossip| gossip.kv(*id, KEY_OLDER).map(str::to_owned);
            if let Some(address) = base.cluster.gossip().with(reported) {
                return Err(give_way(base, address));
            }
        }
        Event::Joined(id) => {
            let name = base
                .cluster
                .gossip()
                .with(|gossip| Some(gossip.member(*id)?.profile.name.clone()));
            tracing::info!(node = %id, name, "node discovered");
        }
        Event::Up(id) => tracing::info!(node = %id, "up"),
        Event::Down(id) => tracing::info!(node = %id, "down"),
        Event::Left(id) => tracing::info!(node = %id, "node left the cluster"),
        Event::Forgotten(id) => tracing::info!(node = %id, "dead node forgotten"),
        Event::TableFull { ignored } => tracing::error!(%ignored, "table of nodes is full"),
        _ => {}
    }
    Ok(())
}

/// Stops a node that has just created a second cluster of the same name. That happens if the first
/// member, or all seeds, lose their disks and are started with `bootstrap` again.
fn second_cluster(base: &Base, bootstrap: &Bootstrap, address: &str) -> Result<(), Error> {
    let is_alone = base.cluster.view().current.members().len() == 1;
    if bootstrap.is_young() && (is_alone || bootstrap.asks_seeds()) {
        return Err(give_way(base, address.to_owned()));
    }

    tracing::error!(%address, "another cluster with the same name contacted this node");
    Ok(())
}

/// Marks the data directory as that of a second cluster, and returns the error that stops this node.
/// The announcement of its stop tells the other members.
fn give_way(base: &Base, address: String) -> Error {
    // An address is short, so this cannot fail.
    let _ = base
        .cluster
        .gossip()
        .with(|gossip| gossip.set_kv(KEY_OLDER, address.as_str()));

    let cluster = base.config.cluster.clone();
    match saved_state::save_duplicate_cluster(&base.store, &address) {
        Ok(()) => Error::SecondCluster { cluster, address },
        Err(error) => error,
    }
}

/// Saves that this node was removed, and returns the error that stops it. Peers remember a removed
/// node only for `left_lifetime`, so the removal was at most that long ago.
fn removed(base: &Base) -> Error {
    // A node that is started again after its leave, or its cancelled join, has nothing to rejoin
    // with.
    let status = base
        .cluster
        .gossip()
        .with(|gossip| gossip.local().profile.status);
    let has_left = matches!(status, Status::Leaving | Status::Left)
        && !base.cluster.view().has_member(base.me);
    if has_left && matches!(joiner_copies::has_records(base), Ok(false)) {
        return Error::Left;
    }

    let remembered = base
        .cluster
        .gossip()
        .with(|gossip| gossip.config().left_lifetime);
    let remembered_ms = u64::try_from(remembered.as_millis()).unwrap_or(u64::MAX);
    rejoin::removed(base, base.clock.machine_ms().saturating_sub(remembered_ms))
}
