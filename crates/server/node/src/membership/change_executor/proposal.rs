//! Proposes the next membership change, if this node is the present member with the lowest id.
//!
//! If several nodes propose, a vote in the catalog makes the [`choice`]. The *ledger* is the
//! catalog entry with the decisions on earlier changes, and the *terms* of a proposal record what
//! its proposer knew. The parent module lists the stages that follow.

use dynamokv_gossip::{Change, Gossip, RingState};

use super::ChangeExecutor;
use crate::Error;
use crate::cluster::catalog::{Entry, Next, Proposer};
use crate::cluster::settings::COMMAND_WAIT;
use crate::cluster::settings::names::REPLICAS;
use crate::membership::audit;
use crate::membership::choice::{self, Terms};
use crate::membership::decision::ledger::Ledger;

impl ChangeExecutor {
    /// Proposes the change that is due. Returns whether it tried to.
    pub(super) async fn propose(&mut self) -> Result<bool, Error> {
        let ledger = Ledger::of(&self.metadata.catalog);
        // The proposal must leave out the joins and leaves that are cancelled or have to wait.
        self.judge.hold_requests(&ledger);
        if self.request_replacements() {
            // The next call of `advance` saves the removal requests before a change relies on them.
            return Ok(true);
        }

        let due = self.with_gossip(|gossip| gossip.replicas_to_set().filter(|_| gossip.leads()));
        if let Some(replicas) = due {
            tokio::select! {
                biased;
                () = self.set_replicas(replicas) => {}
                () = self.until(|| self.is_overtaken()) => {}
            }
            return Ok(true);
        }

        let proposal =
            self.with_gossip(|gossip| Some((self.ring_state(gossip)?.clone(), gossip.proposal()?)));
        let Some((mut ring_state, change)) = proposal else {
            return Ok(false);
        };
        ring_state.open(change.clone())?;

        if self
            .vote(&ring_state, Some(self.terms(&change, &ledger)))
            .await
        {
            let members = change.target.members.len();
            tracing::info!(change = %change.id(), members, "membership change proposed");
            self.with_gossip(|gossip| audit::record(gossip, &ring_state.current, &change.target));
            self.base.cluster.refresh();
            self.base.cluster.gossip().gossip_now();
        }
        Ok(true)
    }

    /// Gives the setting `replicas` the value of a *joint removal*, which removes members and
    /// changes N in one step.
    async fn set_replicas(&self, replicas: usize) {
        let next = |entry: &Entry| {
            Ok(Some(Next {
                rank: entry.rank,
                value: Some(replicas.to_string()),
            }))
        };
        let mut proposer = Proposer::new(&self.base, &self.metadata.catalog, COMMAND_WAIT);
        let set = async {
            proposer.decide(REPLICAS, next).await?;
            proposer.confirm(REPLICAS, |_, _| true).await
        };

        if let Err(error) = set.await {
            self.worker
                .note(format_args!("number of replicas not set: {error}"));
            self.worker.back_off().await;
        }
    }

    fn terms(&self, change: &Change, ledger: &Ledger) -> Terms {
        let replaced = self.with_gossip(|gossip| {
            let replaced = change
                .target
                .ids()
                .filter_map(|id| gossip.member(id)?.replaces());
            replaced.map(|id| id.0).collect()
        });
        Terms {
            serial: ledger.serial,
            replaced,
        }
    }

    /// Puts the open change of `proposed` to the vote, and opens the one that is chosen. Returns
    /// whether this vote has chosen it.
    ///
    /// `terms` is `None` for a change that is open already, because an earlier release has opened
    /// it without a vote.
    pub(super) async fn vote(&self, proposed: &RingState, terms: Option<Terms>) -> bool {
        let catalog = &self.metadata.catalog;
        // A vote on a change that is open already brings no new ring state.
        let is_open = terms.is_none();
        let is_over = || self.is_overtaken() || is_open && self.is_chosen();
        let voted = tokio::select! {
            biased;
            voted = choice::vote(&self.base, catalog, proposed, terms) => voted,
            // The others may have opened this very proposal.
            () = self.until(is_over) => Ok(self.with_gossip(|it| it.ring_state() == Some(proposed))),
        };

        choice::follow(&self.base, catalog);
        voted.unwrap_or_else(|error| {
            self.worker
                .note(format_args!("membership change not chosen: {error}"));
            false
        })
    }

    /// Returns whether the others have gone on, so that a vote must end. They may be refusing its
    /// ballots, and the requests of this node, until it follows them.
    ///
    /// There are two signs: gossip has a ring state that this node has not saved, or this node has
    /// a *lost stage*, one that the others have passed without it. The second alone would come too
    /// late: a node refuses as soon as it writes to both rings, but gossips that stage (`Double`)
    /// only when its older requests have ended.
    fn is_overtaken(&self) -> bool {
        self.with_gossip(|gossip| {
            self.ring_state(gossip).is_none() || self.lost_stage(gossip).is_some()
        })
    }

    /// Requests the removal of dead members that other nodes want to replace, if this node has to.
    /// Returns whether it did.
    pub(super) fn request_replacements(&self) -> bool {
        let dead = self.with_gossip(Gossip::request_replacements);
        if dead.is_empty() {
            return false;
        }
        tracing::info!(?dead, "removal requested for replaced members");
        self.base.cluster.refresh();
        true
    }
}
