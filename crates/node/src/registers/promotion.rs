//! The steps by which this node catches up with the other owners, and becomes a proven voter.
//!
//! 1. It raises its *generation*, and a quorum stores that. Proposers then ignore its earlier
//!    votes, which may still be on their way.
//! 2. It takes over the highest *floor* of the other owners: the promise for keys without a record.
//! 3. For each register whose chosen value it may lack, it runs a round that writes the present
//!    value again, at a ballot above every promise.
//! 4. It promotes itself, unless it has lost data again or the quorums have changed meanwhile.
//!
//! Invariant: the votes of this node count again only after it has all that a quorum had accepted
//! when the catch-up began. A majority that includes it could otherwise miss a chosen value.

use std::sync::Arc;

use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_ring::PartitionId;
use dynamokv_storage::ObjectKey;
use dynamokv_storage::planted::{self, Bug};

use super::Registers;
use super::electorate::epoch;
use super::survey::{Quorum, Reserve, Survey};

/// Runs the steps of the module for partitions that have the same owners. The caller holds
/// `catching_up`, and has read the acceptor's `losses`.
pub(super) async fn run(
    registers: &Registers,
    view: &Arc<View>,
    group: &[PartitionId],
    quorum: Quorum,
    losses: u64,
    reserve: Reserve,
) -> Result<(), ReplicaError> {
    let me = registers.me;
    let acceptor = &registers.acceptor;

    // Step 1. A first page fetches the generations that this node has used: its own disk may have
    // forgotten some, and the new one must be above them all.
    Survey::new(registers, view, group)
        .await?
        .with_quorum(quorum)
        .page(None)
        .await?;
    for id in group {
        if !acceptor.counts(*id)? {
            acceptor.raise_generation(*id)?;
        }
    }

    // Steps 2 and 3. Each page tells the others the new generation, and merges their floors.
    let mut survey = Survey::new(registers, view, group)
        .await?
        .with_quorum(quorum);
    let generations = survey.standings.iter().map(|own| own.generation(me));
    let generations: Vec<u64> = generations.collect();
    let mut after = None;
    loop {
        let page = survey.page(after).await?;
        let mut differing = Vec::new();
        for (key, slots) in page.keys.iter().filter(|(_, slots)| !page.agree(slots)) {
            // A round would serve only the owners that lag. One with a full disk would lag again
            // afterwards, while each attempt takes room on all others.
            let partition = view.current.partition_of(ObjectKey::decode(key)?.token());
            if !page.is_chosen_at(me, slots, partition, &survey.electorate.owners) {
                differing.push(key.clone());
            }
        }
        if !planted::is(Bug::CatchUpSkipped) {
            survey.rewrite_until_full(differing, reserve).await?;
        }

        // No round can rewrite a register from before its keyspace was dropped or cleared. The
        // floor takes over its promise, so that later versions of the key lie above it.
        for (_, listed) in page.keys.values().flatten() {
            let key = ObjectKey::decode(&listed.key)?;
            if registers.keyspaces.has_ended(key.keyspace()) {
                acceptor.raise_floor(view.current.partition_of(key.token()), listed.promised)?;
            }
        }

        after = page.next;
        if after.is_none() {
            break;
        }
    }

    // Step 4.
    for (id, generation) in group.iter().zip(generations) {
        if epoch(&registers.cluster.view()) != epoch(view)
            || !acceptor.promote(*id, generation, losses)?
        {
            return Err(ReplicaError::Failed(format!(
                "partition {id} has changed meanwhile"
            )));
        }
    }
    Ok(())
}
