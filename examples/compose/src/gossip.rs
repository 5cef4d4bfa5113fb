//! `dynamokv-gossip`: nodes find each other, notice failures, and agree on the members.
//!
//! No node leads a change. A member proposes the next ring, and all nodes pass through the same
//! [`Stage`]s: write to both rings, copy the data, read from the next ring, leave the old one. A
//! node enters a stage when all have gossiped the one before, except those that are being removed.
//!
//! Invariant: a node gossips a stage only when its duty is done and the stage is on disk. So nodes
//! are at most one stage apart, also after a crash, and each writes to the ring that any other reads.

use std::sync::Arc;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{
    ChangeProgress, ClusterFacts, Config, Gossip, GossipHandle, KEY_REMOVE, LocalNode, Stage,
    StageMark, Status,
};
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectStore;
use tokio::time::timeout;

use crate::storage::Saved;
use crate::{
    CLUSTER, PARTITIONS, Parts, REMOVED, REPLICAS, Result, Settings, TICK, handoff, members, now,
    random,
};

/// Creates the gossip of a node that asks to join.
pub(crate) fn new(store: &ObjectStore, address: &str, seeds: &[String]) -> Result<GossipHandle> {
    // The store counts its openings, by which the others tell this start from earlier ones.
    let local = LocalNode::new(NodeId(store.options().node), store.generation(), address);
    let config = Config::new(CLUSTER).with_interval(TICK);
    let gossip = Gossip::new(config, local, seeds.to_vec(), random(), now())?;
    Ok(GossipHandle::new(gossip))
}

/// Continues with what this node had told the others before its restart.
pub(crate) async fn resume(parts: &Parts, saved: &Saved) -> Result<()> {
    let gossip = &parts.gossip;
    gossip.with(|gossip| gossip.set_kv(KEY_REMOVE, &saved.removals))?;
    commit(parts, saved).await
}

/// Exchanges news with a few peers in each tick.
pub(crate) async fn exchange(parts: Arc<Parts>) {
    dynamokv_gossip::run(parts.gossip.clone(), parts.peers.clone()).await;
}

/// Takes this node through every change of the members, until it is removed.
pub(crate) async fn follow_changes(parts: &Parts, settings: &Settings, mut saved: Option<Saved>) {
    let mut news = parts.gossip.version();
    while !*parts.is_removed.borrow() {
        match advance(parts, settings, saved.as_ref()).await {
            Ok(Some(next)) => {
                saved = Some(next);
                continue;
            }
            Ok(None) => {}
            Err(error) => eprintln!("membership change delayed: {error}"),
        }
        let _ = timeout(TICK, news.changed()).await;
    }
}

/// What a node does next about the members.
enum Action {
    Wait,
    Commit(Saved),
    Enter(StageMark, Saved),
    Stop,
}

/// Carries out the next action. Returns what it has saved, if anything.
async fn advance(
    parts: &Parts,
    settings: &Settings,
    saved: Option<&Saved>,
) -> Result<Option<Saved>> {
    let next = match parts.gossip.with(|gossip| plan(gossip, settings, saved))? {
        Action::Wait => return Ok(None),
        Action::Commit(next) => next,
        Action::Enter(step, mut next) => {
            do_duty(parts, &next.facts, step).await?;
            next.mark = Some(step);
            next.removals = parts.gossip.with(|gossip| members::removals(gossip));
            next
        }
        Action::Stop => {
            eprintln!("{REMOVED}");
            parts.is_removed.send_replace(true);
            return Ok(None);
        }
    };

    commit(parts, &next).await?;

    // Only a new stage is urgent. A joiner between two rival changes would gossip without a pause.
    if next.mark != saved.and_then(|saved| saved.mark) {
        parts.gossip.gossip_now();
    }
    Ok(Some(next))
}

/// Asks the state machines for the next action.
fn plan(gossip: &mut Gossip, settings: &Settings, saved: Option<&Saved>) -> Result<Action> {
    let mark = saved.and_then(|saved| saved.mark);
    let progress = ChangeProgress::new(gossip.id(), mark);
    if members::is_left_behind(gossip, &progress) {
        return Ok(Action::Stop);
    }

    let facts = match gossip.facts() {
        Some(facts) => facts.clone(),
        None if settings.bootstrap && gossip.may_bootstrap(&settings.seeds) => {
            let me = gossip.local().member();
            ClusterFacts::bootstrap(random(), CLUSTER, PARTITIONS, REPLICAS, me)?
        }
        None => return Ok(Action::Wait),
    };

    // News is saved before anything relies on it.
    let mut known = Saved {
        facts,
        mark,
        removals: members::removals(gossip),
    };
    if saved != Some(&known) {
        return Ok(Action::Commit(known));
    }

    if let Some(change) = gossip.proposal() {
        known.facts.open(change)?;
        return Ok(Action::Commit(known));
    }

    match progress.next_step(&known.facts, &gossip.change_view()) {
        // No node uses the old ring by now, so the new one is news like any other.
        Some(step) if step.stage == Stage::Finished => {
            gossip.finish(step.change)?;
            plan(gossip, settings, saved)
        }
        Some(step) => Ok(Action::Enter(step, known)),
        None => Ok(Action::Wait),
    }
}

/// Does what a stage demands before it is entered.
async fn do_duty(parts: &Parts, facts: &ClusterFacts, step: StageMark) -> Result<()> {
    match step.stage {
        Stage::Announced | Stage::Finished => {}
        Stage::Double | Stage::ReadNew | Stage::SingleNew => {
            // Route new requests by the stage, and wait for those that began before.
            parts.routing.route_by(facts, Some(step))?;
            let phase = parts.routing.view().phase;
            parts.coordinator.drain().ended_before(phase).await;
        }
        Stage::Streamed => handoff::fetch_gained_partitions(parts, facts).await?,
    }
    Ok(())
}

/// Makes facts and stage hold: first on disk, then for requests, and only then for the other nodes.
async fn commit(parts: &Parts, saved: &Saved) -> Result<()> {
    let Saved { facts, mark, .. } = saved;
    saved.save(&parts.store).await?;
    parts.routing.route_by(facts, *mark)?;

    parts.gossip.with(|gossip| {
        if let Some(mark) = *mark {
            let change = facts.open.as_ref().filter(|open| open.id() == mark.change);
            gossip.set_stage(mark, change)?;
        }
        if facts.current.contains(gossip.id()) {
            gossip.set_status(Status::Up)?;
        }
        // The facts come last: they withdraw the stage if a rival change has won meanwhile.
        gossip.set_facts(facts.clone())
    })?;
    Ok(())
}
