//! Finds the replicas (*owners*) that vote on the linearizable keys (*registers*) of a partition,
//! and sends them the requests of Paxos. They follow from one *view*, this node's picture of the
//! rings and the live nodes.
//!
//! In a membership change, the next ring is first *filling*: rounds need a majority of it, but its
//! owners may lack values. Once reads move to it, it is *deciding*, as the current ring is until
//! writes leave that. Requests carry an [`epoch`], by which owners refuse outdated quorums. An
//! owner is *quiet* if it owes an answer and has sent nothing for a few round trips, and *avoided*
//! while it fails its probes.
//!
//! `planted::is` enables a deliberate bug, in tests only.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use dynamokv_coordinator::quorum::Wait;
use dynamokv_coordinator::{Refusal, ReplicaError, View};
use dynamokv_register::{Action, Owners, Request, Response};
use dynamokv_ring::{NodeId, PartitionId, Placement, ReadRing, WriteRings};
use dynamokv_storage::planted;
use prost::Message;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::Registers;
use super::answer::answer;
use super::message::{PeerRequest, Subject};

/// A list of nodes that needs no allocation for the usual number of owners.
pub(super) type Nodes = SmallVec<NodeId, 4>;

/// Returns a number that grows twice in a membership change: when the next ring begins to vote, and
/// when it has all values.
pub(super) fn epoch(view: &View) -> u64 {
    let steps = [
        view.writes != WriteRings::Current,
        view.reads == ReadRing::Next,
    ];
    2 * view.fence.number + steps.into_iter().map(u64::from).sum::<u64>()
}

/// Returns the owners of a partition in a ring, in the order of their ids.
pub(super) fn sorted_owners(ring: &dyn Placement, partition: PartitionId) -> Vec<NodeId> {
    let mut owners = ring.owners_of(partition).to_vec();
    owners.sort_unstable();
    owners
}

/// Returns the live nodes in the order in which to ask them: this node first, then its zone,
/// quiet and avoided ones last. Ties go to the ids that follow this node's, which spreads the load.
pub(super) fn order_live(registers: &Registers, view: &View, nodes: &[NodeId]) -> Nodes {
    let me = registers.me;
    let mut nodes = live_among(me, view, nodes);
    nodes.sort_unstable_by_key(|node| node.0.wrapping_sub(me.0));

    // A sort by zone looks each one up several times, which most clusters can spare.
    let is_far = |node: &NodeId| *node != me && !view.shares_zone(*node);
    if nodes.iter().any(is_far) {
        nodes.sort_by_key(is_far);
    }

    let coordinator = &registers.coordinator;
    coordinator.order_by_health(view, &mut nodes, false);
    nodes
}

fn live_among(me: NodeId, view: &View, nodes: &[NodeId]) -> Nodes {
    let is_live = |node: &NodeId| *node == me || view.live.contains(node);
    nodes.iter().copied().filter(is_live).collect()
}

/// A request, encoded at most once for all other owners.
pub(super) struct Outgoing {
    request: Request,
    encoded: OnceLock<Bytes>,
}

impl Outgoing {
    /// The kind of its round trip, by which a slow answer is judged; `None` if it has no usual
    /// duration.
    pub(super) fn wait(&self) -> Option<Wait> {
        match self.request.action.as_ref()? {
            Action::Read(_) => Some(Wait::Read),
            Action::Prepare(_) | Action::Accept(_) | Action::Splice(_) => Some(Wait::Write),
            Action::Scan(_) | Action::Forget(_) => None,
        }
    }
}

/// The nodes that decide the registers of a partition.
pub(super) struct Acceptors<'a> {
    pub(super) registers: &'a Registers,
    pub(super) view: Arc<View>,
    pub(super) owners: Owners,
}

impl<'a> Acceptors<'a> {
    pub(super) fn new(registers: &'a Registers, view: Arc<View>, partition: PartitionId) -> Self {
        let mut owners = Owners::default();
        if view.writes != WriteRings::Next {
            owners
                .deciding
                .push(sorted_owners(view.current.as_ref(), partition));
        }

        if let Some(next) = view
            .next
            .as_deref()
            .filter(|_| view.writes != WriteRings::Current)
        {
            let next = sorted_owners(next, partition);
            match view.reads {
                _ if view.writes == WriteRings::Both && planted::is("next-ring-ignored") => {}
                ReadRing::Current => owners.filling = next,
                ReadRing::Next => owners.deciding.push(next),
            }
            owners.removed = registers.cluster.given_up().into_iter().collect();
        }

        // A partition is orphaned if all its old owners are removed. Until reads move, only a node
        // that has collected what is left of it (see `salvage`) finds a quorum.
        let is_removed = |owner| owners.removed.contains(owner);
        if !owners.filling.is_empty() && owners.deciding.iter().flatten().all(is_removed) {
            match registers.salvaged.includes(&view, partition) {
                true => owners.deciding.push(vec![registers.me]),
                false => owners.removed.clear(),
            }
        }

        Self {
            registers,
            view,
            owners,
        }
    }

    /// Creates one that only sends messages, and counts no votes.
    pub(super) fn without_owners(registers: &'a Registers, view: Arc<View>) -> Self {
        Self {
            registers,
            view,
            owners: Owners::default(),
        }
    }

    /// Returns whether the owners that count as live could decide.
    pub(super) fn has_live_quorum(&self) -> bool {
        let live = live_among(self.registers.me, &self.view, &self.owners.nodes());
        self.owners.could_decide(&live)
    }

    /// See [`order_live`].
    pub(super) fn live(&self) -> Nodes {
        order_live(self.registers, &self.view, &self.owners.nodes())
    }

    /// Returns whether the partition moves while an old owner is absent. Owners that have restarted
    /// cannot catch up then, and stay *unproven*: their disk may be an old copy. The move counts
    /// their votes all the same, as requests do unless `require-catch-up` is set.
    pub(super) fn moves_with_unproven(&self) -> bool {
        let Owners {
            deciding, filling, ..
        } = &self.owners;
        if self.registers.config.require_catch_up
            || filling.is_empty()
            || deciding.contains(filling)
        {
            return false;
        }

        let absent = self
            .registers
            .cluster
            .gossip()
            .with(|gossip| gossip.absent());
        deciding
            .iter()
            .flatten()
            .any(|owner| absent.contains(owner))
    }

    pub(super) fn request(&self, action: Action) -> Outgoing {
        let request = Request {
            epoch: epoch(&self.view),
            action: Some(action),
        };
        let encoded = OnceLock::new();
        Outgoing { request, encoded }
    }

    /// Sends a request to one owner, which may be this node.
    pub(super) async fn ask(
        &self,
        to: NodeId,
        outgoing: &Outgoing,
        deadline: Instant,
    ) -> Result<Response, ReplicaError> {
        let Outgoing { request, encoded } = outgoing;
        let registers = self.registers;
        let fence = self.view.fence;
        if to == registers.me {
            let answered =
                tokio::time::timeout_at(deadline, answer(registers, fence, request)).await;
            return answered.map_err(|_| ReplicaError::Lost("not synced in time".to_owned()))?;
        }

        let encoded = encoded.get_or_init(|| request.encode_to_vec().into());
        self.send(to, encoded.clone(), deadline, outgoing.wait())
            .await
    }

    /// Asks another node something that is no part of a round.
    pub(super) async fn peer_request<R: Message + Default>(
        &self,
        to: NodeId,
        subject: Subject,
        deadline: Instant,
    ) -> Result<R, ReplicaError> {
        let wait = match subject {
            Subject::Reads(_) => Some(Wait::Read),
            Subject::Prepares(_) | Subject::Accepts(_) => Some(Wait::Write),
            Subject::Submit(_) => Some(Wait::Relay),
            _ => None,
        };
        let peer_request = PeerRequest {
            epoch: epoch(&self.view),
            subject: Some(subject),
        };
        self.send(to, peer_request.encode_to_vec().into(), deadline, wait)
            .await
    }

    async fn send<R: Message + Default>(
        &self,
        to: NodeId,
        request: Bytes,
        deadline: Instant,
        wait: Option<Wait>,
    ) -> Result<R, ReplicaError> {
        let registers = self.registers;
        let asked = Instant::now();
        let timeout = deadline.saturating_duration_since(asked);
        let answered = registers
            .transport
            .ask_acceptor(to, self.view.fence, request, timeout)
            .await;

        let coordinator = &registers.coordinator;
        // Tell the coordinator how the call went, by which it judges the health of that node.
        match wait {
            // A forwarded command waits behind others of its keyspace, and probes judge its owner
            // meanwhile. Otherwise one keyspace's burst would make that owner count as down for
            // all.
            Some(Wait::Relay) if Instant::now() >= deadline => {}
            Some(wait) => coordinator.report_as(wait, to, &answered, asked, deadline),
            None => coordinator.report_timed(to, &answered, asked, deadline),
        }
        // The owner knows a later ring, which gossip brings to this node.
        if let Err(ReplicaError::Refused(Refusal::StaleRing { .. })) = answered {
            registers.cluster.gossip().gossip_now();
        }

        R::decode(answered?).map_err(|error| ReplicaError::Lost(error.to_string()))
    }
}
