//! Finds out whether a membership request, such as a leave, is pending, finished or cancelled.
//!
//! A *request* is what an operator has asked for. The cluster carries out requests in a *change* of
//! the ring, which is *open* while it runs. The end of a change does not tell the outcome of a
//! request: the requests of an aborted change are planned again, unless they were withdrawn.

use std::cell::Cell;

use dynamokv_rpc::pb::{
    CancelResponse, Member, NodeStatus, PlannedNode, PreviewChangeRequest, RingResponse,
    SetPlaceRequest,
};

use crate::error::Result;
use crate::node::{Admin, Connect, query_each};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Pending,
    Finished,
    /// The request was withdrawn, or a later one has replaced it.
    Cancelled,
}

impl Outcome {
    pub(super) fn finished_if(is_finished: bool) -> Self {
        if is_finished {
            Self::Finished
        } else {
            Self::Pending
        }
    }
}

/// A leave, which another member observes.
pub(super) struct Leave<'a> {
    node: &'a str,
    leaver: &'a Admin,
    /// Whether gossip has brought the request to the observer.
    was_seen: Cell<bool>,
}

impl<'a> Leave<'a> {
    pub(super) fn new(node: &'a str, leaver: &'a Admin) -> Self {
        Self {
            node,
            leaver,
            was_seen: Cell::new(false),
        }
    }

    /// A leave is finished once the node has also handed over what only it may have had.
    pub(super) async fn outcome(&self, observer: &Admin) -> Result<Outcome> {
        let members = observer.members().await?;
        let ring = observer.ring(None).await?;

        if !owns(&ring, self.node) {
            let remains = |of: &Member| of.node == self.node && of.status() != NodeStatus::Left;
            return Ok(Outcome::finished_if(
                ring.open.is_none() && !members.iter().any(remains),
            ));
        }
        if has_request(&ring, self.node) {
            self.was_seen.set(true);
            return Ok(Outcome::Pending);
        }

        // The observer lacks the request either because it was cancelled, or because gossip has not
        // brought it yet. The leaving node knows which.
        let is_cancelled = match self.leaver.status().await {
            Ok(own) => own.status() == NodeStatus::Up,
            Err(_) => self.was_seen.get(),
        };
        Ok(if is_cancelled {
            Outcome::Cancelled
        } else {
            Outcome::Pending
        })
    }
}

/// A removal is finished once the node is out of the ring, and no change is open.
pub(super) async fn of_removal(admin: &Admin, node: &str) -> Result<Outcome> {
    let ring = admin.ring(None).await?;
    Ok(Outcome::finished_if(
        !owns(&ring, node) && ring.open.is_none(),
    ))
}

/// Returns the outcome of a change of weight or zone. `admin` is the node that it concerns.
pub(super) async fn of_place(admin: &Admin, asked: &SetPlaceRequest) -> Result<Outcome> {
    let ring = admin.ring(None).await?;
    let own = admin.own_member(&admin.members().await?).await?;

    let has_weight = asked.weight.is_none_or(|weight| weight == own.weight);
    let has_zone = asked.zone.as_ref().is_none_or(|zone| *zone == own.zone);
    if !has_weight || !has_zone {
        return Ok(Outcome::Cancelled);
    }

    // The request of another node may wait for ever, if that node is down.
    let is_settled = ring.open.is_none() && !has_request(&ring, &own.node);
    Ok(Outcome::finished_if(
        is_settled && is_placed(admin, own).await?,
    ))
}

/// Returns whether the ring has the weight and zone of a member: asking for them changes nothing.
async fn is_placed(admin: &Admin, member: Member) -> Result<bool> {
    let unchanged = PlannedNode {
        node: member.node,
        ..PlannedNode::default()
    };
    let asked = PlannedNode {
        weight: Some(member.weight),
        zone: Some(member.zone),
        ..unchanged.clone()
    };

    let request = |node| PreviewChangeRequest {
        altered: vec![node],
        ..PreviewChangeRequest::default()
    };
    let without = admin.preview(request(unchanged)).await?;
    let with = admin.preview(request(asked)).await?;
    Ok(with.fingerprint == without.fingerprint)
}

/// Returns the outcome of a change of N. It is cancelled if the setting has another value by now.
pub(super) async fn of_replicas(admin: &Admin, asked: u32) -> Result<Outcome> {
    let ring = admin.ring(None).await?;
    if ring.replicas == asked {
        return Ok(Outcome::finished_if(ring.open.is_none()));
    }

    let mut settings = admin.settings(false).await?.settings.into_iter();
    let stands = settings.any(|of| of.name == "replicas" && of.value == asked.to_string());
    Ok(if stands {
        Outcome::Pending
    } else {
        Outcome::Cancelled
    })
}

/// A cancellation is finished once each node that answers has closed the aborted change, and has
/// given up its withdrawn request. A joiner does that by stopping, but it cannot stop during the
/// next change, which is not awaited.
pub(super) async fn of_cancel(
    connect: &Connect,
    admin: &Admin,
    cancelled: &CancelResponse,
) -> Result<Outcome> {
    let mut live = admin.members().await?;
    live.retain(|member| member.live);

    let lags = async |node: Admin| {
        let ring = node.ring(None).await?;
        let own = node.status().await?;
        let mut withdrawn = cancelled.withdrawn.iter();
        let is_withdrawn = withdrawn.any(|request| request.node.as_ref() == Some(&own.node));

        let is_open = cancelled.aborted.is_some_and(|number| ring.change < number);
        let stops_later = ring.open.is_some() && !owns(&ring, &own.node);
        Ok(is_open || (is_withdrawn && !stops_later && own.status() != NodeStatus::Up))
    };
    let answers = query_each(connect, &live, lags).await;
    Ok(Outcome::finished_if(
        answers.iter().all(|(_, lags)| *lags != Ok(true)),
    ))
}

/// Returns whether a node is in the current ring.
fn owns(ring: &RingResponse, node: &str) -> bool {
    ring.shares.iter().any(|share| share.node == node)
}

/// Returns whether an open or queued request concerns a member.
fn has_request(ring: &RingResponse, node: &str) -> bool {
    let open = ring.open.iter();
    let open = open.flat_map(|open| [&open.leaving, &open.removing, &open.altered]);
    let queued = ring.pending.iter().map(|wish| &wish.node);
    open.flatten().chain(queued).any(|id| id == node)
}
