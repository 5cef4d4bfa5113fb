//! `dynamokv-gossip`: nodes find each other, notice failures, and let new members in.
//!
//! No node leads a join. A member proposes the next ring, and all nodes pass through the same
//! [`Stage`]s: write to both rings, copy the data, read from the next ring, leave the old one. A
//! node enters a stage when all have gossiped the one before.
//!
//! Invariant: a node gossips a stage only when its duty is done and the stage is on disk. So nodes
//! are at most one stage apart, also after a crash, and each writes to the ring that any other reads.

use std::sync::Arc;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{
    ChangeProgress, ClusterFacts, Config, Gossip, GossipHandle, LocalNode, Stage, StageMark, Status,
};
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectStore;
use tokio::time::timeout;

use crate::storage::Saved;
use crate::{CLUSTER, PARTITIONS, Parts, REPLICAS, Result, TICK, handoff, now, random};

/// Creates the gossip of a node that asks to join.
pub(crate) fn new(store: &ObjectStore, address: &str, seeds: Vec<String>) -> Result<GossipHandle> {
    // The store counts its openings, by which the others tell this start from earlier ones.
    let local = LocalNode::new(NodeId(store.options().node), store.generation(), address);
    let config = Config::new(CLUSTER).with_interval(TICK);
    let gossip = Gossip::new(config, local, seeds, random(), now())?;
    Ok(GossipHandle::new(gossip))
}

/// Returns a cluster whose only member is this node.
pub(crate) fn new_cluster(parts: &Parts) -> Result<Saved> {
    let me = parts.gossip.with(|gossip| gossip.local().member());
    let facts = ClusterFacts::bootstrap(random(), CLUSTER, PARTITIONS, REPLICAS, me)?;
    Ok(Saved { facts, mark: None })
}

/// Exchanges news with a few peers in each tick.
pub(crate) async fn exchange(parts: Arc<Parts>) {
    dynamokv_gossip::run(parts.gossip.clone(), parts.peers.clone()).await;
}

/// Takes this node through every change of the members.
pub(crate) async fn follow_changes(parts: Arc<Parts>, mut saved: Option<Saved>) {
    let mut news = parts.gossip.version();
    loop {
        match advance(&parts, saved.as_ref()).await {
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

/// Proposes a change, enters a stage, or adopts what gossip has brought. Returns `None` if there
/// was nothing to do.
async fn advance(parts: &Parts, saved: Option<&Saved>) -> Result<Option<Saved>> {
    let known = parts.gossip.with(|gossip| {
        let facts = gossip.facts()?.clone();
        Some((facts, gossip.proposal(), gossip.change_view()))
    });
    let Some((mut facts, proposal, others)) = known else {
        return Ok(None);
    };

    let mut mark = saved.and_then(|saved| saved.mark);
    let progress = ChangeProgress::new(parts.routing.view().me, mark);
    if let Some(change) = proposal {
        facts.open(change)?;
    } else if let Some(step) = progress.next_step(&facts, &others) {
        do_duty(parts, &mut facts, step).await?;
        mark = Some(step);
    }

    let next = Saved { facts, mark };
    if saved == Some(&next) {
        return Ok(None);
    }
    commit(parts, &next).await?;
    Ok(Some(next))
}

/// Does what a stage demands before it is entered.
async fn do_duty(parts: &Parts, facts: &mut ClusterFacts, step: StageMark) -> Result<()> {
    match step.stage {
        Stage::Announced => {}
        Stage::Double | Stage::ReadNew | Stage::SingleNew => {
            // Route new requests by the stage, and wait for those that began before.
            parts.routing.route_by(facts, Some(step))?;
            let phase = parts.routing.view().phase;
            parts.coordinator.drain().ended_before(phase).await;
        }
        Stage::Streamed => handoff::fetch_gained_partitions(parts, facts).await?,
        Stage::Finished => facts.finish(step.change)?,
    }
    Ok(())
}

/// Makes facts and stage hold: first on disk, then for requests, and only then for the other nodes.
pub(crate) async fn commit(parts: &Parts, saved: &Saved) -> Result<()> {
    let Saved { facts, mark } = saved;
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
    parts.gossip.gossip_now();
    Ok(())
}
