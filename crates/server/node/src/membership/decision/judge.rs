//! The worker that proposes to commit or abort the open membership change. It also tells the
//! planner of changes which requests the earlier decisions exclude.
//!
//! The *leader* is the member that proposes changes, and it also proposes the decisions. Any other
//! node proposes a commit that is overdue. Only the leader gives up on a joining node, so one bad
//! link elsewhere aborts nothing.
//!
//! The decisions are kept in the *ledger*, an entry of the catalog; the parent module has the
//! protocol. `planted::is` enables a deliberate bug, in tests only.

use std::sync::Arc;

use dynamokv_gossip::{ChangeProgress, Gossip, HeldRequests, Stage};
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use tokio::time::{Instant, timeout_at};

use super::joiners::Joiners;
use super::ledger::Ledger;
use super::{Forward, Open, withdrawal};
use crate::base::Base;
use crate::base::workers::Worker;
use crate::cluster::settings::names::REPLICAS;
use crate::cluster::settings::{COMMAND_WAIT, Metadata};
use crate::local::ticks;

/// Gossip intervals for which the other nodes leave a commit to the leader.
const TIMEOUT_INTERVALS: u32 = 3;

pub(crate) struct Judge {
    base: Arc<Base>,
    metadata: Arc<Metadata>,
    joiners: Joiners,
}

impl Judge {
    pub(crate) fn new(base: Arc<Base>, metadata: Arc<Metadata>) -> Self {
        Self {
            base,
            metadata,
            joiners: Joiners::default(),
        }
    }

    /// Runs for as long as the node does.
    pub(crate) async fn run(&self, worker: &Worker) -> ! {
        let review = || self.hold_requests(&Ledger::of(&self.metadata.catalog));
        tokio::select! {
            biased;
            never = self.joiners.watch(&self.base, review) => never,
            never = self.propose_decisions(worker) => never,
        }
    }

    /// Tells the planner which requests for a membership change to leave out: those that are
    /// cancelled or have to wait.
    pub(crate) fn hold_requests(&self, ledger: &Ledger) {
        let base = &self.base;
        let gossip = base.cluster.gossip();
        let mut held = HeldRequests::default();
        held.former_selves = !planted::is("twin-admitted");
        held.members_min = base.members_needed();

        if !planted::is("lost-joiner-admitted") {
            held.joiners = self.joiners.held(base, ledger);
        }
        if !planted::is("vacancy-ignored") {
            held.vacant = ledger.vacant.iter().copied().map(NodeId).collect();
        }
        held.withdrawn = gossip.with(|gossip| {
            withdrawal::outstanding(gossip, ledger)
                .map(|it| NodeId(it.node))
                .collect()
        });
        held.replicas = ledger.replicas.is_some_and(|withdrawn| {
            self.metadata.catalog.entry(REPLICAS).version <= withdrawn.version
        });

        if gossip.with(|gossip| gossip.hold_requests(held)) {
            base.cluster.wake();
        }
    }

    async fn propose_decisions(&self, worker: &Worker) -> ! {
        let base = &self.base;
        let mut changes = base.cluster.changes();
        let mut streamed_since = None;

        loop {
            if let Err(error) = withdrawal::apply(base, &self.metadata).await {
                worker.note(error);
            }

            let ledger = Ledger::of(&self.metadata.catalog);
            base.cluster
                .gossip()
                .with(|gossip| withdrawal::remove_dead_joiners(gossip, &ledger));

            let is_streamed = base.cluster.gossip().with(|gossip| is_streamed(gossip));
            streamed_since = is_streamed.then(|| streamed_since.unwrap_or_else(Instant::now));
            if let Some(open) = Open::now(base, &self.metadata.catalog) {
                self.propose_decision(&open, streamed_since, worker).await;
            }

            let due = ticks::due(base.config.gossip_interval());
            let _ = timeout_at(due, changes.changed()).await;
        }
    }

    /// Proposes the commit or the abort, if one is due. `streamed_since` is the time since which
    /// only the commit has kept this node from the next stage.
    async fn propose_decision(
        &self,
        open: &Open,
        streamed_since: Option<Instant>,
        worker: &Worker,
    ) {
        let base = &self.base;
        let catalog = &self.metadata.catalog;
        if !is_undecided(open, &Ledger::of(catalog)) {
            return;
        }

        let leads = base.cluster.gossip().with(|gossip| gossip.leads());
        let timeout = base.config.gossip_interval() * TIMEOUT_INTERVALS;
        let is_due = streamed_since.is_some_and(|since| leads || since.elapsed() >= timeout);
        if !leads && !is_due {
            return;
        }

        let ignores_joiners = planted::is("lost-joiner-admitted");
        let is_ready = is_due && (ignores_joiners || self.joiners.are_ready(base, open).await);
        let decide = |ledger: &mut Ledger| {
            if !is_undecided(open, ledger) {
                return;
            }

            let mut lost = self.joiners.lost(base, open);
            lost.retain(|_| !ignores_joiners);
            match open.forward(base, ledger) {
                // The change can no longer be aborted, so its joiners need not be ready.
                Some(why) if is_due || why == Forward::Committed => open.commit(ledger),
                None if open.is_withdrawn(ledger) => open.abort(ledger, &[]),
                None if is_ready && lost.is_empty() => open.commit(ledger),
                None if leads && !lost.is_empty() => open.abort(ledger, &lost),
                _ => {}
            }
        };

        // A vote costs a round of Paxos, so the decision is first tried on the local copy.
        if super::would_change(catalog, decide)
            && let Err(error) = super::update(base, catalog, COMMAND_WAIT, decide).await
        {
            worker.note(format_args!("membership change not decided: {error}"));
        }
    }
}

/// Returns whether the change needs a decision, and has none yet. One without `terms` began before
/// the cluster had switched decisions on, and needs none.
fn is_undecided(open: &Open, ledger: &Ledger) -> bool {
    open.terms.is_some() && open.decision(ledger).is_none()
}

/// Returns whether only the commit keeps this node from reading from the next ring.
fn is_streamed(gossip: &Gossip) -> bool {
    let progress = ChangeProgress::new(gossip.local().id, gossip.local().stage_mark());
    gossip.ring_state().is_some_and(|ring_state| {
        progress.stage(ring_state) == Some(Stage::Streamed)
            && progress
                .next_step(ring_state, &gossip.next_stage_view())
                .is_some()
    })
}
