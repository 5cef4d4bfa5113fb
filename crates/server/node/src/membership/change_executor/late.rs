//! Brings a node up to date that membership changes have left behind, since it was absent or its
//! disk is old. It skips their stages, and refills what it should have streamed.
//!
//! The parent module lists the stages. A *register* is a linearizable key. A *voter* counts in its
//! quorums, and a *learner* must catch up first. `View::forgotten` has the partitions that await a
//! refill. `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: such partitions are marked for a refill before any request sees this node as their
//! owner.

use std::collections::BTreeSet;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{Gossip, RingMembers, RingState, Stage, StageMark};
use dynamokv_ring::PartitionId;
use dynamokv_storage::planted;

use super::ChangeExecutor;
use crate::Error;
use crate::base::saved_state;
use crate::membership::{choice, gains};
use crate::registers;

/// Number of attempts to fetch the missed changes. Requests through this node wait meanwhile.
const FETCHES_MAX: usize = 3;

impl ChangeExecutor {
    /// Marks the partitions that this node owns in `now` by changes that have finished without it.
    pub(super) async fn mark_missed_gains(&self, now: &RingState) -> Result<(), Error> {
        let is_older = |saved: &&RingState| saved.current.number < now.current.number;
        let Some(saved) = self.saved.ring_state.as_ref().filter(is_older) else {
            return Ok(());
        };

        // The catalog has the rings in between, but this node's copy of it may be as old as its ring.
        let catalog = &self.metadata.catalog;
        let is_member = now.current.contains(self.base.me);
        let is_known = |number| choice::ring(catalog, now, number).is_some();
        let has_rings = || (saved.current.number + 1..now.current.number).all(is_known);
        for _ in 0..FETCHES_MAX {
            if !is_member || has_rings() {
                break;
            }
            // One answer may bring them all, and a whole fetch waits for silent nodes.
            tokio::select! {
                biased;
                _ = self.metadata.fetch_catalog(&self.base) => {}
                () = self.until(has_rings) => {}
            }
        }

        let complete = self.last_complete(saved, now)?;
        let changes = now.current.number - complete.current.number;
        if changes == 0 || !is_member {
            return Ok(());
        }

        let missed = gains::missed(&self.base, catalog, &complete, now)?;
        tracing::warn!(
            changes,
            partitions = missed.gained.len(),
            "membership change finished without this node: gained partitions are refilled"
        );

        // Delete the registers that are left from an earlier ownership of these partitions. They
        // could bring back a value whose delete the others have forgotten.
        let ring = &self.base.cluster.view().current;
        for id in missed.outdated {
            let range = ring.range_of(id);
            let span = self.base.store.has_registers(range)?.then(|| range.into());
            self.registers.acceptor.release(id, span)?;
        }
        if missed.gained.is_empty() {
            return Ok(());
        }
        if missed.lacks_changes || has_old_disk(&complete.current, &now.current) {
            self.give_up_votes(&missed.gained)?;
        }
        self.begin_refill(&missed.gained)
    }

    /// Returns the last ring whose data this node has. The change after it is still open in the
    /// result if this node has announced it. If that change was aborted, the votes that this node
    /// has gained by it lapse.
    fn last_complete(&self, saved: &RingState, now: &RingState) -> Result<RingState, Error> {
        let mut complete = saved.clone();
        let number = saved.current.number + 1;
        let next = choice::ring(&self.metadata.catalog, now, number);
        // An aborted change leaves the old members under the next ring number.
        let unchanged = RingMembers {
            number,
            ..saved.current.clone()
        };

        if next.as_ref() == Some(&unchanged) && !planted::is("aborted-gains-kept") {
            tracing::info!(change = number, "membership change aborted");
            registers::local::release_unowned(&self.registers)?;
            self.drop_transfer_progress(gains::partitions(&self.base, saved)?);
            complete.current = unchanged;
            complete.open = None;
            return Ok(complete);
        }

        // From `Streamed` on, this node has the data of the next ring. If the catalog lacks that
        // ring, the change may have been aborted, and only `ReadNew` proves that it was committed.
        let enough = if next.is_some() {
            Stage::Streamed
        } else {
            Stage::ReadNew
        };
        match saved.open_id().zip(self.progress.stage(saved)) {
            Some((open, stage)) if stage >= enough => complete.finish(open)?,
            Some(_) => {}
            None => complete.open = None,
        }
        Ok(complete)
    }

    /// Skips to the stage of the open change that the others take for granted, if this node is behind
    /// it: see [`ChangeProgress::lost_stage`](dynamokv_gossip::ChangeProgress::lost_stage).
    pub(super) async fn resume(&mut self) -> Result<bool, Error> {
        let lost = self.with_gossip(|gossip| {
            Some((self.ring_state(gossip)?.clone(), self.lost_stage(gossip)?))
        });
        let Some((ring_state, lost)) = lost else {
            return Ok(false);
        };
        tracing::warn!(
            change = %lost.change, stage = %lost.stage,
            "lost stage of the membership change resumed"
        );

        // Make up for the work of the stages that are skipped.
        let stage = self.progress.stage(&ring_state);
        if stage.is_none() {
            registers::local::release_unowned(&self.registers)?;
        }
        if stage < Some(Stage::Streamed) && lost.stage >= Stage::Streamed {
            let gained = gains::partitions(&self.base, &ring_state)?;
            let open = ring_state.open.as_ref();
            if open.is_some_and(|open| has_old_disk(&ring_state.current, &open.target)) {
                self.give_up_votes(&gained)?;
            }
            self.begin_refill(&gained)?;
        }

        // Enter the stage as usual: route by it, drain older requests, save it, gossip it. The
        // others may have sealed the next stage, which means that they refuse this node until it
        // gets there. So the two stages before a seal leave the draining to that one.
        self.progress.resume(lost);
        if matches!(lost.stage, Stage::Announced | Stage::Streamed) {
            self.base.cluster.act_on(Some(lost));
        } else if !self.route_by(lost).await {
            return Ok(true);
        }
        self.save_changes().await?;
        self.gossip_stage(lost)?;
        self.base.cluster.gossip().gossip_now();
        Ok(true)
    }

    /// Routes new requests by a stage, and waits for those that began before. Returns `false` if the
    /// others go beyond that stage meanwhile. They refuse this node then, so one slow request must
    /// not keep it from catching up.
    pub(super) async fn route_by(&self, step: StageMark) -> bool {
        let phase = self.base.cluster.act_on(Some(step));
        let drain = self.base.coordinator.drain();
        let is_left_behind = |gossip: &mut Gossip| {
            gossip.ring_state().and_then(RingState::open_id) != Some(step.change)
                || self
                    .lost_stage(gossip)
                    .is_some_and(|lost| lost.stage > step.stage)
        };

        tokio::select! {
            biased;
            () = drain.ended_before(phase) => true,
            () = self.until(|| self.with_gossip(is_left_behind)) => false,
        }
    }

    /// Returns the stage of the open change that the others take for granted, if this node is
    /// behind it.
    pub(super) fn lost_stage(&self, gossip: &Gossip) -> Option<StageMark> {
        self.progress
            .lost_stage(gossip.ring_state()?, &gossip.change_view())
    }

    /// Ends the refill of partitions that this node is about to stream in whole. It is left from a
    /// lost disk, and would wait for an absent owner.
    pub(super) fn drop_refill_of_gains(&self) -> Result<(), Error> {
        let view = self.base.cluster.view();
        let is_gained = |id: &PartitionId| {
            let is_owner = view
                .next
                .as_ref()
                .is_some_and(|next| next.owns(view.me, *id));
            is_owner && !view.current.owns(view.me, *id)
        };
        let gained: BTreeSet<_> = view.forgotten.iter().copied().filter(is_gained).collect();
        if gained.is_empty() {
            return Ok(());
        }

        self.base.cluster.end_refill(&gained);
        saved_state::save_refill(&self.base.store, &self.base.cluster.view().forgotten)
    }

    /// Makes this node a learner of these partitions and of the catalog. A node that was only absent
    /// has forgotten no vote, and stays a voter.
    fn give_up_votes(&self, partitions: &BTreeSet<PartitionId>) -> Result<(), Error> {
        for id in partitions {
            self.registers.acceptor.demote(*id, None)?;
        }
        self.metadata.catalog.demote();
        Ok(())
    }

    /// Excludes this node's copies of these partitions from reads until anti-entropy has refilled
    /// them. The next save syncs this.
    fn begin_refill(&self, partitions: &BTreeSet<PartitionId>) -> Result<(), Error> {
        if planted::is("missed-gains-counted") {
            return Ok(());
        }

        self.base.cluster.begin_refill(partitions);
        saved_state::save_refill(&self.base.store, &self.base.cluster.view().forgotten)
    }
}

/// Returns whether a node that has missed the way between these rings must run on an old disk. That
/// is so if the number of replicas differs, since such a change waits for every node.
fn has_old_disk(from: &RingMembers, to: &RingMembers) -> bool {
    from.replicas != to.replicas
}
