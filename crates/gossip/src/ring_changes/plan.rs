//! Decides the next step of this node in a membership change, which `driver.rs` then carries out.
//! It does no I/O.
//!
//! A node's *mark* is the last stage of a membership change that it has entered. The *duty* of a
//! stage is the work to do before entering it. `is_planted` switches on a deliberate bug, in tests
//! only.

use super::{ChangeConfig, is_planted};
use crate::{
    ChangeProgress, Gossip, KEY_REPLACES, PendingRequest, Result, RingState, Stage, StageMark,
    Status, WaitReason,
};

/// The ring state and the stage that a node has saved, and by which it routes.
#[derive(Clone)]
pub(super) struct Position {
    pub(super) ring_state: RingState,
    pub(super) mark: Option<StageMark>,
}

pub(super) enum Action {
    Wait,
    /// Save this, route by it, and gossip it.
    Commit(Position),
    /// Do the duty of the stage, and then commit it.
    Enter(RingState, StageMark),
    /// The node is out of the ring by its own wish, and must hand over what it has left.
    HandOver,
    /// The others have gone on without this node.
    Stop,
}

/// Returns the next action of a node whose saved position is `at`; `None` if it has saved none.
pub(super) fn plan(
    gossip: &mut Gossip,
    config: &ChangeConfig,
    at: Option<&Position>,
) -> Result<Action> {
    let mark = at.and_then(|at| at.mark);
    let progress = ChangeProgress::new(gossip.id(), mark);
    if is_left_behind(gossip, &progress) && !is_planted("left-behind-unnoticed") {
        return Ok(Action::Stop);
    }

    let commit = |ring_state| Ok(Action::Commit(Position { ring_state, mark }));
    let Some(mut ring_state) = gossip.ring_state().cloned() else {
        return found(gossip, config)?.map_or(Ok(Action::Wait), commit);
    };

    // The change has finished. The new ring is saved together with the mark `Finished`, which tells
    // the others that it is durable here.
    let is_over = |it: &StageMark| it.change.number <= ring_state.current.number;
    if let Some(over) = mark.filter(|it| it.stage == Stage::SingleNew && is_over(it)) {
        let stage = Stage::Finished;
        let mark = Some(StageMark { stage, ..over });
        return Ok(Action::Commit(Position { ring_state, mark }));
    }
    // A new ring state or a new request for a removal is saved before anything relies on it.
    if at.is_none_or(|at| at.ring_state != ring_state) || !gossip.request_replacements().is_empty()
    {
        return commit(ring_state);
    }

    // Follow the ring with this node's status: `Up` once it is a member, `Removing` if it was
    // dropped. The `false` says that it has not handed over its data, so `Left` is never due here.
    match progress.status_due(&ring_state, gossip.local().profile.status, false) {
        Some(Status::Removing) => return Ok(Action::Stop),
        Some(status) => {
            gossip.set_status(status)?;
            gossip.set_kv(KEY_REPLACES, "")?;
        }
        None => {}
    }
    if is_leaving(gossip) && !ring_state.in_a_ring(gossip.id()) {
        // Until a member has saved the new ring, all may wait for the last stage of this node.
        let has_finished = |id| {
            let theirs = gossip.member(id)?.stage_mark()?;
            Some(theirs.stage_of(mark?.change)? == Stage::Finished)
        };
        let may_go = ring_state
            .current
            .ids()
            .any(|id| has_finished(id) == Some(true));
        return Ok(if may_go || is_planted("left-too-early") {
            Action::HandOver
        } else {
            Action::Wait
        });
    }

    if let Some(change) = gossip.proposal() {
        ring_state.open(change)?;
        return commit(ring_state);
    }

    match progress.next_step(&ring_state, &gossip.change_view()) {
        // No node uses the old ring by now, so the change ends here, and planning again commits the
        // new ring.
        Some(step) if step.stage == Stage::Finished => {
            gossip.finish(step.change)?;
            plan(gossip, config, at)
        }
        Some(step) => Ok(Action::Enter(ring_state, step)),
        None => Ok(Action::Wait),
    }
}

/// Founds a cluster: returns its first ring state, if this node is to create one now.
fn found(gossip: &Gossip, config: &ChangeConfig) -> Result<Option<RingState>> {
    // A node that replaces a member knows that its cluster exists.
    let may_found = config.replaces.is_none() && gossip.may_bootstrap(&config.seeds);
    let Some(new) = config.founding.as_ref().filter(|_| may_found) else {
        return Ok(None);
    };

    let name = &gossip.config().cluster_name;
    let me = gossip.local().member();
    RingState::bootstrap(new.cluster_id, name, new.partitions, new.replicas, me).map(Some)
}

/// Returns whether this node waits to replace a member that is live.
pub(super) fn replaces_live_member(gossip: &Gossip) -> bool {
    let is_own = |request: &PendingRequest| request.node == gossip.id();
    let own = gossip.pending().into_iter().find(is_own);
    own.is_some_and(|request| matches!(request.waits_for, Some(WaitReason::StillLive(_))))
}

pub(super) fn is_leaving(gossip: &Gossip) -> bool {
    matches!(
        gossip.local().profile.status,
        Status::Leaving | Status::Left
    )
}

/// Returns whether the others have gone on without this node. It may still be in their ring, as the
/// owner of partitions that it has never copied.
fn is_left_behind(gossip: &Gossip, progress: &ChangeProgress) -> bool {
    let Some(ring_state) = gossip.ring_state() else {
        return gossip.is_removed();
    };

    let me = gossip.id();
    let reached = progress.mark().map(|mark| (mark.change.number, mark.stage));
    // A node that took part in a change and is no longer needed was dropped, unless it asked to
    // leave.
    let is_let_go = is_leaving(gossip) && !ring_state.in_a_ring(me);
    let is_dropped = reached.is_some() && !ring_state.needed().contains(&me) && !is_let_go;

    // The others have gone further, in the open change or the last one, than they could have if
    // they had waited for this node.
    let ring = &ring_state.current;
    let missed_stage = progress
        .lost_stage(ring_state, &gossip.change_view())
        .is_some();
    let missed_ring =
        ring.number > 0 && ring.contains(me) && reached < Some((ring.number, Stage::SingleNew));

    gossip.is_removed() || is_dropped || missed_stage || missed_ring
}
