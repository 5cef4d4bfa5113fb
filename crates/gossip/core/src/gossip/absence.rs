//! Lets a membership change go on without absent nodes, by the rules of [`Barrier`].
//!
//! That is only for a change that the program has *chosen* by consensus. Without consensus, the
//! proposer with the lowest id wins among competing changes, and that rule needs all members.
//!
//! At the stage `ReadNew` a node reads from the next ring. It *seals* that stage by refusing
//! senders that still read from the old one. A node without free space *defers* the copying of the
//! partitions that it gains. The module `barrier` lists all stages.

use std::collections::BTreeSet;

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::barrier::{Barrier, Participants};
use crate::{ChangeProgress, ChangeView, Event, KEY_RECOVERING, Result, RingState, Stage};

/// Key of the id of the last change in which a node has sealed `ReadNew`.
const KEY_SEALED: &str = "change-sealed";
/// Key of the id of the last change in which a node has deferred the partitions that it gains.
const KEY_DEFERRED: &str = "change-deferred";

impl Gossip {
    /// Opens the change of `chosen`, on which a majority has agreed by consensus.
    ///
    /// It replaces a competing change, unless this node is past `Announced`, the first stage, in
    /// that one. No competing change replaces a chosen one. A ring state with another current ring
    /// is ignored. O(partitions) for a new change.
    pub fn set_chosen(&mut self, chosen: &RingState) {
        let Some(ring_state) = &self.ring_state else {
            return;
        };
        let is_open = ring_state == chosen;
        // There is nothing to do if it is chosen already, or too late to leave a rival change.
        let is_settled = if is_open {
            self.is_chosen()
        } else {
            self.own_stage() > Some(Stage::Announced)
        };
        if is_settled || ring_state.without_open() != chosen.without_open() {
            return;
        }

        self.barrier = chosen.validate().ok().and_then(|()| Barrier::of(chosen));
        if self.barrier.is_some() && !is_open {
            self.ring_state = Some(chosen.clone());
            // Take back this node's acknowledgement of a rival change, and update the requests for
            // removals that it gossips.
            self.withdraw_superseded();
            self.relay_removals();
            self.push(Event::RingStateChanged);
        }
    }

    /// Returns whether a change is open that was [chosen](Self::set_chosen).
    pub fn is_chosen(&self) -> bool {
        self.barrier().is_some()
    }

    /// Sets the nodes that chosen changes should go on without. A wrong guess is safe if the
    /// program refuses requests by [`Stage::oldest_admitted`].
    pub fn set_absent(&mut self, absent: BTreeSet<NodeId>) {
        self.absent = absent;
    }

    /// Returns the [absent](Self::set_absent) nodes, or none unless the open change is chosen.
    pub fn absent(&self) -> BTreeSet<NodeId> {
        let absent = self.is_chosen().then(|| self.absent.clone());
        absent.unwrap_or_default()
    }

    /// As [`change_view`](Self::change_view), but also excuses the absent nodes that this node's
    /// next stage can do without. O(nodes + partitions).
    pub fn next_stage_view(&self) -> ChangeView {
        let Some((barrier, stage)) = self.barrier().zip(Stage::after(self.own_stage())) else {
            return self.change_view();
        };

        let mut participants = self.participants(barrier);
        let excused = barrier.excused(stage, &participants);
        participants.view.excused.extend(excused);
        participants.view
    }

    /// Returns the nodes that the open change waits for: for this node's next stage, or since a
    /// partition has too few owners without them. O(nodes + partitions).
    pub fn change_waits_for(&self) -> BTreeSet<NodeId> {
        let Some(ring_state) = &self.ring_state else {
            return BTreeSet::new();
        };

        let progress = ChangeProgress::new(self.local.id, self.local.stage_mark());
        let mut nodes =
            BTreeSet::from_iter(progress.blocked_by(ring_state, &self.next_stage_view()));
        nodes.extend(self.change_blockers());
        nodes
    }

    /// Returns the absent or deferring nodes without which reads cannot move to the next ring.
    #[doc(hidden)]
    pub fn change_blockers(&self) -> BTreeSet<NodeId> {
        let blockers = |barrier: &Barrier| barrier.blockers(&self.participants(barrier));
        self.barrier().map(blockers).unwrap_or_default()
    }

    /// Returns whether this node should seal `ReadNew` now: refuse senders that read from the old
    /// ring, also after a restart, and then [say so](Self::set_sealed).
    pub fn is_seal_due(&self) -> bool {
        let is_due = |barrier: &Barrier| {
            let participants = self.participants(barrier);
            !participants.sealed.contains(&self.local.id) && barrier.is_seal_due(&participants)
        };
        self.own_stage() == Some(Stage::ReadNew) && self.barrier().is_some_and(is_due)
    }

    /// Gossips that this node has sealed `ReadNew` of the change that it is in.
    ///
    /// # Errors
    /// [`Error::TooLong`](crate::Error::TooLong) if this node has 256 keys already.
    pub fn set_sealed(&mut self) -> Result<()> {
        if let Some(mark) = self.local.stage_mark() {
            self.set_kv(KEY_SEALED, mark.change.to_string())?;
        }
        Ok(())
    }

    /// Lets the others go on without the partitions that this node gains, where the remaining
    /// owners are a majority.
    ///
    /// It must have sealed `Double`, the stage in which it writes to both rings. It must also have
    /// done all that the next stage, `Streamed`, asks for, except for copying those partitions.
    ///
    /// # Errors
    /// As for [`set_sealed`](Self::set_sealed).
    #[doc(hidden)]
    pub fn defer_gains(&mut self) -> Result<()> {
        if let Some(mark) = self.local.stage_mark() {
            self.set_kv(KEY_DEFERRED, mark.change.to_string())?;
        }
        Ok(())
    }

    /// Returns whether a node [defers](Self::defer_gains) its gains in the open change.
    #[doc(hidden)]
    pub fn defers_gains(&self, id: NodeId) -> bool {
        let deferred = self.kv(id, KEY_DEFERRED).zip(self.open_change());
        deferred.is_some_and(|(deferred, open)| deferred == open.id().to_string())
    }

    fn own_stage(&self) -> Option<Stage> {
        self.local.stage_mark()?.stage_of(self.open_change()?.id())
    }

    fn barrier(&self) -> Option<&Barrier> {
        let is_open = |barrier: &&Barrier| self.open_change() == Some(&barrier.change);
        self.barrier.as_ref().filter(is_open)
    }

    fn participants(&self, barrier: &Barrier) -> Participants {
        let change = barrier.change.id().to_string();
        let nodes_with = |key| {
            let states = self
                .members()
                .filter(|state| state.value(key) == Some(&change));
            states.map(|state| state.id).collect()
        };

        let refilling = self
            .members()
            .filter(|state| state.value(KEY_RECOVERING).is_some());

        // A node that leaves of its own accord never counts as absent. If the change went on
        // without it, it would be in no ring and be forgotten, with the writes that only it has.
        let removals = self.removals();
        let may_be_absent =
            |id: &NodeId| barrier.change.target.contains(*id) || removals.contains(id);

        Participants {
            view: self.change_view(),
            absent: self.absent.iter().copied().filter(may_be_absent).collect(),
            sealed: nodes_with(KEY_SEALED),
            deferring: nodes_with(KEY_DEFERRED),
            refilling: refilling.map(|state| state.id).collect(),
        }
    }
}
