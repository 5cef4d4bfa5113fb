//! Carries out `dynamokv cancel`: withdraws membership requests, and aborts the *open change* (the
//! one in progress) if it carries out one of them.
//!
//! Both happen in one update of the [ledger](super::decision::ledger), the catalog entry with the
//! decisions on changes. So a request is either withdrawn or committed, and a withdrawn one is not
//! planned again.
//!
//! `Open::forward` returns why the open change can no longer be aborted, and `None` while it can.
//! The ledger lists a removed member as *vacant* if its replacement has failed. Its removal then
//! waits for another replacement.

use std::time::Duration;

use dynamokv_gossip::{Gossip, MembershipRequest, Status};
use dynamokv_ring::NodeId;

use crate::base::Base;
use crate::base::gossiped_settings::GossipedSettings;
use crate::cluster::catalog::{Entry, Next, Proposer};
use crate::cluster::settings::names::REPLICAS;
use crate::cluster::settings::{COMMAND_WAIT, Metadata};
use crate::local::admin_error::AdminError;
use crate::membership::decision::ledger::{Ledger, WithdrawnReplicas};
use crate::membership::decision::{self, Forward, Open};

/// The requests to withdraw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    Node(NodeId),
    Replicas,
}

/// A request that can be withdrawn: that of a node, or for another number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Node(NodeId, MembershipRequest),
    /// For this number of copies.
    Replicas(usize),
}

/// What a cancel has done, or would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cancellation {
    pub(crate) withdrawn: Vec<Request>,
    /// The number of the open change, if it is aborted.
    pub(crate) aborted: Option<u64>,
    /// Why the open change goes on, although it has a request of the scope.
    pub(crate) going_on: Option<String>,
}

impl Scope {
    fn includes(self, request: &Request) -> bool {
        match (self, request) {
            // A removal cannot be taken back.
            (_, Request::Node(_, MembershipRequest::Remove)) => false,
            (Self::Node(node), Request::Node(of, _)) => node == *of,
            (Self::All, _) | (Self::Replicas, Request::Replicas(_)) => true,
            _ => false,
        }
    }
}

/// Returns what [`cancel`] would do, as far as this node knows.
///
/// # Errors
/// [`AdminError::Precondition`] if nothing can be withdrawn.
pub(crate) fn preview(
    base: &Base,
    metadata: &Metadata,
    scope: Scope,
) -> Result<Cancellation, AdminError> {
    withdraw(base, metadata, scope, &mut Ledger::of(&metadata.catalog))
}

/// Withdraws the requests of the scope, open or queued.
///
/// # Errors
/// As those of [`preview`], or [`AdminError::Unknown`] if no majority has answered.
pub(crate) async fn cancel(
    base: &Base,
    metadata: &Metadata,
    scope: Scope,
    within: Duration,
) -> Result<Cancellation, AdminError> {
    // Gossip may bring a change sooner than the catalog brings its entry, without which it cannot
    // be aborted.
    if preview(base, metadata, scope).is_err() {
        metadata.fetch_catalog(base).await;
    }

    let mut outcome = Ok(preview(base, metadata, scope)?);
    let edit = |ledger: &mut Ledger| outcome = withdraw(base, metadata, scope, ledger);
    decision::update(base, &metadata.catalog, within, edit).await?;

    let cancellation = outcome?;
    if cancellation
        .withdrawn
        .iter()
        .any(|request| Scope::Replicas.includes(request))
    {
        reset_replicas(base, metadata, within).await?;
    }
    Ok(cancellation)
}

/// Prepares the ledger for an operator's removal of `node`. Returns whether it has withdrawn a
/// join.
///
/// If the node is joining in the open change, and that can still be aborted, this aborts the change
/// and withdraws the join. If the node is vacant, its removal no longer waits for a replacement.
///
/// # Errors
/// [`AdminError::Unknown`] if no majority has answered.
pub(crate) async fn before_removal(
    base: &Base,
    metadata: &Metadata,
    node: NodeId,
) -> Result<bool, AdminError> {
    let catalog = &metadata.catalog;
    let mut was_joining = false;
    let mut edit = |ledger: &mut Ledger| {
        ledger.vacant.retain(|id| *id != node.0);

        let joined = Open::now(base, catalog).filter(|open| {
            open.joiners().any(|id| id == node) && open.forward(base, ledger).is_none()
        });
        was_joining = joined.is_some();
        if let Some(open) = joined {
            // The list names the joiners that have caused the abort.
            open.abort(ledger, &[node]);
            ledger.withdraw(node, open.change.target.number);
        }
    };

    if node == base.me || !decision::would_change(catalog, &mut edit) {
        return Ok(false);
    }
    decision::update(base, catalog, COMMAND_WAIT / 2, edit).await?;
    Ok(was_joining)
}

/// Enters the cancellation into a ledger, which stays as it is after an error.
fn withdraw(
    base: &Base,
    metadata: &Metadata,
    scope: Scope,
    ledger: &mut Ledger,
) -> Result<Cancellation, AdminError> {
    metadata.require_catalog(base)?;

    // Take the requests of the open change, if that can still be aborted.
    let gossip = base.cluster.gossip();
    let open = Open::now(base, &metadata.catalog);
    let mut cancellation = Cancellation::default();
    if let Some(open) = &open {
        let number = open.change.target.number;
        let mut requests = gossip.with(|gossip| granted(gossip, open));
        requests.retain(|request| scope.includes(request));

        match open.forward(base, ledger) {
            _ if requests.is_empty() => {}
            Some(why) => cancellation.going_on = Some(too_late(number, why)),
            None => {
                open.abort(ledger, &[]);
                cancellation.aborted = Some(number);
                cancellation.withdrawn = requests;
            }
        }
    }

    // Add the queued ones.
    let queued = gossip.with(|gossip| queued(gossip));
    cancellation
        .withdrawn
        .extend(queued.into_iter().filter(|request| scope.includes(request)));
    if cancellation.withdrawn.is_empty() {
        let nothing = || gossip.with(|gossip| nothing_to_cancel(gossip, scope));
        let reason = cancellation.going_on.unwrap_or_else(nothing);
        return Err(AdminError::Precondition(base.cluster.with_names(&reason)));
    }

    let ring = gossip.with(|gossip| {
        gossip
            .ring_state()
            .map_or(0, |ring_state| ring_state.current.number)
    });
    for request in &cancellation.withdrawn {
        let Request::Node(node, wish) = *request else {
            // The planner ignores the setting `replicas` until its entry has a later version. The
            // serial shows whether a change was planned before this withdrawal.
            ledger.replicas = Some(WithdrawnReplicas {
                version: metadata.catalog.entry(REPLICAS).version,
                serial: ledger.serial,
            });
            continue;
        };

        // The node takes its request back when it learns of the withdrawal: a member returns to its
        // weight and zone in the ring. So the withdrawal names the ring that the node must have
        // first. If the open change carries the request out, that is the ring after this change.
        let moving = open.as_ref().filter(|open| open.grants(node));
        ledger.withdraw(node, moving.map_or(ring, |open| open.change.target.number));
        if let MembershipRequest::Replace(dead) = wish {
            ledger.vacate(dead);
        }
    }
    Ok(cancellation)
}

/// Returns the requests that the open change carries out.
fn granted(gossip: &Gossip, open: &Open) -> Vec<Request> {
    let target = &open.change.target;
    let wish = |id| match (open.current.contains(id), target.contains(id)) {
        (true, true) => MembershipRequest::Alter,
        (true, false) => MembershipRequest::Leave,
        (false, _) => {
            let replaced = gossip.member(id).and_then(|state| state.replaces());
            replaced.map_or(MembershipRequest::Join, MembershipRequest::Replace)
        }
    };

    let nodes = open
        .current
        .ids()
        .chain(open.joiners())
        .filter(|id| open.grants(*id));
    let replicas = open
        .changes_replicas()
        .then_some(Request::Replicas(target.replicas))
        .filter(|_| can_keep_replicas(gossip));
    nodes
        .map(|id| Request::Node(id, wish(id)))
        .chain(replicas)
        .collect()
}

/// Returns the requests that wait for a later change.
fn queued(gossip: &Gossip) -> Vec<Request> {
    let ordered = gossip.settings().replicas();
    let replicas =
        ordered.filter(|_| ordered != coming_replicas(gossip) && can_keep_replicas(gossip));

    let pending = gossip.pending().into_iter();
    let nodes = pending.map(|request| Request::Node(request.node, request.wish));
    nodes.chain(replicas.map(Request::Replicas)).collect()
}

/// Returns `false` while a removal also changes N (a *joint removal*). The new N is part of that
/// removal, and cannot be taken back either.
fn can_keep_replicas(gossip: &Gossip) -> bool {
    gossip.replicas_of_removal().is_none()
}

/// Returns N after the open change.
fn coming_replicas(gossip: &Gossip) -> Option<usize> {
    let ring_state = gossip.ring_state()?;
    Some(
        ring_state
            .open
            .as_ref()
            .map_or(&ring_state.current, |open| &open.target)
            .replicas,
    )
}

/// Gives the setting `replicas` the value of the ring again, unless it was set since its
/// withdrawal.
async fn reset_replicas(
    base: &Base,
    metadata: &Metadata,
    within: Duration,
) -> Result<(), AdminError> {
    let catalog = &metadata.catalog;
    let reset = |entry: &Entry| {
        let ledger = Ledger::of(catalog);
        // While the open change can be aborted, the N to return to is that of the current ring.
        // Otherwise it is the N after that change.
        let replicas = match Open::now(base, catalog) {
            Some(open) if open.forward(base, &ledger).is_none() => Some(open.current.replicas),
            _ => base.cluster.gossip().with(|gossip| coming_replicas(gossip)),
        };

        let is_withdrawn = ledger
            .replicas
            .is_some_and(|it| entry.version <= it.version);
        Ok(replicas.filter(|_| is_withdrawn).map(|replicas| Next {
            rank: entry.rank,
            value: Some(replicas.to_string()),
        }))
    };

    let mut proposer = Proposer::new(base, catalog, within);
    proposer.decide(REPLICAS, reset).await?;
    // A majority is enough, so the closure demands no further members.
    proposer.confirm(REPLICAS, |_, _| true).await
}

fn too_late(number: u64, why: Forward) -> String {
    let reason = match why {
        Forward::Committed => format!("it is too late: change {number} is committed"),
        Forward::BeforeSwitch => {
            format!("change {number} only goes forward, since an earlier release has begun it")
        }
        Forward::LostMajority => format!(
            "change {number} only goes forward, since removals have left some keys without a \
             majority of their old replicas"
        ),
    };
    format!("{reason}; let it finish, and then request the opposite change")
}

fn nothing_to_cancel(gossip: &Gossip, scope: Scope) -> String {
    let concerns = |id: &NodeId| scope == Scope::All || scope == Scope::Node(*id);
    let is_outside = |id: &NodeId| {
        gossip
            .ring_state()
            .is_some_and(|ring_state| !ring_state.in_a_ring(*id))
    };
    let leaving = gossip
        .members()
        .filter(|state| state.profile.status == Status::Leaving);

    if let Some(id) = gossip.removals().into_iter().find(concerns) {
        format!("nothing to cancel: the removal of {id} cannot be taken back")
    } else if let Some(id) = leaving
        .map(|state| state.id)
        .filter(is_outside)
        .find(concerns)
    {
        format!(
            "it is too late: {id} is outside the ring, and stops once it has handed over its data"
        )
    } else {
        "nothing to cancel: no such request is open or queued, and for a finished change it is too \
         late; `dynamokv ring` shows the members"
            .to_owned()
    }
}
