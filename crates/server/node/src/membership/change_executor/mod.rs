//! Takes this node through membership changes, from the current ring to the next one.
//!
//! No node leads a change. Each gossips its [`Stage`], and enters the next one when all nodes of
//! both rings have reached its present one, except those being removed and an absent minority:
//!
//! 1. `Announced`: it has saved the change.
//! 2. `Double`: it writes to both rings.
//! 3. `Streamed`: it has copied the partitions that it gains, the catalog and the registers.
//! 4. `ReadNew`: it reads from the next ring, once the [`decision`] is a commit.
//! 5. `SingleNew`: it writes to the next ring only.
//! 6. `Finished`: the next ring is its current one.
//!
//! [`ChangeProgress`] decides when a stage may be entered; this worker does the I/O. It also makes
//! the [`proposal`] of the next change, and catches up if this node is [`late`]. The *ring state* is
//! the cluster's identity, its current ring and the open change.
//!
//! The *open change* is the one in progress, and a *mark* is a stage with the id of its change. To
//! *seal* a stage is to refuse the senders that are behind it. A *register* is a linearizable key.
//!
//! Invariant: a stage is gossiped only after its work is done, the requests that were routed by the
//! earlier rules have ended, and the stage is durable. So the nodes that are present are at most one
//! stage apart, also after a crash, and each writes to the ring from which any other reads.

pub(crate) mod full_disk;
mod late;
mod proposal;
mod streaming;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{
    Change, ChangeProgress, Gossip, KEY_REPLACES, RingState, Stage, StageMark, Status,
};
use dynamokv_handoff::repair::node::positions;
use dynamokv_ring::PartitionId;

use crate::Error;
use crate::base::saved_state::{self, SavedMembership, SavedRemovals};
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, joiner_copies};
use crate::cluster::probes::reach;
use crate::cluster::settings::{self, Metadata};
use crate::membership::absence::Absences;
use crate::membership::bootstrap::{Bootstrap, bootstrap_cluster};
use crate::membership::decision::judge::Judge;
use crate::membership::decision::ledger::Ledger;
use crate::membership::rebalance::Streaming;
use crate::membership::{choice, decision, former_selves, gains, inheritance};
use crate::recovery::rejoin;
use crate::registers::{self, Registers};

/// Longest interval between checks for steps that become due by time alone, such as the replacement
/// of a member that has been silent for long enough.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Executes all membership changes of one node.
pub(crate) struct ChangeExecutor {
    base: Arc<Base>,
    bootstrap: Arc<Bootstrap>,
    metadata: Arc<Metadata>,
    registers: Arc<Registers>,
    progress: ChangeProgress,
    absences: Absences,
    judge: Arc<Judge>,
    streaming: Streaming,
    /// What is durable already, so that only differences are written.
    saved: SavedMembership,
    worker: Arc<Worker>,
}

impl ChangeExecutor {
    pub(crate) fn new(
        base: Arc<Base>,
        bootstrap: Arc<Bootstrap>,
        metadata: Arc<Metadata>,
        registers: Arc<Registers>,
        saved: SavedMembership,
        streaming: Streaming,
        worker: Arc<Worker>,
    ) -> Self {
        let progress = ChangeProgress::new(base.me, saved.mark);
        Self {
            judge: Arc::new(Judge::new(Arc::clone(&base), Arc::clone(&metadata))),
            base,
            bootstrap,
            metadata,
            registers,
            progress,
            absences: Absences::default(),
            streaming,
            saved,
            worker,
        }
    }

    /// Runs for as long as the node does. Returns the reason why the node must stop.
    pub(crate) async fn run(self) -> Ended {
        let judge = Arc::clone(&self.judge);
        let worker = Arc::clone(&self.worker);
        tokio::select! {
            biased;
            ended = self.follow_changes() => ended,
            never = judge.run(&worker) => never,
        }
    }

    async fn follow_changes(mut self) -> Ended {
        let mut changes = self.base.cluster.changes();
        let mut cleaned_up = self.base.cluster.last_cleanup();
        loop {
            changes.mark_seen();
            match self.advance().await {
                Ok(false) => {}
                Ok(true) => continue,
                Err(error) => {
                    self.wait_for_disk(error).await?;
                    continue;
                }
            }

            let _idle = self.worker.resting();
            tokio::select! {
                biased;
                () = changes.changed() => {}
                Ok(()) = cleaned_up.changed() => {}
                () = tokio::time::sleep(self.pause()) => {}
            }
        }
    }

    /// Returns the longest time to sleep. A node without a cluster, or in a change, looks every
    /// gossip interval: neither the answers of its seeds nor the end of a grace time wake this worker.
    /// Nor does the consent to the replacement of a former self.
    fn pause(&self) -> Duration {
        let awaits_consent = !self.saved.member && self.base.config.replaces_former_self();
        match &self.saved.ring_state {
            Some(ring_state) if ring_state.open.is_none() && !awaits_consent => LOOK_EVERY,
            _ => LOOK_EVERY.min(self.with_gossip(|gossip| gossip.config().interval)),
        }
    }

    /// Creates the cluster that the settings ask for, once all seeds have answered that they know
    /// none.
    fn bootstrap_cluster(&mut self) -> Result<(), Error> {
        let bootstrap = &self.bootstrap;
        let due = self.with_gossip(|gossip| match gossip.ring_state() {
            Some(_) => None,
            None => bootstrap.due(gossip).cloned(),
        });
        if let Some(ring_state) = due {
            let old = std::mem::take(&mut self.saved);
            self.saved = bootstrap_cluster(&self.base.store, old, &ring_state, bootstrap)?;
            // Create the first settings before the ring state is published. Otherwise a worker
            // could see the new cluster without settings.
            self.metadata.found(&self.base)?;
            self.base.cluster.bootstrap_cluster(ring_state)?;
        }
        Ok(())
    }

    /// Takes one step if one is due. Returns whether it did.
    async fn advance(&mut self) -> Result<bool, Error> {
        self.bootstrap_cluster()?;
        // A new node may have to ask to replace a member: the one that its settings name, or its
        // *former self*, whose address and name it has.
        inheritance::inherit(&self.base).await?;
        former_selves::follow(&self.base).await?;
        self.review();

        // Save what gossip has brought. That may end the change that removes this node, so the
        // removal is looked up first.
        let being_removed = self.is_being_removed();
        self.save_changes().await?;

        // A proposer with an old disk may give two changes the same id. If one replaces the other,
        // that withdraws this node's stage from gossip. Gossip it again, for the change that is
        // saved now.
        if let (Some(mark), Some(open)) = (self.saved.mark, self.saved_change())
            && mark.change == open.id()
        {
            self.gossip_stage(mark)?;
        }

        // A removed node saves the time of its removal, which limits how long it may rejoin. If it
        // never saw the change that removed it, the time is unknown, and counts as long ago.
        self.follow_status().map_err(|error| match error {
            Error::Removed if being_removed => {
                rejoin::removed(&self.base, self.base.clock.machine_ms())
            }
            Error::Removed => rejoin::removed(&self.base, 0),
            other => other,
        })?;

        // After an aborted join, this node's copies become too old to hand over: they could bring
        // deleted keys back. If it had records before that join, it may also have the only copy of
        // a write. It then stops as removed, and an operator decides by `rejoin`.
        let too_old = joiner_copies::too_old(&self.base, &self.base.cluster.view())?;
        if let Some(start) = too_old.filter(|start| start.had_records) {
            // Each automatic rejoin would make the start of the join recent again. So the time of
            // the removal counts as unknown then, and the age goes by the last membership.
            let is_automatic = self.base.config.remove_after().is_some();
            let since_ms = if is_automatic { 0 } else { start.at_ms };
            return Err(rejoin::removed(&self.base, since_ms));
        }

        // Gossip may have brought another ring state during the save.
        let is_outdated =
            self.with_gossip(|gossip| gossip.ring_state() != self.saved.ring_state.as_ref());
        self.seal()?;
        if is_outdated || self.resume().await? {
            return Ok(true);
        }

        // The catalog decides on changes, so they wait until this node knows of it.
        Ok(self.metadata.catalog.exists() && (self.propose().await? || self.step().await?))
    }

    /// Tells gossip which change is chosen or aborted, which requests wait, and which nodes are
    /// absent.
    fn review(&self) {
        let catalog = &self.metadata.catalog;
        choice::follow(&self.base, catalog);
        decision::follow(&self.base, catalog);
        self.judge.hold_requests(&Ledger::of(catalog));
        self.absences.review(&self.base, catalog);
    }

    /// Refuses reads from the old ring, once only absent nodes may still send them.
    fn seal(&self) -> Result<(), Error> {
        if let Some(mark) = self.saved.mark
            && self.with_gossip(|gossip| gossip.is_seal_due())
        {
            self.base.cluster.seal(mark);
            self.with_gossip(Gossip::set_sealed)?;
            self.base.cluster.gossip().gossip_now();
        }
        Ok(())
    }

    /// Completes when a condition holds that depends on gossip or on time.
    async fn until(&self, holds: impl Fn() -> bool) {
        let mut changes = self.base.cluster.changes();
        while !holds() {
            let _ = tokio::time::timeout(self.pause(), changes.changed()).await;
        }
    }

    /// Returns the ring state of gossip if it is saved. This node must not act on another: it may
    /// have missed the changes that led to it.
    fn ring_state<'a>(&self, gossip: &'a Gossip) -> Option<&'a RingState> {
        gossip
            .ring_state()
            .filter(|ring_state| self.saved.ring_state.as_ref() == Some(ring_state))
    }

    fn is_being_removed(&self) -> bool {
        let ring_state = self.saved.ring_state.as_ref();
        let open = ring_state.and_then(|ring_state| ring_state.open.as_ref());
        open.is_some_and(|open| open.removing.contains(&self.base.me))
    }

    fn with_gossip<R>(&self, work: impl FnOnce(&mut Gossip) -> R) -> R {
        self.base.cluster.gossip().with(work)
    }

    /// Saves what must survive a restart. Must run before this node gossips anything that relies on
    /// it.
    async fn save_changes(&mut self) -> Result<(), Error> {
        let me = self.base.me;
        let now = self.with_gossip(|gossip| SavedMembership {
            ring_state: gossip.ring_state().cloned(),
            mark: self.progress.mark(),
            removals: SavedRemovals::of(gossip),
            nodes: gossip.memory(),
            // `leave` saves the request itself. A copy of it could wait here for free disk space,
            // and then undo a cancel. So this saves only a leave that is final.
            leaving: gossip
                .ring_state()
                .is_some_and(|ring_state| self.progress.is_let_go(ring_state)),
            member: self.saved.member
                || gossip
                    .ring_state()
                    .is_some_and(|ring_state| ring_state.current.contains(me)),
            shrunk: self.saved.shrunk,
        });

        if let Some(ring_state) = &now.ring_state {
            self.mark_missed_gains(ring_state).await?;
        }
        // A joining node notes when it began to take copies, so that it can later tell their age.
        if !now.member && now.ring_state != self.saved.ring_state {
            let is_in_change = now
                .ring_state
                .as_ref()
                .is_some_and(|ring_state| ring_state.in_a_ring(me));
            joiner_copies::note_start(&self.base, is_in_change)?;
        }
        self.save(now).await
    }

    /// Returns whether the ring of `now` is smaller than the saved one, and than R or W.
    fn shrinks_below_quorums(&self, now: &SavedMembership) -> bool {
        let (Some(before), Some(now)) = (&self.saved.ring_state, &now.ring_state) else {
            return false;
        };

        let needed = self
            .base
            .config
            .quorums()
            .members_needed(now.current.replicas);
        now.current.members.len() < before.current.members.len().min(needed)
    }

    /// Makes the membership state durable, and retries while the disk is full or cannot sync. The
    /// node continues to serve meanwhile, but enters no stage.
    async fn save(&mut self, mut now: SavedMembership) -> Result<(), Error> {
        now.shrunk |= self.shrinks_below_quorums(&now);
        while let Err(error) = saved_state::save(&self.base.store, &self.saved, &now).await {
            self.wait_for_disk(error).await?;
        }

        // Tell the other nodes that the cluster is small because it has lost members, and not
        // because it is new.
        if now.shrunk {
            self.with_gossip(reach::announce_shrunk)?;
        }
        if let Some(ring_state) = &now.ring_state {
            // Requests may use this ring only now that the partitions without data are marked.
            self.base.cluster.allow_ring(ring_state.current.number);
        }
        self.saved = now;
        Ok(())
    }

    /// Pauses if the disk is full or cannot sync. Returns any other error, which stops the node.
    async fn wait_for_disk(&self, error: Error) -> Result<(), Error> {
        use dynamokv_storage::Error::{DiskFull, Unsynced};
        let Error::Storage(cause @ (DiskFull { .. } | Unsynced { .. })) = &error else {
            return Err(error);
        };

        self.worker
            .failed(format_args!("membership state not saved: {cause}"));
        self.worker.back_off().await;
        Ok(())
    }

    /// Changes the status to `Up` when this node has become a member, and to `Left` when all its
    /// data is with the new owners. Returns [`Error::Left`] or [`Error::Removed`] to stop the node.
    fn follow_status(&self) -> Result<(), Error> {
        let cleaned_up = *self.base.cluster.last_cleanup().borrow();
        self.with_gossip(|gossip| {
            let Some(ring_state) = gossip.ring_state() else {
                return Ok(());
            };
            let has_handed_over = cleaned_up == Some(ring_state.current.number);
            let status = gossip.local().profile.status;

            match self
                .progress
                .status_due(ring_state, status, has_handed_over)
            {
                Some(Status::Removing) => return Err(Error::Removed),
                Some(Status::Left) => {
                    gossip.set_status(Status::Left)?;
                    return Err(Error::Left);
                }
                Some(Status::Up) => {
                    gossip.set_status(Status::Up)?;
                    gossip.set_kv(KEY_REPLACES, "")?;
                }
                Some(status) => gossip.set_status(status)?,
                None => {}
            }
            Ok(())
        })
    }

    fn saved_change(&self) -> Option<&Change> {
        self.saved.ring_state.as_ref()?.open.as_ref()
    }

    /// Gossips a stage, once it is saved.
    fn gossip_stage(&self, mark: StageMark) -> Result<(), Error> {
        self.with_gossip(|gossip| gossip.set_stage(mark, self.saved_change()))?;
        Ok(())
    }

    /// Enters the next stage if the other nodes are far enough. Returns whether it tried to.
    async fn step(&mut self) -> Result<bool, Error> {
        let allowed = self.with_gossip(|gossip| {
            let ring_state = self.ring_state(gossip)?;
            let view = gossip.next_stage_view();
            let step = self.progress.next_step(ring_state, &view)?;
            Some((ring_state.clone(), step, view.excused))
        });
        let Some((ring_state, step, excused)) = allowed else {
            return Ok(false);
        };
        if step.stage == Stage::ReadNew
            && !decision::allows_reads(&self.base, &self.metadata.catalog, step.change)
        {
            return Ok(false);
        }

        // Do the work of the stage. An abort interrupts it, since the others then refuse this
        // node's requests until it has their ring.
        let has_ended = || {
            decision::follow(&self.base, &self.metadata.catalog);
            self.with_gossip(|gossip| {
                gossip.ring_state().and_then(RingState::open_id) != Some(step.change)
            })
        };
        let is_prepared = tokio::select! {
            biased;
            prepared = self.prepare_stage(&ring_state, step) => prepared?,
            () = self.until(has_ended), if step.stage < Stage::Streamed => false,
        };

        // If the work was interrupted, or the change is superseded meanwhile, requests are routed
        // by the previous stage again.
        let entered = is_prepared
            && self.base.cluster.gossip().with(|gossip| {
                // A node that has returned meanwhile stays excused from this stage.
                let mut view = gossip.change_view();
                view.excused.extend(excused);
                gossip
                    .ring_state()
                    .is_some_and(|now| self.progress.entered(step, now, &view).is_ok())
            });
        if !entered {
            // `act_on` sets the stage by which requests are routed.
            self.base.cluster.act_on(self.progress.mark());
            return Ok(true);
        }

        // Make the stage durable, then gossip it.
        if step.stage == Stage::Finished {
            self.finish(ring_state, step).await?;
        } else {
            self.save_changes().await?;
            self.gossip_stage(step)?;
            self.base.cluster.act_on(Some(step));
        }

        self.worker.did(1, "stages");
        tracing::debug!(change = %step.change, stage = %step.stage, "stage entered");
        self.base.cluster.gossip().gossip_now();
        Ok(true)
    }

    /// Does what a stage requires before it is entered. Returns `false` if that has failed or was
    /// interrupted, so that the step must be planned again.
    async fn prepare_stage(&self, ring_state: &RingState, step: StageMark) -> Result<bool, Error> {
        match step.stage {
            Stage::Double | Stage::ReadNew | Stage::SingleNew => Ok(self.route_by(step).await),
            Stage::Streamed => self.stream(ring_state, step.change).await,
            Stage::Announced => {
                // The view may still have the ring from before the last change.
                self.base.cluster.refresh();

                // Release the registers of partitions that this node has given away. If the change
                // returns such a partition, their outdated state must not count as a vote.
                let released = registers::local::release_unowned(&self.registers);
                let followed = self.fetch_catalog_for(ring_state).await;
                if let Err(error) = released.map_err(Error::from).and(followed) {
                    self.worker
                        .failed(format_args!("membership change not prepared: {error}"));
                    self.worker.back_off().await;
                    return Ok(false);
                }

                // An earlier release may have opened a change without a vote.
                self.review();
                if !self.with_gossip(|gossip| gossip.is_chosen()) {
                    self.vote(ring_state, None).await;
                    return Ok(false);
                }

                self.drop_refill_of_gains()?;
                Ok(true)
            }
            Stage::Finished => Ok(true),
        }
    }

    /// Fetches what this node needs of the catalog to announce the open change. `stream` waits for
    /// the rest.
    ///
    /// A node that joins must know the linearizable keyspaces, but a member only that the change is
    /// chosen. It must not wait for a silent node: the others may be refusing its requests already.
    async fn fetch_catalog_for(&self, ring_state: &RingState) -> Result<(), Error> {
        let is_chosen = || self.is_chosen();
        tokio::select! {
            biased;
            () = self.until(is_chosen), if ring_state.current.contains(self.base.me) => Ok(()),
            fetched = settings::catch_up(&self.base, &self.metadata) => fetched.map(drop),
        }
    }

    /// Opens the change that the catalog has chosen. Returns whether there is one.
    fn is_chosen(&self) -> bool {
        choice::follow(&self.base, &self.metadata.catalog);
        self.with_gossip(|gossip| gossip.is_chosen())
    }

    /// Makes the next ring the current one: on disk, then in gossip, then for requests.
    async fn finish(&mut self, mut ring_state: RingState, step: StageMark) -> Result<(), Error> {
        let gained = gains::partitions(&self.base, &ring_state)?;
        ring_state.finish(step.change)?;
        let mark = self.progress.mark();
        self.save(SavedMembership {
            ring_state: Some(ring_state),
            mark,
            ..self.saved.clone()
        })
        .await?;

        self.with_gossip(|gossip| {
            gossip.set_stage(step, None)?;
            match gossip.finish(step.change) {
                // The finished change of another member arrived first.
                Err(dynamokv_gossip::Error::ChangeNotOpen { .. }) => Ok(()),
                finished => finished,
            }
        })?;
        self.base.cluster.act_on(Some(step));

        self.drop_transfer_progress(gained);
        tracing::info!(change = %step.change, "membership change finished");
        Ok(())
    }

    fn drop_transfer_progress(&self, gained: BTreeSet<PartitionId>) {
        if let Err(error) = positions::delete(&self.base.store, gained) {
            // The leftover positions do no harm: a later change overwrites them.
            tracing::debug!(%error, "progress of the transfer not deleted");
        }
    }
}
