//! Decides when a node may enter the next stage of a membership change.
//!
//! Each stage is a barrier without a coordinator. Every node gossips a *mark*: the change, and its
//! stage in it. A node enters a stage once the marks of all needed nodes show the stage before, or
//! one of them has passed that barrier already. The *needed* nodes are the members of both rings
//! that the change does not remove, and an *excused* node is one that is not waited for. The *duty*
//! of a stage is what a node does before it enters it; `Stage` lists them.
//!
//! Invariant: nodes that wait for each other are at most one stage apart. So a node that finds itself
//! further behind was excused or has lost its mark. It resumes one stage before the furthest node.
//!
//! The stages are `Announced`, `Double` (a node writes to both rings), `Streamed` (it has the data
//! that it gains), `ReadNew` (it reads from the next ring), `SingleNew` (it writes only there) and
//! `Finished`. A change is *open* until it has finished or was aborted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dynamokv_ring::{NodeId, ReadRing, WriteRings};

use crate::{Change, ChangeId, Error, Result, RingState, Stage, StageMark, Status};

/// How far the other nodes are, as far as this one knows.
/// [`Gossip::change_view`](crate::Gossip::change_view) returns it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeView {
    /// The latest stage of every node, as gossiped.
    pub marks: BTreeMap<NodeId, StageMark>,
    /// Nodes that no node waits for: their removal was requested while the change was open, and all
    /// others have fenced them, that is, accept no open change from them any more.
    pub excused: BTreeSet<NodeId>,
}

/// Takes one node through the open membership change, stage by stage. It has no side effects, and
/// the id of the change protects it from outdated steps.
///
/// The program repeats these steps: ask for the [next step](Self::next_step), do the duty of the
/// stage (see the table at [`Stage`]), make the mark durable, report it as
/// [entered](Self::entered), and gossip it. The duty of `Finished` is to
/// [finish](RingState::finish) the change.
///
/// ```
/// # use dynamokv_gossip_core::*;
/// # use dynamokv_ring::{Member, NodeId};
/// let me = NodeId(1);
/// let ring_state = RingState::bootstrap(7, "demo", 8, 3, Member::new(me))?;
/// let progress = ChangeProgress::new(me, None);
/// assert_eq!(progress.next_step(&ring_state, &ChangeView::default()), None, "no open change");
/// # Ok::<(), Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeProgress {
    me: NodeId,
    mark: Option<StageMark>,
}

impl ChangeProgress {
    /// Continues from the durable mark of this node, if it has one.
    pub fn new(me: NodeId, mark: Option<StageMark>) -> Self {
        ChangeProgress { me, mark }
    }

    /// Returns the latest mark.
    pub fn mark(&self) -> Option<StageMark> {
        self.mark
    }

    /// Returns the stage of the open change that this node is at; `None` if no change is open or it
    /// was not announced yet.
    pub fn stage(&self, ring_state: &RingState) -> Option<Stage> {
        self.mark?.stage_of(ring_state.open_id()?)
    }

    /// Returns the rings that writes go to now.
    pub fn writes_to(&self, ring_state: &RingState) -> WriteRings {
        Stage::writes_to(self.stage(ring_state))
    }

    /// Returns the ring that reads use now.
    pub fn reads_from(&self, ring_state: &RingState) -> ReadRing {
        Stage::reads_from(self.stage(ring_state))
    }

    /// Returns the mark to enter next, or `None` if there is nothing to do or other nodes are not
    /// far enough. O(members).
    pub fn next_step(&self, ring_state: &RingState, view: &ChangeView) -> Option<StageMark> {
        let step = StageMark {
            stage: Stage::after(self.stage(ring_state))?,
            change: ring_state.open_id()?,
        };
        self.admit(step, ring_state, view).is_ok().then_some(step)
    }

    /// Checks that a stage may be entered now. Call it before starting the duty. O(members).
    ///
    /// # Errors
    /// [`Error::ChangeNotOpen`] if the change is not the open one, [`Error::IllegalStage`] with the
    /// reason.
    pub fn admit(&self, step: StageMark, ring_state: &RingState, view: &ChangeView) -> Result<()> {
        let StageMark { change, stage } = step;
        if ring_state.open_id() != Some(change) {
            return Err(Error::ChangeNotOpen { change });
        }

        let at = self.stage(ring_state);
        let why = if !self.takes_part(ring_state) {
            StageRefusal::Outsider
        } else if Stage::after(at) != Some(stage) {
            StageRefusal::OutOfTurn { at }
        } else {
            let nodes = self.waits_for(ring_state, view, stage);
            if nodes.is_empty() {
                return Ok(());
            }
            StageRefusal::Early { nodes }
        };
        Err(Error::IllegalStage { change, stage, why })
    }

    /// Returns the stage that this node had entered before it lost its state, for example by a
    /// restore: other nodes are further than they could be without it. [Resume](Self::resume) there
    /// at once, since the normal rules do not apply then. The results of its duties may be lost
    /// too, so partitions that the node gains must not count before they are streamed again.
    /// O(members).
    pub fn lost_stage(&self, ring_state: &RingState, view: &ChangeView) -> Option<StageMark> {
        let change = ring_state
            .open_id()
            .filter(|_| self.takes_part(ring_state))?;
        let stage = self.furthest_other(ring_state, view)?.before()?;
        (Some(stage) > self.stage(ring_state)).then_some(StageMark { change, stage })
    }

    /// Continues at that stage.
    pub fn resume(&mut self, lost: StageMark) {
        self.mark = Some(lost);
    }

    /// Returns the nodes that are not far enough for this node to continue, to be shown to the
    /// operator of a blocked change.
    pub fn blocked_by(&self, ring_state: &RingState, view: &ChangeView) -> Vec<NodeId> {
        match Stage::after(self.stage(ring_state)) {
            Some(stage) if ring_state.open.is_some() && self.takes_part(ring_state) => {
                self.waits_for(ring_state, view, stage)
            }
            _ => Vec::new(),
        }
    }

    /// Records that the duty is done and the mark durable: the node is at that stage from now on.
    ///
    /// # Errors
    /// As for [`admit`](Self::admit), if the change was replaced meanwhile. Nothing has changed
    /// then.
    pub fn entered(
        &mut self,
        step: StageMark,
        ring_state: &RingState,
        view: &ChangeView,
    ) -> Result<()> {
        self.admit(step, ring_state, view)?;
        self.mark = Some(step);
        Ok(())
    }

    /// Returns the status that this node must take next, if its `status` does not hold any more:
    /// `Up` once it is a member, `Left` once it is out of the ring and `has_handed_over` its data,
    /// and `Removing` if it was dropped without its wish.
    pub fn status_due(
        &self,
        ring_state: &RingState,
        status: Status,
        has_handed_over: bool,
    ) -> Option<Status> {
        let in_a_ring = ring_state.in_a_ring(self.me);
        match status {
            _ if status.wants_in() && ring_state.current.contains(self.me) => Some(Status::Up),
            Status::Leaving if !in_a_ring && has_handed_over => Some(Status::Left),
            // The node has withdrawn its request to leave, but the change that grants it can no
            // longer be aborted. So it leaves after all.
            Status::Up if self.is_let_go(ring_state) => Some(Status::Leaving),
            Status::Up if !in_a_ring => Some(Status::Removing),
            _ => None,
        }
    }

    /// Returns whether the open change takes this node out of the ring, and can no longer be
    /// aborted.
    pub fn is_let_go(&self, ring_state: &RingState) -> bool {
        let goes = |open: &Change| !open.target.contains(self.me);
        self.stage(ring_state) >= Some(Stage::ReadNew) && ring_state.open.as_ref().is_some_and(goes)
    }

    fn takes_part(&self, ring_state: &RingState) -> bool {
        ring_state.needed().contains(&self.me)
    }

    /// Returns the nodes that must reach the stage before `stage`, and have not yet.
    fn waits_for(&self, ring_state: &RingState, view: &ChangeView, stage: Stage) -> Vec<NodeId> {
        let Some(change) = ring_state.open_id() else {
            return Vec::new();
        };

        let mut needed = ring_state.needed();
        let member = ring_state.current.contains(self.me);
        let before = match stage.before() {
            Some(before) => before,
            None if member => return Vec::new(),
            // A joining node waits until the members have announced the change, since only they
            // decide between competing changes.
            None => {
                needed.retain(|id| ring_state.current.contains(*id));
                Stage::Announced
            }
        };

        // If another node has entered this stage, it saw all needed nodes at the stage before. A
        // node that seems to be behind has lost its state or is excused, and waiting for it could
        // block the change.
        if stage > Stage::Announced && self.furthest_other(ring_state, view) >= Some(stage) {
            return Vec::new();
        }

        let waits_for = |id: &NodeId| {
            !view.excused.contains(id) && !self.has_reached(view, *id, change, before)
        };
        needed.into_iter().filter(waits_for).collect()
    }

    /// Returns the latest stage of any other node.
    fn furthest_other(&self, ring_state: &RingState, view: &ChangeView) -> Option<Stage> {
        let change = ring_state.open_id()?;
        let others = ring_state.needed().into_iter().filter(|id| *id != self.me);
        others
            .filter_map(|id| view.marks.get(&id)?.stage_of(change))
            .max()
    }

    fn has_reached(&self, view: &ChangeView, id: NodeId, change: ChangeId, stage: Stage) -> bool {
        // The gossiped mark of this node may be older than its own.
        let mark = if id == self.me {
            self.mark
        } else {
            view.marks.get(&id).copied()
        };
        mark.and_then(|mark| mark.stage_of(change)) >= Some(stage)
    }
}

/// Why a stage cannot be entered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StageRefusal {
    /// The node is in neither ring of the change, or the change removes it.
    Outsider,
    /// Another stage comes next.
    OutOfTurn {
        /// The stage that the node is at.
        at: Option<Stage>,
    },
    /// Other nodes have not reached the stage before.
    Early {
        /// These nodes.
        nodes: Vec<NodeId>,
    },
}

impl fmt::Display for StageRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StageRefusal::Outsider => f.write_str("this node does not take part in the change"),
            StageRefusal::OutOfTurn { at } => {
                let name = |stage: Option<Stage>| stage.map_or("none".into(), |s| s.to_string());
                let next = Stage::after(*at);
                write!(
                    f,
                    "this node is at {}, after which comes {}",
                    name(*at),
                    name(next)
                )
            }
            StageRefusal::Early { nodes } => {
                let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
                write!(
                    f,
                    "{} must reach the previous stage first",
                    nodes.join(", ")
                )
            }
        }
    }
}
