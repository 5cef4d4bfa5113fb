//! Removes the members that will not return, if `remove-after-s` is set.
//!
//! The *platform*, such as Kubernetes, runs the nodes, and its *word* is the DNS answer that lists
//! them. Each member takes these steps by itself, in one *round* per gossip interval:
//!
//! 1. It notes the [`silences`]. A member is *silent* if it is down, and has no new heartbeat. It
//!    is *doubted* as soon as its heartbeats stop.
//! 2. It asks the platform for its [`word`] on them, and the [`guards`] judge each one.
//! 3. It requests the removal of a member that has been silent for the whole time, once the guards
//!    have agreed for some rounds in a row. When a cut heals, the members return one after another,
//!    and the last one must not be taken for the only one that is missing.
//!
//! A member that was removed in error [rejoins](crate::recovery::rejoin) with its data. A new node
//! is not ready before the members that it replaces are removed, so a rolling update waits for that.
//!
//! `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: no removal costs a write that a live node holds, unless the settings accept that for
//! linearizable keys.

mod guards;
mod silences;
mod word;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{KEY_RECOVERING, RingState};
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::guards::{Loss, Obstacle, Permission, Situation};
use self::silences::Silences;
use self::word::Word;
use super::removal::Removal;
use super::seeds::Seeds;
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, saved_state};
use crate::local::problems::Kind;
use crate::registers::Registers;
use crate::{Error, NodeConfig};

/// Number of rounds in a row in which the guards must agree.
const CONFIRMATIONS: u32 = 5;
/// Longest interval between the records that all members were live.
const NOTE_EVERY_MAX: Duration = Duration::from_secs(60);
/// Gossip key of a joiner that has seen all members go.
const KEY_ORPHANED: &str = "orphaned";

/// What automatic removal shares with the readiness probe.
pub(crate) struct AutoRemoval {
    /// Why this new node is not ready; `None` from the first time that it is.
    newcomer_waits: Mutex<Option<String>>,
}

/// For each silent member, the number of rounds in a row in which the guards have agreed.
type Confirmations = BTreeMap<NodeId, u32>;

impl AutoRemoval {
    pub(crate) fn new(config: &NodeConfig, is_member: bool) -> Self {
        let waits = config.remove_after().is_some() && !is_member;
        let waits = waits && !planted::is("ready-before-removal");
        Self {
            newcomer_waits: Mutex::new(waits.then(|| "this node has just joined".to_owned())),
        }
    }

    /// Returns why this new node is not ready yet.
    pub(crate) fn holds_newcomer(&self) -> Option<String> {
        self.newcomer_waits.lock().clone()
    }

    /// Runs for as long as the node does.
    pub(crate) async fn run(&self, registers: &Registers, seeds: &Seeds, worker: &Worker) -> Ended {
        let base: &Base = registers;
        let Some(after) = base.config.remove_after() else {
            let _idle = worker.resting();
            return std::future::pending().await;
        };

        let gossip = base.cluster.gossip();
        let mut silences = Silences::default();
        let mut confirmations = Confirmations::new();
        let mut note_at = Instant::now();
        loop {
            worker.rest(base.config.gossip_interval()).await;
            let Some(members) = gossip.with(|gossip| Some(gossip.ring_state()?.needed())) else {
                continue;
            };

            // The resolver may take a while, so the silences are noted after it has answered.
            let is_waiting = self.holds_newcomer().is_some();
            let word = match is_waiting || !silences.silent().is_empty() {
                true => Word::ask(base, seeds, &members).await,
                false => Word::None,
            };
            gossip.with(|gossip| silences.note(gossip));
            let overdue = silences.silent_for(after);

            if is_waiting {
                let reason = newcomer_waits_for(base, &silences, &word);
                *self.newcomer_waits.lock() = reason;
            }

            // Save the time at which all members were live. If this node is removed later without
            // learning when, that time bounds the age of its data.
            let is_member = base.cluster.view().current.contains(base.me);
            if is_member && silences.doubted().is_empty() && Instant::now() >= note_at {
                if let Err(error) = saved_state::save_all_live(&base.store, base.clock.machine_ms())
                {
                    worker.note(error);
                }
                note_at = Instant::now() + NOTE_EVERY_MAX.min(base.config.tombstone_grace() / 16);
            }

            end_if_orphaned(base, &overdue, &word)?;
            let removed = remove(registers, &silences, &overdue, &word, &mut confirmations).await;
            worker.did(removed, "removals");
        }
    }
}

/// Returns why the platform must not stop the next old node yet.
fn newcomer_waits_for(base: &Base, silences: &Silences, word: &Word) -> Option<String> {
    let view = base.cluster.view();
    let mut awaited = base.cluster.gossip().with(|gossip| gossip.removals());

    // The name may lag, and still list a member that the platform has just killed.
    awaited.extend(silences.doubted());
    if let Word::Omits(omitted) = word {
        awaited.extend(omitted);
    }

    match word {
        _ if !awaited.is_empty() => Some(format!(
            "this node is new, and waits for the return or the removal of {}",
            base.cluster.names(awaited)
        )),
        Word::Failed(failure) => Some(format!("this node is new, and {failure}")),
        _ if !view.current.contains(base.me) || view.next.is_some() => {
            Some("this node is new, and a membership change is under way".to_owned())
        }
        _ => None,
    }
}

/// Stops a joining node with the engine `memory` if its cluster has lost all members, since none
/// could admit it. It waits for the other joiners, which would tell its next start of the dead
/// cluster again.
fn end_if_orphaned(base: &Base, overdue: &BTreeSet<NodeId>, word: &Word) -> Result<(), Error> {
    if !base.config.remove_without_majority {
        return Ok(());
    }

    // The records of a node that rejoins are the last of its cluster.
    let has_own_records = saved_state::has_rejoined(&base.store)?;

    base.cluster.gossip().with(|gossip| {
        let gone = word.gone(gossip, overdue);
        let are_all_gone =
            |ring_state: &RingState| ring_state.current.ids().all(|id| gone.contains(&id));
        let is_orphaned = !has_own_records && gossip.ring_state().is_some_and(are_all_gone);

        // An empty value deletes the key. The live nodes that are checked next include this one.
        gossip.set_kv(KEY_ORPHANED, if is_orphaned { "yes" } else { "" })?;
        match gossip
            .live()
            .all(|id| gossip.kv(id, KEY_ORPHANED).is_some())
        {
            true => Err(Error::ClusterLost),
            false => Ok(()),
        }
    })
}

/// Requests the removals that are overdue and safe, and reports those that are only overdue. Returns
/// the number of new requests.
async fn remove(
    registers: &Registers,
    silences: &Silences,
    overdue: &BTreeSet<NodeId>,
    word: &Word,
    confirmations: &mut Confirmations,
) -> u64 {
    let base: &Base = registers;
    let silent = silences.silent();
    confirmations.retain(|id, _| silent.contains(id));
    if silent.is_empty() {
        base.problems.retain(Kind::Removal, |_| false);
        return 0;
    }

    let situation = situation(base, silences.doubted(), word);
    let is_member = base.cluster.view().current.contains(base.me);
    let mut obstacles = Vec::new();
    let mut requested = 0;

    for id in silent {
        let is_new = situation.silent.contains(&id);
        let rounds = confirmations.entry(id).or_default();
        let permission = match situation.judge(id) {
            Ok(permission) => permission,
            Err(obstacle) => {
                *rounds = 0;
                if overdue.contains(&id) && is_new {
                    obstacles.push((id, describe(obstacle, word, &base.config)));
                }
                continue;
            }
        };

        *rounds += 1;
        let is_confirmed = *rounds >= CONFIRMATIONS || planted::is("removal-not-confirmed");
        if !(is_member && overdue.contains(&id) && is_confirmed) {
            continue;
        }

        // A request is repeated until the member is gone. That ends the wait for a replacement that
        // has failed, and forces a removal that a further loss has held up.
        *rounds = 0;
        let without_majority = permission == Permission::WithoutMajority;
        let removal = Removal {
            registers,
            without_majority,
            audience: base.config.audience(),
        };
        match removal.request(id).await {
            Ok(()) if is_new => {
                tracing::warn!(member = %id, without_majority, "removing a silent member");
                requested += 1;
            }
            Err(error) if base.cluster.view().has_member(id) => {
                obstacles.push((id, error.to_string()));
            }
            // The request was made before, or another member has ended the node's join meanwhile.
            _ => {}
        }
    }

    base.problems.replace(Kind::Removal, obstacles);
    requested
}

fn situation(base: &Base, silent: BTreeSet<NodeId>, word: &Word) -> Situation {
    let ring = base.cluster.view().current.clone();
    let write_quorum = base.smallest_write_quorum(ring.as_ref()).get();

    base.cluster.gossip().with(|gossip| {
        let requested = gossip.removals();
        let mut impaired = &silent | &requested;
        let members = ring.members().iter().map(|member| member.id);
        impaired.extend(members.filter(|id| gossip.kv(*id, KEY_RECOVERING).is_some()));

        // All silent members count as lost. The removal of only one could not finish without the
        // others, and would end the hope that its return brings the majority back.
        let loss = match gossip.check_removal(&silent) {
            Err(dynamokv_gossip::Error::NoMajority { .. }) => Some(Loss::Members),
            Err(dynamokv_gossip::Error::OwnersLost { .. }) => Some(Loss::LinearizableReplicas),
            // The request meets any other refusal again, and reports it.
            _ => None,
        };

        Situation {
            gone: word.gone(gossip, &silent),
            silent: &silent - &requested,
            impaired: impaired.len(),
            write_quorum,
            loss,
            accepts_loss: base.config.remove_without_majority,
            has_name: base.config.platform_name().is_some(),
        }
    })
}

fn describe(obstacle: Obstacle, word: &Word, config: &NodeConfig) -> String {
    match obstacle {
        Obstacle::NoWord => {
            let lack = word.lack(config.platform_name());
            format!("it may only be cut off, with writes that no other member has: {lack}")
        }
        Obstacle::Loss(Loss::Members) => "no majority of the members answers".to_owned(),
        Obstacle::Loss(Loss::LinearizableReplicas) => {
            "some linearizable keys would lose most of their replicas".to_owned()
        }
    }
}
