//! The admin commands of a `ChangeDriver`: take this node out of the ring, or remove a dead one.
//! Each only gossips and saves a request, which the driver's loop then turns into a membership
//! change.

use tokio::time::{sleep_until, timeout};

use super::{ChangeDriver, Departure};
use crate::{ChangeError, ChangeHost, Gossip, NodeId, Status};

impl<H: ChangeHost> ChangeDriver<H> {
    /// Asks to take this node out of the ring. Completes when the request is durable; the leave ends
    /// with [`run`](Self::run), also after a restart.
    ///
    /// # Errors
    /// This node is no member, or fewer members would stay than a majority of the copies of a key.
    pub async fn leave(&self) -> Result<(), ChangeError> {
        self.gossip.with(|gossip| {
            match gossip.local().profile.status {
                Status::Leaving | Status::Left => return Ok(()),
                _ => self.check_member(gossip)?,
            }

            let removals = gossip.removals();
            let stays = |id: &NodeId| {
                let is_leaving = gossip.status_of(*id) == Some(Status::Leaving);
                *id != gossip.id() && !is_leaving && !removals.contains(id)
            };
            if let Some(ring) = gossip.ring_state().map(|ring_state| &ring_state.current) {
                let quorum = ring.replicas / 2 + 1;
                if ring.ids().filter(stays).count() < quorum {
                    return Err(ChangeError::TooFewMembers(quorum));
                }
            }
            Ok(gossip.set_status(Status::Leaving)?)
        })?;

        self.gossip.gossip_now();
        self.save(None).await
    }

    /// Declares a member or a joiner dead, which cannot be undone. Completes when the request is
    /// durable. The node leaves [`members`](Self::members) when its partitions have new copies.
    ///
    /// It waits for up to 50 gossip intervals until the node counts as down, and for as long after
    /// the start of this node.
    ///
    /// # Errors
    /// The node is live or unknown, this node is no member, or no
    /// [majority](crate::RingMembers::keeps_majority_without) of the members would remain.
    pub async fn remove(&self, id: NodeId) -> Result<(), ChangeError> {
        self.gossip.with(|gossip| self.check_member(gossip))?;

        // A node that has just started takes all others for down.
        let detection = self.detection_time();
        sleep_until(self.started + detection).await;
        let is_down = async {
            while self
                .gossip
                .with(|gossip| id != gossip.id() && gossip.is_live(id))
            {
                self.pause().await;
            }
        };
        let is_down = timeout(detection, is_down).await;
        is_down.map_err(|_| ChangeError::Live(id))?;

        self.gossip.with(|gossip| gossip.request_removal(id))?;
        self.gossip.gossip_now();
        self.save(None).await
    }

    fn check_member(&self, gossip: &Gossip) -> Result<(), ChangeError> {
        match self.own_status(gossip) {
            Status::Up | Status::Leaving => Ok(()),
            status => Err(ChangeError::NotMember(status)),
        }
    }

    /// Returns the status that this node gossips, or `Removing` once the others have dropped it.
    pub(super) fn own_status(&self, gossip: &Gossip) -> Status {
        match *self.departure.borrow() {
            Some(Departure::Removed) => Status::Removing,
            _ => gossip.local().profile.status,
        }
    }
}
