//! Decides which absent nodes a stage of a membership change need not wait for.
//!
//! Each node passes these stages: `Announced`, `Double` (it writes to both rings), `Streamed` (it
//! has the partitions that it gains), `ReadNew` (it reads from the next ring), `SingleNew` (it
//! writes only there) and `Finished`. It enters one when the others have reached the one before.
//! The *owners* of a partition are its replicas.
//!
//! An absent node is *excused* if the others are a majority of each ring's members. From `ReadNew`
//! on, they must also be a majority of each moving partition's old and new owners. The stages before
//! only add copies, so the partitions that have their owners are copied meanwhile, unless double
//! writes would make keys fail that work now.
//!
//! A node without free space may *defer* the partitions that it gains, and do all else that
//! `Streamed` asks for. It is then absent only among the new owners of those partitions.
//!
//! An excused node may still run, and read from the old ring. So before writes leave that ring, the
//! others *seal* `ReadNew`: they refuse such reads. Section 0013 of `docs/internals/decisions.md`
//! shows why that is safe.
//!
//! Invariant: whichever nodes are taken for absent, a read by a majority sees each earlier write to
//! a majority.

#[cfg(test)]
mod model;

use std::collections::BTreeSet;

use dynamokv_ring::{NodeId, Placement};

use crate::{Change, ChangeView, RingMembers, RingState, Stage};

type Nodes = BTreeSet<NodeId>;

/// The majorities that the stages of one change need.
#[derive(Debug)]
pub(crate) struct Barrier {
    pub(crate) change: Change,
    current: RingMembers,
    /// The members of both rings that the change does not remove. See [`RingState::needed`].
    needed: Nodes,
    moves: BTreeSet<Move>,
}

/// The owners of a partition before and after the change, where they differ.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Move {
    old: Nodes,
    new: Nodes,
}

/// What a node knows of the others.
pub(crate) struct Participants {
    pub(crate) view: ChangeView,
    /// The nodes that it would go on without.
    pub(crate) absent: Nodes,
    /// The nodes that have sealed `ReadNew`.
    pub(crate) sealed: Nodes,
    /// The nodes that have sealed `Double`, and defer the partitions that they gain.
    pub(crate) deferring: Nodes,
    /// The nodes that lack data of their partitions, such as those that they have deferred before.
    pub(crate) refilling: Nodes,
}

impl Barrier {
    /// Returns the barrier of the open change, if the ring state is valid and has one.
    /// O(partitions).
    pub(crate) fn of(ring_state: &RingState) -> Option<Self> {
        let current = ring_state.current_ring().ok()?;
        let next = ring_state.next_ring().ok()??;
        let moves = current.partition_ids().map(|id| Move {
            old: current.owners_of(id).iter().copied().collect(),
            new: next.owners_of(id).iter().copied().collect(),
        });

        Some(Self {
            change: ring_state.open.clone()?,
            current: ring_state.current.clone(),
            needed: ring_state.needed(),
            moves: moves.filter(|owners| owners.old != owners.new).collect(),
        })
    }

    /// Returns the absent nodes that a node need not wait for to enter `stage`.
    pub(crate) fn excused(&self, stage: Stage, participants: &Participants) -> Nodes {
        let mut missing = self.behind(stage, participants);
        if stage == Stage::SingleNew && !missing.is_empty() {
            // Writes may leave the old ring without a node only if all present nodes have sealed
            // `ReadNew`.
            missing = &self.awaited(participants) - &participants.sealed;
            if !missing.is_subset(&participants.absent)
                || !self.indispensable(stage, &missing, participants).is_empty()
            {
                return Nodes::new();
            }
        }

        let defers = |id: &NodeId| stage == Stage::ReadNew && participants.deferring.contains(id);
        missing.retain(|id| participants.absent.contains(id) || defers(id));
        &missing - &self.indispensable(stage, &missing, participants)
    }

    /// Returns the absent or deferring nodes without which reads cannot move to the next ring.
    pub(crate) fn blockers(&self, participants: &Participants) -> Nodes {
        let not_coming = &participants.absent | &participants.deferring;
        let missing = &self.behind(Stage::ReadNew, participants) & &not_coming;
        self.indispensable(Stage::ReadNew, &missing, participants)
    }

    /// Returns whether a node at `ReadNew` should seal it: it finds that only absent nodes still
    /// read from the old ring, or another node has found that and has sealed already.
    pub(crate) fn is_seal_due(&self, participants: &Participants) -> bool {
        let behind = self.behind(Stage::SingleNew, participants);
        !behind.is_empty() && behind.is_subset(&participants.absent)
            || !participants.sealed.is_empty()
    }

    /// Returns the nodes of both rings that are not being removed.
    fn awaited(&self, participants: &Participants) -> Nodes {
        &self.needed - &participants.view.excused
    }

    /// Returns the nodes that have not reached the stage before `stage`. For `Announced`, the first
    /// stage, these are the nodes that have not reached it: a joining node waits for the members.
    fn behind(&self, stage: Stage, participants: &Participants) -> Nodes {
        let before = stage.before().or(Some(Stage::Announced));
        let stage_of = |id: &NodeId| participants.view.marks.get(id)?.stage_of(self.change.id());

        let mut behind = self.awaited(participants);
        behind.retain(|id| stage_of(id) < before);
        behind
    }

    /// Returns those of the `missing` nodes that belong to a group without a majority. Such a group
    /// needs all its nodes that are not being removed.
    fn indispensable(&self, stage: Stage, missing: &Nodes, participants: &Participants) -> Nodes {
        let target = &self.change.target;
        // A change of N waits for every node.
        if missing.is_empty() || target.replicas != self.current.replicas {
            return missing.clone();
        }

        // Find the nodes that count towards the majorities. For `ReadNew`, deferring nodes count,
        // and no absent node does, not even one that has reached `Streamed`. A node that is excused
        // from its transfer must later copy the data from the other owners, and an absent one
        // cannot supply it.
        let mut present = &self.awaited(participants) - missing;
        let mut deferring = Nodes::new();
        if stage == Stage::ReadNew {
            deferring = missing & &participants.deferring;
            present.extend(&deferring);
            present.retain(|id| !participants.absent.contains(id));
        }

        let mut in_minority = Nodes::new();
        for ring in [&self.current, target] {
            let away = ring.ids().filter(|id| !present.contains(id)).collect();
            if !ring.keeps_majority_without(&away) {
                in_minority.extend(away);
            }
        }

        let has_majority =
            |owners: &Nodes| owners.intersection(&present).count() * 2 > owners.len();
        for Move { old, new } in &self.moves {
            if stage >= Stage::ReadNew {
                // A node that still lacks data from an earlier change does not count either, so
                // that the gaps of several changes do not add up.
                let mut lacking = &(new - old) & &deferring;
                if !lacking.is_empty() {
                    lacking.extend(&participants.refilling);
                }

                let complete = &present - &lacking;
                for (owners, counted) in [(old, old & &present), (new, new & &complete)] {
                    if counted.len() * 2 <= owners.len() {
                        in_minority.extend(owners - &counted);
                    }
                }
            } else if stage <= Stage::Double && has_majority(old) && !has_majority(new) {
                // A strict write to both rings needs a majority of the new owners too. The stage
                // waits for them, or writes that succeed now would begin to fail.
                in_minority.extend(new);
            }
        }
        missing & &in_minority
    }
}
