//! Status reports of a `ChangeDriver` for operators: the list of members, and a sentence that says
//! what a join, a leave or a removal waits for.

use std::collections::BTreeSet;

use super::ChangeDriver;
use crate::{ChangeHost, ChangeProgress, Contact, Gossip, NodeId, Status, WaitReason};

/// A node of the cluster, as this one sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberState {
    /// The id, which belongs to its data.
    pub id: NodeId,
    /// Its last address, if this node has ever known one.
    pub address: Option<String>,
    /// `Up` for a member; otherwise how it comes or goes.
    pub status: Status,
    /// Whether its gossip arrives.
    pub is_live: bool,
}

impl<H: ChangeHost> ChangeDriver<H> {
    /// Lists the members, and the nodes that ask to join, by id.
    pub fn members(&self) -> Vec<MemberState> {
        self.gossip.with(|gossip| {
            let mut ids: BTreeSet<NodeId> = gossip.members().map(|node| node.id).collect();
            if let Some(ring_state) = gossip.ring_state() {
                ids.extend(ring_state.current.ids().chain(ring_state.needed()));
            }
            ids.into_iter()
                .map(|id| self.state_of(gossip, id))
                .collect()
        })
    }

    fn state_of(&self, gossip: &Gossip, id: NodeId) -> MemberState {
        let is_member = gossip
            .ring_state()
            .is_some_and(|it| it.current.contains(id));
        let is_removed = gossip.removals().contains(&id) || gossip.left().any(|left| left == id);
        let gossiped = match id == gossip.id() {
            true => Some(self.own_status(gossip)),
            false => gossip.status_of(id),
        };

        MemberState {
            id,
            address: self.address_of(gossip, id),
            // The gossiped status may lag behind the ring state and the requested removals.
            status: match gossiped {
                Some(Status::Left) => Status::Left,
                _ if is_removed => Status::Removing,
                Some(status @ (Status::Leaving | Status::Removing)) => status,
                _ if is_member => Status::Up,
                Some(Status::Replacing) => Status::Replacing,
                _ => Status::Joining,
            },
            is_live: gossip.is_live(id),
        }
    }

    /// Says what may delay a join, a leave or a removal, and what an operator can do about it.
    pub fn obstacle(&self) -> String {
        if let Some(failure) = &*self.failure.borrow() {
            return format!("this node fails: {failure}");
        }
        if let Some(obstacle) = self.gossip.with(|gossip| self.own_obstacle(gossip)) {
            return obstacle;
        }

        let (me, address) = self
            .gossip
            .with(|it| (it.id(), it.local().profile.address.clone()));
        let mut others = self.members();
        others.retain(|member| member.id != me && member.status != Status::Removing);
        if others.is_empty() {
            return "no other node has joined; start the others".to_owned();
        }
        if others.iter().all(|member| !member.is_live) {
            return "no other node answers; start them, or check the network".to_owned();
        }

        let advice = |MemberState {
                          id, address: at, ..
                      }: &MemberState| match at {
            Some(at) if *at == address => {
                format!("node {id} had this address before; remove it if its data is lost")
            }
            at => format!(
                "node {id} at {} is down; start it, and remove it only if its data is lost",
                at.as_deref().unwrap_or("an unknown address")
            ),
        };
        let down = others.iter().filter(|member| !member.is_live);
        match &down.map(advice).collect::<Vec<_>>()[..] {
            [] => self.gossip.with(|gossip| self.slow_nodes(gossip)),
            all => all.join(". "),
        }
    }

    /// Names the live nodes that the open change waits for, or the one that must propose it.
    fn slow_nodes(&self, gossip: &Gossip) -> String {
        let own = gossip.local();
        let slow = match gossip
            .ring_state()
            .filter(|ring_state| ring_state.open.is_some())
        {
            Some(ring_state) => {
                let progress = ChangeProgress::new(own.id, own.stage_mark());
                progress.blocked_by(ring_state, &gossip.change_view())
            }
            None if own.profile.status.wants_in() => {
                let address = &own.profile.address;
                return format!(
                    "no member has admitted this node; they must be able to call it at {address}"
                );
            }
            None => Vec::from_iter(gossip.pending().iter().find_map(|it| match it.waits_for {
                Some(WaitReason::Proposal(proposer)) => Some(proposer),
                _ => None,
            })),
        };

        let name = |id| format!("{id} at {}", gossip.address_of(id).unwrap_or("no address"));
        match &Vec::from_iter(slow.into_iter().map(name))[..] {
            [] => "this node is moving data, or ending requests".to_owned(),
            slow => format!(
                "the change waits for the nodes {}; if that lasts, look at their logs and disks",
                slow.join(", ")
            ),
        }
    }

    /// Returns an obstacle that lies in the settings of this node.
    fn own_obstacle(&self, gossip: &Gossip) -> Option<String> {
        if gossip.ring_state().is_some() {
            let own = gossip
                .pending()
                .into_iter()
                .find(|it| it.node == gossip.id());
            return match own?.waits_for? {
                WaitReason::StillLive(id) => {
                    Some(format!("node {id} is replaced only once it counts as down"))
                }
                WaitReason::Unknown(id) => {
                    Some(format!("node {id} is no member, so it is not replaced"))
                }
                _ => None,
            };
        }

        let own = &gossip.local().profile.address;
        let answer = |seed: &String| match gossip.contact_at(seed) {
            Some(Contact::Failed { reason }) => format!("{seed} fails ({reason})"),
            Some(Contact::Answered { cluster_id: None }) => format!("{seed} knows no cluster"),
            _ => format!("{seed} is being asked"),
        };
        let answers = Vec::from_iter(self.config.seeds.iter().filter(|it| *it != own).map(answer));

        let need = match self.config.founding.is_some() && self.config.replaces.is_none() {
            true => "all seeds must answer before this node founds a cluster",
            false => "this node needs a seed that is in a cluster",
        };
        Some(match &answers[..] {
            [] => format!("{need}, and has no seed"),
            all => format!("{need}: {}", all.join("; ")),
        })
    }
}
