//! How far the nodes that are not away have come with their membership changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv::Parts;
use dynamokv::coordinator::View;
use dynamokv::gossip::{Stage, StageMark, WaitReason};
use dynamokv::ring::NodeId;

use crate::admin::Admin;
use crate::invariants::changes_go_on::Missing;
use crate::limits::Limit;
use crate::plan::Fault;
use crate::world::World;

/// The nodes that run and are not away, at one moment.
pub(super) struct Progress<'a> {
    world: &'a World,
    nodes: Vec<Admin>,
}

impl<'a> Progress<'a> {
    pub(super) fn of(world: &'a World) -> Self {
        let mut nodes = Admin::all(world);
        nodes.retain(|node| !world.is_away(node.place));
        Self { world, nodes }
    }

    /// Returns the view with the latest ring; `None` if no node runs.
    pub(super) fn latest(&self) -> Option<Arc<View>> {
        let views = self.nodes.iter().map(|node| node.parts.view());
        views.max_by_key(|view| (view.fence.number, view.next.is_some()))
    }

    /// Returns the places of the members that own no partition together with any of `others`.
    pub(super) fn members_apart_from(&self, others: &BTreeSet<NodeId>) -> Vec<usize> {
        let is_apart = |node: &&Admin| {
            let view = node.parts.view();
            let ring = &view.current;
            let is_shared = |partition| {
                ring.owns(view.me, partition) && others.iter().any(|id| ring.owns(*id, partition))
            };
            ring.contains(view.me) && !ring.partition_ids().any(is_shared)
        };
        let apart = self.nodes.iter().filter(is_apart);
        apart.map(|node| node.place).collect()
    }

    /// Returns the places of the members.
    pub(super) fn members(&self) -> Vec<usize> {
        self.members_apart_from(&BTreeSet::new())
    }

    /// Returns whether a node at one of these places has entered a stage of a change.
    pub(super) fn has_entered(&self, places: &[usize], change: u64, stage: Stage) -> bool {
        let nodes = self.nodes.iter();
        nodes
            .filter(|node| places.contains(&node.place))
            .filter_map(|node| mark(&node.parts))
            .any(|mark| (mark.change.number, mark.stage) >= (change, stage))
    }

    /// Returns why the open or next change may wait for the members that are away.
    pub(super) fn excuse(&self, missing: &Missing<'_>) -> Option<Limit> {
        let plan = self.world.plan();
        let lacks_majority = self.latest().is_some_and(|view| {
            let next = view.next.as_ref().unwrap_or(&view.current);
            view.fence.cluster != 0 && !missing.allow(&*view.current, &**next)
        });

        let changes_replicas = self.latest().is_some_and(|view| {
            let next = view.next.as_ref();
            next.is_some_and(|next| next.replication_factor() != view.current.replication_factor())
        });

        // On a copy of its disk, or with `require-catch-up`, a node that has restarted needs the other
        // owners, and for the catalog most other members. One that has missed a change reports a refill.
        let is_learner = |node: &Admin| {
            let has_restarted = self
                .world
                .host(node.place, |host| host.start_number().1 > 1);
            let lacks_votes =
                node.parts.partitions_without_vote() > 0 || node.parts.settled_catalog().is_none();
            let reports_refill = node.parts.gossip().with(|gossip| {
                let problems = gossip.local().value("problems").unwrap_or_default();
                problems.split(',').any(|kind| kind == "refill")
            });
            (has_restarted || reports_refill) && lacks_votes
        };
        let catches_up = plan.has(Fault::OlderDisk) && self.nodes.iter().any(is_learner);

        // A node that has missed changes is refilled, and with `local` that needs all other owners.
        let lacks_source = |node: &Admin| {
            let view = node.parts.view();
            let mut owners = view
                .forgotten
                .iter()
                .flat_map(|it| view.current.owners_of(*it));
            owners.any(|owner| missing.away.contains(owner))
        };
        let awaits_refill = plan.has_named_quorums() && self.nodes.iter().any(lacks_source);

        Limit::NewReplicasWait
            .when(changes_replicas)
            .or(Limit::ChangeWaits.when(lacks_majority))
            .or(Limit::CatchUpWaits.when(catches_up))
            .or(Limit::RefillWaits.when(awaits_refill))
    }

    /// Lists the nodes that stay, and see a change that is open or asked for.
    pub(super) fn unfinished(&self, lost: Option<NodeId>) -> Vec<String> {
        let describe = |node: &Admin| {
            let place = node.place;
            let view = node.parts.view();
            let mut pending = node.parts.gossip().with(|gossip| gossip.pending());
            pending.retain(|pending| pending.waits_for != Some(WaitReason::Down));

            if view.next.is_some() {
                let mark = mark(&node.parts);
                let at = mark.map(|mark| format!("{} of change {}", mark.stage, mark.change));
                Some(format!(
                    "n{place} is at {}",
                    at.as_deref().unwrap_or("no stage")
                ))
            } else if !pending.is_empty() {
                Some(format!("n{place} sees {pending:?}"))
            } else if !view.current.contains(view.me) {
                Some(format!("n{place} is no member"))
            } else {
                let lost = lost.filter(|lost| view.current.contains(*lost));
                lost.map(|lost| format!("n{place} has the lost node {lost} in its ring"))
            }
        };

        let stays = |node: &&Admin| !self.world.host(node.place, |host| host.is_leaving());
        let staying = self.nodes.iter().filter(stays);
        staying.filter_map(describe).collect()
    }
}

pub(super) fn mark(parts: &Parts) -> Option<StageMark> {
    parts.gossip().with(|gossip| gossip.local().stage_mark())
}
