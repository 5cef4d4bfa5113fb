//! Records in the catalog that most replicas of some linearizable keys have lost their disks. The
//! entry (the *report*) has the ids of these nodes, until an operator accepts the loss.
//!
//! The entry needs no vote, since the catalog may have lost its majority too. Of two versions of an
//! entry, the one with the higher *rank* wins. The rank is a time here, so a report also wins over
//! an earlier acceptance that its node has not seen.

use std::collections::BTreeSet;

use dynamokv_gossip::{format_ids, parse_ids};
use dynamokv_ring::NodeId;

use super::names::{ACCEPTED, Name};
use super::{COMMAND_WAIT, Metadata};
use crate::base::Base;
use crate::cluster::catalog::{Proposer, fetch};
use crate::local::admin_error::AdminError;

/// Returns the nodes whose loss is reported, and not accepted yet.
pub(crate) fn unaccepted(metadata: &Metadata) -> Option<BTreeSet<NodeId>> {
    let value = metadata.catalog.entry(&name()).value;
    parse_ids(&value.filter(|value| value != ACCEPTED)?).ok()
}

/// Adds nodes to the report, which is then durable on this node. The other members fetch it.
pub(crate) async fn report(
    base: &Base,
    metadata: &Metadata,
    mut nodes: BTreeSet<NodeId>,
) -> Result<(), dynamokv_storage::Error> {
    nodes.extend(unaccepted(metadata).unwrap_or_default());

    let proposer = Proposer::new(base, &metadata.catalog, COMMAND_WAIT);
    proposer.declare_next(&name(), next_rank(base, metadata), Some(format_ids(&nodes)));
    metadata.catalog.sync().await
}

/// Accepts the loss that is reported, and no later one.
pub(super) async fn accept(
    base: &Base,
    metadata: &Metadata,
    proposer: &mut Proposer<'_>,
) -> Result<(), AdminError> {
    fetch::catch_up(base, &metadata.catalog).await;
    check_reported(metadata)?;

    if unaccepted(metadata).is_some() {
        proposer.declare_next(
            &name(),
            next_rank(base, metadata),
            Some(ACCEPTED.to_owned()),
        );
    }
    proposer.confirm(&name(), |_, _| true).await
}

/// Fails if this node knows of no loss to accept.
pub(super) fn check_reported(metadata: &Metadata) -> Result<(), AdminError> {
    if metadata.catalog.entry(&name()).value.is_none() {
        return Err(AdminError::Precondition(format!(
            "{}: none is reported; accept one when `dynamokv status` shows it",
            Name::Loss
        )));
    }
    Ok(())
}

/// Returns the present time, or a higher rank if the entry is ahead of this node's clock.
fn next_rank(base: &Base, metadata: &Metadata) -> u64 {
    let present = metadata.catalog.entry(&name()).rank;
    base.clock.now_ms().max(present + 1)
}

fn name() -> String {
    Name::LossReport.to_string()
}
