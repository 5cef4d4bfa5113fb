//! Makes this node a voter in partitions that it gains, or of which it may have lost something.
//!
//! 1. A quorum learns its new generation, which voids its earlier votes that are still on their way.
//! 2. It takes over their floors.
//! 3. A round writes each register again whose ballots differ, above every promise.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_ring::PartitionId;
use dynamokv_storage::planted::{self, Bug};

use super::next_turn;
use super::peers::{epoch, sorted_owners};
use super::survey::{Survey, groups};
use crate::health::problems::Kind;
use crate::node::core::NodeCore;
use crate::transport::Transport;

const RETRY: Duration = Duration::from_millis(500);
const SUBJECT: &str = "linearizable keys";

/// Catches up whenever this node is a learner in one of its partitions.
pub(super) async fn run<T: Transport>(core: &NodeCore<T>) {
    loop {
        next_turn(core, core.config.gossip_interval()).await;
        let view = core.cluster.view();
        if let Err(error) = catch_up(core, &view, behind(core, &view)).await {
            tracing::debug!(%error, "registers not caught up");
        }
    }
}

/// Returns the partitions in which this node should vote and does not. O(partitions).
pub(crate) fn behind<T: Transport>(core: &NodeCore<T>, view: &View) -> Vec<PartitionId> {
    if !core.features.keyspaces.has_linearizable() {
        return Vec::new();
    }
    let is_behind = |id: &PartitionId| {
        let token = view.current.range_of(*id).first;
        let votes = || core.registers.acceptor.is_voter(*id).unwrap_or(false);
        view.answers(token) && view.takes_writes(core.me, token) && !votes()
    };
    view.current.partition_ids().filter(is_behind).collect()
}

/// Completes when a majority of the next ring has every register of the partitions that this node
/// shares with other owners than before. Owners that stay do this too: there may be no new one.
pub(crate) async fn with_next_ring<T: Transport>(core: &NodeCore<T>) {
    while core.features.keyspaces.has_linearizable() {
        let view = core.cluster.view();
        let (current, Some(next)) = (view.current.as_ref(), view.next.as_deref()) else {
            break;
        };
        let changed = next.partition_ids().filter(|id| {
            next.owns(core.me, *id) && sorted_owners(current, *id) != sorted_owners(next, *id)
        });
        match catch_up(core, &view, changed.collect()).await {
            Ok(()) => break,
            Err(error) => core.problems.set(Kind::Transfers, SUBJECT, error),
        }
        tokio::time::sleep(RETRY).await;
    }
    core.problems.clear(Kind::Transfers, SUBJECT);
}

async fn catch_up<T: Transport>(
    core: &NodeCore<T>,
    view: &Arc<View>,
    partitions: Vec<PartitionId>,
) -> Result<(), ReplicaError> {
    let mut result = Ok(());
    for group in groups(view, partitions) {
        result = catch_up_group(core, view, &group).await.and(result);
    }
    result
}

async fn catch_up_group<T: Transport>(
    core: &NodeCore<T>,
    view: &Arc<View>,
    group: &[PartitionId],
) -> Result<(), ReplicaError> {
    let _alone = core.registers.catching_up.lock().await;
    let (me, acceptor) = (core.me, &core.registers.acceptor);
    let losses = acceptor.losses();
    let mut survey = Survey::new(core, view, group)?;
    // The others know which generations this node has used.
    survey.page(None).await?;
    let mut generations = Vec::new();
    for standing in &mut survey.standings {
        let generation = standing.generation(me) + u64::from(!standing.is_voter);
        standing.generations.insert(me.0, generation);
        generations.push(generation);
    }
    let mut after = None;
    loop {
        let page = survey.page(after).await?;
        let differing = page.keys.iter().filter(|(_, slots)| !page.agree(slots));
        let differing = differing.map(|(key, _)| key.clone()).collect();
        if !planted::is(Bug::CatchUpSkipped) {
            survey.rewrite(differing).await?;
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    for (id, generation) in group.iter().zip(generations) {
        if epoch(&core.cluster.view()) != epoch(view)
            || !acceptor.promote(*id, generation, losses)?
        {
            return Err(ReplicaError::Failed(format!(
                "partition {id} has changed meanwhile"
            )));
        }
    }
    Ok(())
}
