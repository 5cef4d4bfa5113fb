//! Checks whether the data of a membership change fits on the disks.

use dynamokv_rpc::operator::Shortage;
use dynamokv_rpc::pb::{Member, PlannedShare};

use super::console::cluster;
use crate::args::RoomArgs;
use crate::error::{Error, Result};
use crate::node::Connect;

/// How a command treats a lack of room.
pub(super) struct RoomCheck<'a> {
    connect: &'a Connect,
    refuses: bool,
    /// The free space of the node that the command is about to start.
    new_node_free_bytes: Option<u64>,
}

impl<'a> RoomCheck<'a> {
    pub(super) fn warning(connect: &'a Connect) -> Self {
        Self {
            connect,
            refuses: false,
            new_node_free_bytes: None,
        }
    }

    pub(super) fn refusing(connect: &'a Connect, args: &RoomArgs) -> Self {
        Self {
            refuses: !args.ignore_space,
            ..Self::warning(connect)
        }
    }

    pub(super) fn with_new_node(self, new_node_free_bytes: Option<u64>) -> Self {
        Self {
            new_node_free_bytes,
            ..self
        }
    }

    /// Returns the nodes that are known to lack room for their shares.
    pub(super) async fn shortages(
        &self,
        members: &[Member],
        shares: &[PlannedShare],
    ) -> Result<Vec<Shortage>> {
        let mut shortages = cluster(self.connect)?.shortages(members, shares).await;

        let is_new = |share: &&PlannedShare| members.iter().all(|of| of.node != share.node);
        if let Some((share, free_bytes)) = shares.iter().find(is_new).zip(self.new_node_free_bytes)
        {
            shortages.extend(Shortage::of("the new node", share.bytes_in, free_bytes));
        }
        Ok(shortages)
    }

    /// Fails if the command must not go on with these shortages.
    pub(super) fn admit(&self, shortages: &[Shortage]) -> Result<()> {
        if !self.refuses || !shortages.iter().any(Shortage::is_clear) {
            return Ok(());
        }

        let each: Vec<String> = shortages.iter().map(Shortage::to_string).collect();
        let message = format!("the change does not fit: {}", each.join("; "));
        Err(Error::Refused(message).with_hint(
            "add nodes, enlarge the disks or delete data first; or pass --ignore-space, and run \
             `dynamokv cancel` if a disk fills",
        ))
    }
}
