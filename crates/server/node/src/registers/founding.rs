//! Lets the first linearizable keyspace of a cluster start while a member is away.
//!
//! A replica (*owner*) is a *learner*, whose votes do not count, until a *catch-up* with the other
//! owners makes it a *voter*. The *catalog* has the keyspaces that the members have agreed on. A
//! *loss* is any demotion of this node to a learner, and an *incarnation* is one numbered life of a
//! keyspace. `promotion` explains generations and floors.
//!
//! Before the first linearizable keyspace all owners are learners, so a catch-up needs all of them:
//! none can tell from its own disk that it has forgotten no vote. But the catalog can.
//!
//! 1. The node notes its view and its number of losses.
//! 2. It fetches the catalog from enough members to meet every majority. If no linearizable
//!    keyspace is open then, and no keyspace has a proposal, each incarnation in which this node
//!    will ever vote opens after step 1.
//! 3. It catches up with a majority of the owners, learners too, for generations and floors.
//!
//! Invariant: the node has lost nothing since a moment at which there was nothing to remember. A
//! member that comes after the opening fails step 2, and stays a learner until it has caught up.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_ring::{NodeId, PartitionId};

use super::acceptors::Acceptors;
use super::scan::{Quorum, Reserve, for_each_group, groups};
use super::{Registers, promotion};

/// Makes this node a voter wherever a majority of the owners is `answering`. Returns `false`, and
/// does nothing, if a linearizable keyspace is open.
pub(crate) async fn run(
    registers: &Registers,
    answering: BTreeSet<NodeId>,
) -> Result<bool, ReplicaError> {
    if registers.keyspaces.serves_linearizable() {
        return Ok(false);
    }
    let _alone = registers.catching_up.lock().await;

    // Step 1.
    let losses = registers.acceptor.losses();
    let view = &Arc::new(View {
        live: Arc::new(answering),
        ..View::clone(&registers.cluster.view())
    });

    // Step 2.
    if !is_pending(registers).await? {
        return Ok(false);
    }

    // Step 3. Partitions that this node gains are included, since the membership change may have
    // passed its catch-up while there was no keyspace.
    let lacks_vote = |id: &PartitionId| {
        view.takes_writes(registers.me, view.current.range_of(*id).first)
            && !registers.acceptor.counts(*id).unwrap_or(false)
    };
    let mut groups = groups(view, view.current.partition_ids().filter(lacks_vote));
    groups.retain(|group| {
        let acceptors = Acceptors::new(registers, Arc::clone(view), group[0]);
        acceptors.owners.could_decide(&acceptors.live())
    });

    let promote = |group: Vec<PartitionId>| async move {
        promotion::run(
            registers,
            view,
            &group,
            Quorum::OfOwners,
            losses,
            Reserve::Kept,
        )
        .await
    };
    for_each_group(groups, promote).await?;
    Ok(true)
}

/// Returns whether no linearizable keyspace has opened on any node.
async fn is_pending(registers: &Registers) -> Result<bool, ReplicaError> {
    let metadata = &registers.metadata;
    if registers.keyspaces.serves_linearizable() || !metadata.catalog.exists() {
        return Ok(false);
    }

    // Proposals are read first, since one can become an entry at any time.
    let is_keyspace = |name: &String| KeyspaceSettings::keyspace_of(name).is_some();
    if !metadata.fetch_catalog(registers).await
        || metadata.catalog.proposed().iter().any(is_keyspace)
    {
        let reason = "the catalog does not show yet whether a linearizable keyspace is open";
        return Err(ReplicaError::Failed(reason.to_owned()));
    }
    Ok(!registers.keyspaces.serves_linearizable())
}
