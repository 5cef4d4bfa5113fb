//! Decides whether a membership change is committed or aborted. Section 0015 of
//! `docs/internals/decisions.md` shows why an abort loses nothing.
//!
//! 1. No node reads from the next ring before the change is committed.
//! 2. The [`judge`] proposes the commit when all [`joiners`] have their data and answer, and the
//!    abort when one is lost. An operator's [`cancel`](super::cancel) proposes the abort too.
//! 3. The old ring alone decides, in the catalog's [`ledger`].
//! 4. After an abort, the old members are the ring with the number of the change. The requests
//!    that remain are planned anew, except for each [`withdrawal`].
//!
//! The *ledger* is the catalog entry with the decisions, and a *joiner* a node that only the next
//! ring has. `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: a change gets one decision, and until it is committed the old ring has every write.

pub(crate) mod joiners;
pub(super) mod judge;
pub(crate) mod ledger;
pub(crate) mod withdrawal;

use std::time::Duration;

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::{Change, ChangeId, RingMembers, Stage};
use dynamokv_ring::{NodeId, ReadRing};
use dynamokv_storage::planted;

use self::ledger::{Decision, Ledger};
use crate::base::Base;
use crate::cluster::catalog::{Catalog, Entry, Proposer};
use crate::cluster::settings::names::Name;
use crate::local::admin_error::AdminError;
use crate::membership::choice::{self, Terms};

/// The membership change that is in progress.
pub(super) struct Open {
    pub(super) current: RingMembers,
    pub(super) change: Change,
    /// What the proposer knew. `None` if the change began before the cluster had switched decisions
    /// on, and so needs none.
    terms: Option<Terms>,
    fingerprint: u64,
}

/// Why a change can only go forward, and cannot be aborted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Forward {
    Committed,
    /// It began before the cluster had switched decisions on.
    BeforeSwitch,
    /// Removals have left some keys without a majority of their old replicas.
    LostMajority,
}

impl Open {
    pub(super) fn now(base: &Base, catalog: &Catalog) -> Option<Self> {
        let gossip = base.cluster.gossip();
        let ring_state =
            gossip.with(|gossip| gossip.open_change().and(gossip.ring_state()).cloned())?;
        let terms = choice::terms(catalog, &ring_state);
        let change = ring_state.open?;

        Some(Self {
            fingerprint: change.fingerprint() ^ ring_state.cluster_id,
            current: ring_state.current,
            change,
            terms,
        })
    }

    fn decision<'a>(&self, ledger: &'a Ledger) -> Option<&'a Decision> {
        let mut decisions = ledger.decisions.iter();
        decisions.rfind(|decision| decision.fingerprint == self.fingerprint)
    }

    fn awaits_commit(&self, ledger: &Ledger) -> bool {
        self.terms.is_some()
            && !self
                .decision(ledger)
                .is_some_and(|decision| decision.is_commit)
    }

    fn is_aborted(&self, ledger: &Ledger) -> bool {
        self.decision(ledger)
            .is_some_and(|decision| !decision.is_commit)
    }

    /// Returns why the change can no longer be aborted, or `None` if it can.
    pub(super) fn forward(&self, base: &Base, ledger: &Ledger) -> Option<Forward> {
        if self.terms.is_none() {
            return Some(Forward::BeforeSwitch);
        }
        if self.is_aborted(ledger) {
            return None;
        }

        let view = base.cluster.view();
        base.cluster.gossip().with(|gossip| {
            // A stage proves the commit even if the catalog has lost it with most disks.
            let mut marks = gossip.change_view().marks.into_values();
            let have_reads_moved =
                marks.any(|mark| mark.stage_of(self.change.id()) >= Some(Stage::ReadNew));
            let is_committed = have_reads_moved || !self.awaits_commit(ledger);

            if is_committed && !planted::is("commit-overruled") {
                Some(Forward::Committed)
            } else {
                let is_lost = gossip.has_lost_majority(view.current.as_ref());
                is_lost.then_some(Forward::LostMajority)
            }
        })
    }

    pub(super) fn joiners(&self) -> impl Iterator<Item = NodeId> {
        self.change
            .target
            .ids()
            .filter(|id| !self.current.contains(*id))
    }

    /// Returns whether the change carries out a request of this node.
    pub(super) fn grants(&self, node: NodeId) -> bool {
        self.current.member(node) != self.change.target.member(node)
            && !self.change.removing.contains(&node)
    }

    pub(super) fn changes_replicas(&self) -> bool {
        self.current.replicas != self.change.target.replicas
    }

    /// Returns whether one of its requests was withdrawn after its proposer had read the ledger.
    fn is_withdrawn(&self, ledger: &Ledger) -> bool {
        let is_news = |serial| {
            self.terms
                .as_ref()
                .is_some_and(|terms| serial > terms.serial)
        };
        let mut withdrawals = ledger.withdrawals.iter();

        withdrawals.any(|it| is_news(it.serial) && self.grants(NodeId(it.node)))
            || self.changes_replicas() && ledger.replicas.is_some_and(|it| is_news(it.serial))
    }

    fn commit(&self, ledger: &mut Ledger) {
        // Members that this change takes out of the ring need no replacement any more.
        ledger
            .vacant
            .retain(|id| self.change.target.contains(NodeId(*id)));
        ledger.add(self.decision_of(true, &[]));
    }

    /// Records the abort, unless the ledger has it. [`forward`](Self::forward) must allow it.
    pub(super) fn abort(&self, ledger: &mut Ledger, lost: &[NodeId]) {
        if self.is_aborted(ledger) {
            return;
        }

        // The members that the joiners were to replace stay removed, and await another replacement.
        for replaced in self.terms.iter().flat_map(|terms| &terms.replaced) {
            ledger.vacate(NodeId(*replaced));
        }
        ledger.add(self.decision_of(false, lost));

        for joiner in lost {
            // A joiner that keeps failing would otherwise be planned and aborted for ever.
            if ledger.aborts_by(*joiner) >= joiners::ABORTS_MAX {
                ledger.withdraw(*joiner, self.change.target.number);
            }
        }
    }

    fn decision_of(&self, is_commit: bool, lost: &[NodeId]) -> Decision {
        Decision {
            number: self.change.target.number,
            fingerprint: self.fingerprint,
            is_commit,
            lost: lost.iter().map(|id| id.0).collect(),
        }
    }
}

/// Returns whether this node may read from the ring of the open change.
pub(super) fn allows_reads(base: &Base, catalog: &Catalog, change: ChangeId) -> bool {
    let open = Open::now(base, catalog).filter(|open| open.change.id() == change);
    open.is_some_and(|open| !open.awaits_commit(&Ledger::of(catalog)))
        || planted::is("commit-not-awaited")
}

/// Returns whether the open change is committed.
pub(super) fn is_committed(base: &Base, catalog: &Catalog) -> bool {
    let forward = |open: Open| open.forward(base, &Ledger::of(catalog));
    Open::now(base, catalog).and_then(forward) == Some(Forward::Committed)
}

/// Ends the open change if it was aborted.
pub(super) fn follow(base: &Base, catalog: &Catalog) {
    let gossip = base.cluster.gossip();
    if let Some(open) = Open::now(base, catalog)
        && open.is_aborted(&Ledger::of(catalog))
        && gossip.with(|gossip| gossip.abort(open.change.id()))
    {
        gossip.gossip_now();
    }
}

/// Returns whether an edit changes this node's copy of the ledger, and so is worth a vote.
pub(super) fn would_change(catalog: &Catalog, edit: impl FnOnce(&mut Ledger)) -> bool {
    let known = Ledger::of(catalog);
    let mut edited = known.clone();
    edit(&mut edited);
    edited != known
}

/// Lets a majority decide an update of the ledger. `edit` gets the latest one, once in each
/// attempt.
///
/// # Errors
/// [`AdminError::Unknown`] if no majority has answered. The update may still be decided.
pub(super) async fn update(
    base: &Base,
    catalog: &Catalog,
    within: Duration,
    mut edit: impl FnMut(&mut Ledger),
) -> Result<(), AdminError> {
    // Until the commit, the current ring decides alone, so a lost joiner cannot block the abort.
    // That is safe: the nodes of the next ring wait for the version of the entry with the commit,
    // which includes all earlier ones.
    let is_before_commit = |view: &View| {
        let awaits_commit = |open: Open| {
            open.current.number == view.fence.number && open.awaits_commit(&Ledger::of(catalog))
        };
        view.reads == ReadRing::Current
            && Open::now(base, catalog).is_some_and(awaits_commit)
            && !planted::is("outcome-needs-joiners")
    };

    let edited = |entry: &Entry| {
        let mut ledger = Ledger::in_entry(entry);
        ledger.serial = entry.rank + 1;
        let before = ledger.clone();
        edit(&mut ledger);
        Ok((ledger != before).then(|| ledger.to_entry()))
    };

    let name = Name::Decisions.to_string();
    let mut proposer = Proposer::new(base, catalog, within).without_next_ring(&is_before_commit);
    proposer.decide(&name, edited).await?;
    follow(base, catalog);

    // The decision stands even if this fails: the others then fetch it.
    let _ = proposer.confirm(&name, |_, _| true).await;
    Ok(())
}
