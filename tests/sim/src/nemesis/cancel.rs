//! The operator's `cancel`. What a node confirms as withdrawn, no later ring may do.

use std::collections::BTreeMap;

use dynamokv::ring::NodeId;
use dynamokv::rpc::operator::cancel_call;
use dynamokv::rpc::pb::cancel_request::Scope;
use dynamokv::rpc::pb::control_reply::Outcome;
use dynamokv::rpc::pb::{CancelResponse, WithdrawnRequest};

use super::Nemesis;
use crate::admin::{Admin, answer_of, may_hold};
use crate::invariants::outcomes_hold::{NAME, Wish};
use crate::limits::Limit;
use crate::network::Place;

const WAIT_MS: u32 = 2_000;

impl Nemesis {
    /// Asks any node to cancel all requests, or those of one node.
    pub(super) async fn cancel(&mut self) {
        let nodes = Admin::all(&self.world);
        let (Some(asked), Some(other)) = (self.dice.pick(&nodes), self.dice.pick(&nodes)) else {
            return;
        };
        let scope = match self.dice.below(10) {
            0 => Scope::Replicas(true),
            1 | 2 => Scope::Node(other.parts.id().to_string()),
            _ => Scope::All(true),
        };
        let mut call = cancel_call(scope.clone(), false);
        call.wait_ms = WAIT_MS;

        let known = self.known_to(asked);
        let answer = answer_of(
            &self.world,
            &asked.parts,
            asked.parts.service().control(call),
        )
        .await;
        self.world.note(
            Place::Node(asked.place),
            format_args!("cancels {scope:?}: {answer:?}"),
        );

        match answer.map(|reply| reply.outcome) {
            Ok(Some(Outcome::Cancel(response))) => self.hold_to(asked, &known, &response),
            Err(error) if !may_hold(&error) => self.world.count("cancels refused", 1),
            _ => {
                self.world.judges(NAME, Some(Limit::UnconfirmedOrder));
            }
        }
    }

    /// Returns the places of the nodes whose latest request has reached `asked`. A cancel does not
    /// concern a later one.
    fn known_to(&self, asked: &Admin) -> BTreeMap<NodeId, usize> {
        let profile = |node: &Admin, id| {
            node.parts
                .gossip()
                .with(|gossip| Some(gossip.member(id)?.profile.clone()))
        };
        let known = |place| {
            let id = self.world.host(place, |host| host.id)?;
            let is_known = match Admin::at(&self.world, place) {
                Some(node) => profile(&node, id) == profile(asked, id),
                // A joiner has only one request.
                None => !asked.parts.view().current.contains(id),
            };
            let is_lost = self
                .world
                .excuses(Limit::OldDisk, self.operator.has_lost(id));
            (is_known && !is_lost).then_some((id, place))
        };
        self.world
            .occupied()
            .into_iter()
            .filter_map(known)
            .collect()
    }

    fn hold_to(&self, asked: &Admin, known: &BTreeMap<NodeId, usize>, response: &CancelResponse) {
        self.world.judges(NAME, None);
        self.world
            .count("changes cancelled", response.aborted.is_some().into());

        // A change that goes on may have an earlier request of the same node.
        let view = asked.parts.view();
        let last = view.fence.number + u64::from(view.next.is_some());
        let after = response.aborted.map_or(last, |change| change - 1);

        let wish_of = |request: &WithdrawnRequest| {
            let Some(node) = &request.node else {
                return Some(Wish::Replicas);
            };
            let (&id, &place) = known.iter().find(|(id, _)| id.to_string() == *node)?;
            if request.what.contains("leave") {
                self.world.host(place, |host| host.leaving = false);
                Some(Wish::Leave(id))
            } else if request.what.contains("weight") {
                Some(Wish::Place(id))
            } else {
                Some(Wish::Join(id))
            }
        };
        let withdrawn = response.withdrawn.iter().filter_map(wish_of);
        for wish in withdrawn.chain(response.aborted.map(Wish::Change)) {
            self.world.outcomes.lock().forbid(wish, after);
        }
    }
}
