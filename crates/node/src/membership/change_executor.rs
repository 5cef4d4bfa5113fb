//! Takes this node through membership changes, stage by stage. Each stage is prepared, saved, and
//! only then gossiped.
//!
//! The stages and their rules are in the table at [`Stage`].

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
        (saved, streaming): (SavedMembership, watch::Sender<Option<StreamInStatus>>),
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

    /// Without a cluster the seeds are checked every gossip interval: their answers do not change
    /// the view.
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
            // First, so that no worker takes this for a cluster without settings.
            self.metadata.found(&self.base)?;
            self.base.cluster.bootstrap_cluster(facts)?;
        }
        Ok(())
    }

    /// Takes one step if one is due. Returns whether it did.
    async fn advance(&mut self) -> Result<bool, Error> {
        self.bootstrap_cluster()?;
        let being_removed = self.is_being_removed();
        self.save_changes().await?;
        if let (Some(mark), Some(open)) = (self.saved.mark, self.saved_change())
            && mark.change == open.id()
        {
            // The open change may have replaced another one with the same id.
            self.gossip_stage(mark)?;
        }
        self.follow_status().map_err(|error| match error {
            // A node that did not see its removal in the open change was cut off for an unknown
            // time.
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

    /// Waits if the disk is full. The node continues to serve, and gossips nothing new meanwhile.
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
    /// data is with the new owners.
    fn follow_status(&self) -> Result<(), Error> {
        let me = self.base.me;
        let cleaned_up = *self.base.cluster.last_cleanup().borrow();
        self.with_gossip(|gossip| {
            let Some(facts) = gossip.facts() else {
                return Ok(());
            };
            let member = facts.current.contains(me);
            let coming = facts.in_a_ring(me);
            let empty = cleaned_up == Some(facts.current.number);
            match gossip.local().profile.status {
                Status::Joining | Status::Replacing if member => {
                    gossip.set_status(Status::Up)?;
                    gossip.set_kv(KEY_REPLACES, "")?;
                }
                Status::Leaving if !coming && empty => {
                    gossip.set_status(Status::Left)?;
                    return Err(Error::Left);
                }
                Status::Up if !coming => return Err(Error::Removed),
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
        if lost.stage >= Stage::Streamed {
            let gained = self.gains(&facts, &BTreeSet::new())?;
            self.begin_refill(gained.iter().map(GainedPartition::partition).collect())?;
        }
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

    /// Excludes this node's copies of these partitions from reads until they are refilled. Synced
    /// with the next save.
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
            // Durable before it is acted on.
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

    /// Returns whether this node may have proposed a change that its disk has lost. Another one would
    /// get the same id. Once the refill has ended, this node knows every change that the other owners
    /// know, since they refuse its requests before.
    fn may_have_forgotten_a_change(&self) -> bool {
        let view = self.base.cluster.view();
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

    /// Enters the next stage if the other members allow it.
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
        // The change may be superseded before or during the preparation. The stage is not entered
        // then.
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

    /// Does what a stage requires before it is entered. Returns `false` if the change was
    /// superseded meanwhile.
    async fn prepare_stage(&self, facts: &ClusterFacts, step: StageMark) -> Result<bool, Error> {
        match step.stage {
            Stage::Double | Stage::ReadNew | Stage::SingleNew => {
                let phase = self.base.cluster.act_on(Some(step));
                self.base.coordinator.drain().ended_before(phase).await;
                Ok(true)
            }
            Stage::Streamed => self.stream(facts, step).await,
            Stage::Announced => {
                // The view may still have the ring from before the last change.
                self.base.cluster.refresh();
                // Votes of an earlier time must not count in a partition that returns.
                let released = registers::local::release_unowned(&self.registers);
                // A node that joins must know the linearizable keyspaces.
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

    /// Streams in the partitions that this node gains. Stops if the change is superseded, or if
    /// another source becomes unavailable, since the plan differs then. It also requests due
    /// replacements: this node may be the only one that can declare a source dead.
    async fn stream(&self, facts: &ClusterFacts, step: StageMark) -> Result<bool, Error> {
        let unavailable = self.base.cluster.given_up();
        let gains = self.gains(facts, &unavailable)?;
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
            // A majority of the next ring need not include one that has confirmed an order. This
            // waits only for members that the change needs anyway.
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
            // Harmless: a later change overwrites them.
            tracing::debug!(%error, "progress of the transfer not deleted");
        }
        tracing::info!(change = %step.change, "membership change finished");
        Ok(())
    }
}
