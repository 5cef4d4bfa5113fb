//! Checks whether the data that a membership change moves fits on the disks.
//!
//! A *shortage* is a node that would receive more than its free space. Sizes are estimated from a
//! sample, so a shortage is *clear* only if it exceeds the sampling error.

use dynamokv_rpc::operator::Shortage;
use dynamokv_rpc::pb::{Member, PlannedShare};

use super::console::cluster;
use crate::args::SpaceArgs;
use crate::error::{Error, Result};
use crate::node::Connect;

/// The shortages for which a command refuses its change.
#[derive(Clone, Copy)]
enum Refuses {
    None,
    /// Those that the error of the sample cannot explain. The change can be cancelled.
    Clear,
    All,
}

/// How a command treats a lack of free space.
pub(super) struct SpaceCheck<'a> {
    connect: &'a Connect,
    refuses: Refuses,
    /// The free space of the node that the command is about to start.
    new_node_free_bytes: Option<u64>,
}

impl<'a> SpaceCheck<'a> {
    /// Returns a check that never refuses.
    pub(super) fn warning(connect: &'a Connect) -> Self {
        Self {
            connect,
            refuses: Refuses::None,
            new_node_free_bytes: None,
        }
    }

    /// Returns a check that refuses clear shortages, unless `--ignore-space` is given.
    pub(super) fn refusing(connect: &'a Connect, args: &SpaceArgs) -> Self {
        Self::unless_ignored(connect, Refuses::Clear, args.ignore_space)
    }

    /// Returns a check that refuses any shortage, for a change that cannot be cancelled.
    pub(super) fn for_good(connect: &'a Connect, ignores_space: bool) -> Self {
        Self::unless_ignored(connect, Refuses::All, ignores_space)
    }

    fn unless_ignored(connect: &'a Connect, refuses: Refuses, ignores_space: bool) -> Self {
        Self {
            refuses: if ignores_space {
                Refuses::None
            } else {
                refuses
            },
            ..Self::warning(connect)
        }
    }

    pub(super) fn with_new_node(self, new_node_free_bytes: Option<u64>) -> Self {
        Self {
            new_node_free_bytes,
            ..self
        }
    }

    /// Returns the nodes that are known to lack free space for their shares.
    pub(super) async fn shortages(
        &self,
        members: &[Member],
        shares: &[PlannedShare],
    ) -> Result<Vec<Shortage>> {
        let mut shortages = cluster(self.connect)?.shortages(members, shares).await;

        // The new node does not run yet, so it cannot be asked for its free space.
        let is_new = |share: &&PlannedShare| members.iter().all(|of| of.node != share.node);
        if let Some((share, free_bytes)) = shares.iter().find(is_new).zip(self.new_node_free_bytes)
        {
            shortages.extend(Shortage::of(
                "the new node",
                share.bytes_in,
                free_bytes,
                None,
            ));
        }
        Ok(shortages)
    }

    /// Fails if the command must not go on with these shortages.
    pub(super) fn admit(&self, shortages: &[Shortage]) -> Result<()> {
        let hint = match self.refuses {
            Refuses::Clear if shortages.iter().any(Shortage::is_clear) => {
                "add nodes, enlarge the disks or delete data first; or pass --ignore-space, and \
                 run `dynamokv cancel` if a disk fills"
            }
            Refuses::All if !shortages.is_empty() => {
                "ask for fewer replicas, enlarge the disks, or start new nodes with `dynamokv \
                 replace`; --ignore-space skips this check, but a removal cannot be cancelled"
            }
            _ => return Ok(()),
        };

        let each: Vec<String> = shortages.iter().map(Shortage::to_string).collect();
        let message = format!("the change does not fit: {}", each.join("; "));
        Err(Error::Refused(message).with_hint(hint))
    }
}
