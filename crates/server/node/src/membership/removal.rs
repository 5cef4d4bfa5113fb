//! Requests the removal of a dead node: for an operator, for a program that embeds the node, or for
//! [`auto_removal`](super::auto_removal).
//!
//! The request is gossiped and saved, and a later membership change carries it out. `planted::is`
//! enables a deliberate bug, in tests only.

use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;

use super::{advice, cancel};
use crate::base::saved_state::{self, SavedRemovals};
use crate::local::admin_error::AdminError;
use crate::local::audience::Audience;
use crate::registers::{Registers, lost_votes};

/// The options of a removal.
pub(crate) struct Removal<'a> {
    pub(crate) registers: &'a Registers,
    /// Accepts that no majority remains, of the members or of the replicas of linearizable keys.
    pub(crate) without_majority: bool,
    /// Who reads a refusal.
    pub(crate) audience: Audience,
}

impl Removal<'_> {
    /// Completes when the request is durable. A membership change then carries it out.
    pub(crate) async fn request(&self, node: NodeId) -> Result<(), AdminError> {
        self.test_disk().await?;

        // A node that was only joining is out once its join is withdrawn. If gossip has never heard
        // of that node, there is no member left to remove.
        let was_joining = self.end_join(node).await?;
        let gossip = self.registers.cluster.gossip();
        if was_joining && gossip.with(|gossip| gossip.member(node).is_none()) {
            return Ok(());
        }

        let ask = |gossip: &mut Gossip| {
            match self.without_majority || planted::is("loss-accepted-unasked") {
                true => gossip.request_removal_without_majority(node),
                false => gossip.request_removal(node),
            }?;
            if planted::is("removals-checked-apart") {
                gossip.request_removal_without_majority(node)?;
            }
            Ok(())
        };
        self.record(ask).await
    }

    /// Saves the earlier requests again. A gossiped removal cannot be withdrawn, so a disk that
    /// takes no writes must fail the request before that.
    pub(crate) async fn test_disk(&self) -> Result<(), AdminError> {
        let gossip = self.registers.cluster.gossip();
        let earlier = gossip.with(|gossip| SavedRemovals::of(gossip));
        self.save(&earlier).await
    }

    /// Withdraws the node's join, if the membership change in progress would add the node and can
    /// still be aborted; see [`cancel::before_removal`]. Returns whether it has withdrawn a join.
    ///
    /// That edits the catalog, which takes the votes of a majority. With `without_majority`, a
    /// failed vote is no error, and the result is `false`.
    pub(crate) async fn end_join(&self, node: NodeId) -> Result<bool, AdminError> {
        match cancel::before_removal(self.registers, &self.registers.metadata, node).await {
            Err(error) if !self.without_majority => Err(AdminError::Unknown(format!(
                "{error}; wait for these members or start them, and remove only those that are \
                 lost for good"
            ))),
            voted => Ok(voted.unwrap_or(false)),
        }
    }

    /// Makes a request to gossip, and completes when that is durable.
    pub(crate) async fn record(
        &self,
        ask: impl FnOnce(&mut Gossip) -> Result<(), dynamokv_gossip::Error>,
    ) -> Result<(), AdminError> {
        let cluster = &self.registers.cluster;
        let gossip = cluster.gossip();
        let asked = gossip.with(|gossip| ask(gossip).map(|()| SavedRemovals::of(gossip)));
        let asked = asked.map_err(|error| {
            let reason = advice::on_refusal(&error, self.audience);
            AdminError::Precondition(cluster.with_names(&reason))
        })?;

        // If the removals take most replicas of a partition, writes to linearizable keys may be
        // lost, which is reported to operators. That comes first: it needs the present ring, which
        // the removal may replace during any wait.
        if self.without_majority {
            let reported = lost_votes::report_removals(self.registers).await;
            reported.map_err(|error| AdminError::Failed(error.to_string()))?;
        }

        // The request is saved before the answer, so that a restart continues with it.
        self.save(&asked).await?;
        cluster.refresh();
        gossip.gossip_now();
        Ok(())
    }

    async fn save(&self, removals: &SavedRemovals) -> Result<(), AdminError> {
        let saved = saved_state::save_removals(&self.registers.store, removals).await;
        saved.map_err(|error| AdminError::Failed(error.to_string()))
    }
}
