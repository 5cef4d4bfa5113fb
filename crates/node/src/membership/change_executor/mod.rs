//! Takes this node through membership changes, from the current ring to the next one.
//!
//! No node leads a change. Each gossips its [`Stage`], and enters the next one when all nodes of
//! both rings, except those being removed, have reached its present one:
//!
//! 1. `Announced`: it has saved the change. A competing change may still replace it.
//! 2. `Double`: it writes to both rings.
//! 3. `Streamed`: it has copied the partitions that it gains, the catalog and the registers.
//! 4. `ReadNew`: it reads from the next ring.
//! 5. `SingleNew`: it writes to the next ring only.
//! 6. `Finished`: the next ring is its current one.
//!
//! [`ChangeProgress`] decides when a stage may be entered; this worker does the I/O. It also
//! proposes the next change if this node has the lowest id of the live members that are not being
//! removed, and resumes a stage that the disk has lost. The *facts* are the cluster's identity, its
//! current ring and the open change.
//!
//! Invariant: a stage is gossiped only after its work is done, the requests that were routed by the
//! earlier rules have ended, and the stage is durable. So nodes are at most one stage apart, also
//! after a crash, and every node writes to the ring from which any other reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{
    Change, ChangeProgress, ClusterFacts, Gossip, KEY_REMOVE, KEY_REPLACES, Stage, StageMark,
    Status,
};
use dynamokv_handoff::{GainedPartition, gained_partitions};
use dynamokv_ring::{NodeId, PartitionId};
use tokio::sync::watch;

use crate::Error;
use crate::base::Base;
use crate::base::saved_state::{self, SavedMembership};
use crate::base::workers::{Ended, Worker};
use crate::cluster::settings::{self, Metadata};
use crate::membership::audit;
use crate::membership::bootstrap::{Bootstrap, bootstrap_cluster};
use crate::membership::rebalance::stream_in::{self, StreamInStatus};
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
    streaming: watch::Sender<Option<StreamInStatus>>,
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
        streaming: watch::Sender<Option<StreamInStatus>>,
        worker: Arc<Worker>,
    ) -> Self {
        let progress = ChangeProgress::new(base.me, saved.mark);
        Self {
            base,
            bootstrap,
            metadata,
            registers,
            progress,
            streaming,
            saved,
            worker,
        }
    }

    /// Runs for as long as the node does. Returns the reason why the node must stop.
    pub(crate) async fn run(mut self) -> Ended {
        let mut changes = self.base.cluster.changes();
        let mut cleaned_up = self.base.cluster.last_cleanup();
        loop {
            changes.mark_seen();
            if self.advance().await? {
                continue;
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

    /// Returns the longest time to sleep. A node without a cluster looks every gossip interval,
    /// since the answers of its seeds do not change the view and so do not wake this worker.
    fn pause(&self) -> Duration {
        match self.saved.facts {
            Some(_) => LOOK_EVERY,
            None => LOOK_EVERY.min(self.with_gossip(|gossip| gossip.config().interval)),
        }
    }

    /// Creates the cluster that the settings ask for, once all seeds have answered that they know
    /// none.
    fn bootstrap_cluster(&mut self) -> Result<(), Error> {
        let bootstrap = &self.bootstrap;
        let due = self.with_gossip(|gossip| match gossip.facts() {
            Some(_) => None,
            None => bootstrap.due(gossip).cloned(),
        });
        if let Some(facts) = due {
            let old = std::mem::take(&mut self.saved);
            self.saved = bootstrap_cluster(&self.base.store, old, &facts, bootstrap)?;
            // Create the first settings before the facts are published. Otherwise a worker could
            // see the new cluster without settings.
            self.metadata.found(&self.base)?;
            self.base.cluster.bootstrap_cluster(facts)?;
        }
        Ok(())
    }

    /// Takes one step if one is due. Returns whether it did.
    async fn advance(&mut self) -> Result<bool, Error> {
        self.bootstrap_cluster()?;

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

        Ok(self.resume().await? || self.propose().await? || self.step().await?)
    }

    fn is_being_removed(&self) -> bool {
        let facts = self.saved.facts.as_ref();
        let open = facts.and_then(|facts| facts.open.as_ref());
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
            facts: gossip.facts().cloned(),
            mark: self.progress.mark(),
            removals: gossip.kv(me, KEY_REMOVE).unwrap_or_default().to_owned(),
            nodes: gossip.memory(),
            leaving: gossip.local().profile.status == Status::Leaving,
            member: self.saved.member
                || gossip
                    .facts()
                    .is_some_and(|facts| facts.current.contains(me)),
        });

        let missed = self.missed_gains(&now)?;
        if !missed.is_empty() {
            tracing::warn!(
                partitions = missed.len(),
                "membership change finished without this node: gained partitions are refilled"
            );
            self.begin_refill(missed)?;
        }

        self.save(now).await
    }

    /// Returns the partitions that this node owns by a change that finished without it, as for a
    /// node that was wrongly declared dead.
    fn missed_gains(&self, now: &SavedMembership) -> Result<BTreeSet<PartitionId>, Error> {
        let (Some(before), Some(now)) = (&self.saved.facts, &now.facts) else {
            return Ok(BTreeSet::new());
        };

        let number = now.current.number;
        let streamed = self
            .progress
            .mark()
            .is_some_and(|mark| (mark.change.number, mark.stage) >= (number, Stage::Streamed));
        if number <= before.current.number || streamed {
            return Ok(BTreeSet::new());
        }

        let me = self.base.me;
        let write_quorum = self
            .base
            .config
            .quorums()
            .acknowledged_of(now.current.replicas);
        let old = before.current_ring()?;
        let new = now.current_ring()?;
        let gained = gained_partitions(&old, &new, me, write_quorum, &BTreeSet::new())?;
        Ok(gained.iter().map(GainedPartition::partition).collect())
    }

    /// Makes the membership state durable, and retries while the disk is full or cannot sync. The
    /// node continues to serve meanwhile, but enters no stage.
    async fn save(&mut self, now: SavedMembership) -> Result<(), Error> {
        loop {
            match saved_state::save(&self.base.store, &self.saved, &now).await {
                Err(Error::Storage(
                    error @ (dynamokv_storage::Error::DiskFull { .. }
                    | dynamokv_storage::Error::Unsynced { .. }),
                )) => {
                    self.worker
                        .failed(format_args!("membership state not saved: {error}"));
                    self.worker.back_off().await;
                }
                saved => {
                    saved?;
                    self.saved = now;
                    return Ok(());
                }
            }
        }
    }

    /// Changes the status to `Up` when this node has become a member, and to `Left` when all its
    /// data is with the new owners. Returns [`Error::Left`] or [`Error::Removed`] to stop the node.
    fn follow_status(&self) -> Result<(), Error> {
        let me = self.base.me;
        let cleaned_up = *self.base.cluster.last_cleanup().borrow();
        self.with_gossip(|gossip| {
            let Some(facts) = gossip.facts() else {
                return Ok(());
            };
            let member = facts.current.contains(me);
            let in_a_ring = facts.in_a_ring(me);
            let has_handed_over = cleaned_up == Some(facts.current.number);

            match gossip.local().profile.status {
                Status::Joining | Status::Replacing if member => {
                    gossip.set_status(Status::Up)?;
                    gossip.set_kv(KEY_REPLACES, "")?;
                }
                Status::Leaving if !in_a_ring && has_handed_over => {
                    gossip.set_status(Status::Left)?;
                    return Err(Error::Left);
                }
                Status::Up if !in_a_ring => return Err(Error::Removed),
                _ => {}
            }
            Ok(())
        })
    }

    /// Resumes the stage of the open change that this node has lost with its disk, if there is one:
    /// see [`ChangeProgress::lost_stage`].
    async fn resume(&mut self) -> Result<bool, Error> {
        let lost =
            self.with_gossip(|gossip| Some((gossip.facts()?.clone(), self.lost_stage(gossip)?)));
        let Some((facts, lost)) = lost else {
            return Ok(false);
        };
        tracing::warn!(
            change = %lost.change, stage = %lost.stage,
            "lost stage of the membership change resumed"
        );

        // The other nodes take the gained partitions for copied, but the disk has lost them too.
        if lost.stage >= Stage::Streamed {
            let gained = self.gains(&facts, &BTreeSet::new())?;
            self.begin_refill(gained.iter().map(GainedPartition::partition).collect())?;
        }

        // Enter the stage as usual: route by it, drain older requests, save it, gossip it.
        self.progress.resume(lost);
        let phase = self.base.cluster.act_on(Some(lost));
        self.base.coordinator.drain().ended_before(phase).await;
        self.save_changes().await?;
        self.gossip_stage(lost)?;
        self.base.cluster.gossip().gossip_now();
        Ok(true)
    }

    fn saved_change(&self) -> Option<&Change> {
        self.saved.facts.as_ref()?.open.as_ref()
    }

    /// Gossips a stage, once it is saved.
    fn gossip_stage(&self, mark: StageMark) -> Result<(), Error> {
        self.with_gossip(|gossip| gossip.set_stage(mark, self.saved_change()))?;
        Ok(())
    }

    fn lost_stage(&self, gossip: &Gossip) -> Option<StageMark> {
        self.progress
            .lost_stage(gossip.facts()?, &gossip.change_view())
    }

    /// Excludes this node's copies of these partitions from reads until anti-entropy has refilled
    /// them, and makes it a learner of their registers and of the catalog. The next save syncs
    /// this.
    fn begin_refill(&self, partitions: BTreeSet<PartitionId>) -> Result<(), Error> {
        for id in &partitions {
            self.registers.acceptor.demote(*id, None)?;
        }
        self.metadata.catalog.demote();
        self.base.cluster.begin_refill(&partitions);
        saved_state::save_refill(&self.base.store, &self.base.cluster.view().forgotten)
    }

    /// Proposes the membership change that is due, if this node has to propose it.
    async fn propose(&mut self) -> Result<bool, Error> {
        if self.request_replacements() {
            // The next call of `advance` saves the removal requests before a change relies on them.
            return Ok(true);
        }
        if self.may_have_forgotten_a_change() {
            return Ok(false);
        }

        let proposal =
            self.with_gossip(|gossip| Some((gossip.facts()?.clone(), gossip.proposal()?)));
        let Some((mut facts, change)) = proposal else {
            return Ok(false);
        };

        // Save the change before gossip has it. Otherwise this node could forget it in a crash, and
        // propose another one with the same id.
        facts.open(change.clone())?;
        let current = facts.current.clone();
        let target = change.target.clone();
        self.save(SavedMembership {
            facts: Some(facts),
            ..self.saved.clone()
        })
        .await?;

        let id = change.id();
        let members = target.members.len();
        // A competing proposal may have arrived meanwhile. This node follows that one then.
        if self.with_gossip(|gossip| gossip.open(change)).is_ok() {
            tracing::info!(change = %id, members, "membership change proposed");
            self.with_gossip(|gossip| audit::record(gossip, &current, &target));
            self.base.cluster.refresh();
            self.base.cluster.gossip().gossip_now();
        }
        Ok(true)
    }

    /// Returns whether this node may have proposed a change that its disk has lost, so that a new
    /// proposal would reuse its id. That is possible until the refill has ended: the other owners
    /// refuse to refill a node that does not know their latest change.
    fn may_have_forgotten_a_change(&self) -> bool {
        let view = self.base.cluster.view();
        // `forgotten` has the partitions whose refill has not ended.
        let mut refilled = view.forgotten.iter();
        refilled.any(|partition| view.current.owns(view.me, *partition))
    }

    /// Requests the removal of dead members that other nodes want to replace, if this node has to.
    /// Returns whether it did.
    fn request_replacements(&self) -> bool {
        let dead = self.with_gossip(Gossip::request_replacements);
        if dead.is_empty() {
            return false;
        }
        tracing::info!(?dead, "removal requested for replaced members");
        self.base.cluster.refresh();
        true
    }

    /// Enters the next stage if the other nodes are far enough. Returns whether it tried to.
    async fn step(&mut self) -> Result<bool, Error> {
        let allowed = self.with_gossip(|gossip| {
            let facts = gossip.facts()?;
            Some((
                facts.clone(),
                self.progress.next_step(facts, &gossip.change_view())?,
            ))
        });
        let Some((facts, step)) = allowed else {
            return Ok(false);
        };

        // Do the work of the stage. If that is interrupted, or the change is superseded meanwhile,
        // requests are routed by the previous stage again.
        let entered = self.prepare_stage(&facts, step).await?
            && self.base.cluster.gossip().with(|gossip| {
                let view = gossip.change_view();
                gossip
                    .facts()
                    .is_some_and(|now| self.progress.entered(step, now, &view).is_ok())
            });
        if !entered {
            self.base.cluster.act_on(self.progress.mark());
            return Ok(true);
        }

        // Make the stage durable, then gossip it.
        if step.stage == Stage::Finished {
            self.finish(facts, step).await?;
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
    async fn prepare_stage(&self, facts: &ClusterFacts, step: StageMark) -> Result<bool, Error> {
        match step.stage {
            Stage::Double | Stage::ReadNew | Stage::SingleNew => {
                // Route new requests by the stage, and wait for those that began before.
                let phase = self.base.cluster.act_on(Some(step));
                self.base.coordinator.drain().ended_before(phase).await;
                Ok(true)
            }
            Stage::Streamed => self.stream(facts, step).await,
            Stage::Announced => {
                // The view may still have the ring from before the last change.
                self.base.cluster.refresh();

                // Release the registers of partitions that this node has given away. If the change
                // returns such a partition, their outdated state must not count as a vote.
                let released = registers::local::release_unowned(&self.registers);
                // A node that joins must know the linearizable keyspaces. An incomplete catalog
                // (`Ok(false)`) is enough here: `stream` waits for the rest.
                let followed = settings::catch_up(&self.base, &self.metadata).await;
                if let Err(error) = released.map_err(Error::from).and(followed) {
                    self.worker
                        .failed(format_args!("membership change not prepared: {error}"));
                    self.worker.back_off().await;
                    return Ok(false);
                }
                Ok(true)
            }
            Stage::Finished => Ok(true),
        }
    }

    /// Streams in the partitions that this node gains, then catches up with the catalog and the
    /// registers. Returns `false` if the plan of the transfer has become outdated.
    async fn stream(&self, facts: &ClusterFacts, step: StageMark) -> Result<bool, Error> {
        let unavailable = self.base.cluster.given_up();
        let gains = self.gains(facts, &unavailable)?;

        // The plan is outdated if the change is superseded, the members give up a source as dead,
        // or this node turns out to have lost a stage. Replacements are requested here too: if this
        // node is the proposer, the transfer would otherwise wait for ever for a dead source.
        let mut changes = self.base.cluster.changes();
        let superseded = async {
            let open = || self.with_gossip(|gossip| gossip.facts().and_then(ClusterFacts::open_id));
            let lost = || self.with_gossip(|gossip| self.lost_stage(gossip)).is_some();
            while open() == Some(step.change)
                && self.base.cluster.given_up() == unavailable
                && !lost()
                && !self.request_replacements()
            {
                changes.changed().await;
            }
        };

        let streamed = async {
            stream_in::run(
                &self.base,
                &self.base.config.transfer(),
                step.change,
                gains,
                &self.streaming,
            )
            .await?;

            // Every node catches up with the catalog. Otherwise a majority of the next ring could
            // lack an entry that a majority of the current one has confirmed. This waits only for
            // members that the change needs anyway.
            while !matches!(
                settings::catch_up(&self.base, &self.metadata).await,
                Ok(true)
            ) {
                tokio::time::sleep(self.base.config.gossip_interval() / 4).await;
            }
            registers::catch_up::with_next_ring(&self.registers).await;
            Ok(true)
        };

        tokio::select! {
            biased;
            streamed = streamed => streamed,
            () = superseded => Ok(false),
        }
    }

    /// Returns the partitions that this node gains by the open change.
    fn gains(
        &self,
        facts: &ClusterFacts,
        unavailable: &BTreeSet<NodeId>,
    ) -> Result<Vec<GainedPartition>, Error> {
        let current = facts.current_ring()?;
        let next = facts.next_ring()?;
        let gained = next.map(|next| {
            let write_quorum = self
                .base
                .config
                .quorums()
                .acknowledged_of(facts.current.replicas);
            gained_partitions(&current, &next, self.base.me, write_quorum, unavailable)
        });
        Ok(gained.transpose()?.unwrap_or_default())
    }

    /// Makes the next ring the current one: on disk, then in gossip, then for requests.
    async fn finish(&mut self, mut facts: ClusterFacts, step: StageMark) -> Result<(), Error> {
        let gained = self.gains(&facts, &BTreeSet::new())?;
        facts.finish(step.change)?;
        let mark = self.progress.mark();
        self.save(SavedMembership {
            facts: Some(facts),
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

        let positions = saved_state::drop_transfer_progress(
            &self.base.store,
            gained.iter().map(GainedPartition::partition),
        );
        if let Err(error) = positions {
            // The leftover positions do no harm: a later change overwrites them.
            tracing::debug!(%error, "progress of the transfer not deleted");
        }
        tracing::info!(change = %step.change, "membership change finished");
        Ok(())
    }
}
