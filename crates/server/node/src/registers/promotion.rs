//! The steps by which this node catches up with the other replicas (*owners*) of linearizable keys
//! (*registers*). It then is a *proven voter*, whose votes count towards a majority. `catch_up`
//! decides when to take them.
//!
//! 1. It raises its *generation*, and a quorum stores that. Proposers then ignore its earlier
//!    votes, which may still be on their way.
//! 2. It takes over the highest *floor* of the other owners: the promise for keys without a record.
//! 3. It lists the registers of the partitions whose [digests](super::digests) differ. A learner
//!    [copies](super::copies) the chosen values that it lacks. For each other register that it may
//!    lack, it runs a round that writes the present value again, at a ballot above every promise.
//! 4. It promotes itself, unless it has lost data again or the quorums have changed meanwhile.
//!
//! A *learner* is an owner that is new or has lost data. A value is *chosen* once a quorum has
//! accepted it. `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: the votes of this node count again only after it has all that a quorum had accepted
//! when the catch-up began. A majority that includes it could otherwise miss a chosen value.

use std::sync::Arc;

use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_ring::PartitionId;
use dynamokv_storage::ObjectKey;
use dynamokv_storage::planted;

use super::acceptors::epoch;
use super::copies::Copies;
use super::page::ballots_at;
use super::scan::{Quorum, Reserve, Scan};
use super::{Registers, digests};

/// Runs the steps of the module for partitions that have the same owners. The caller holds
/// `catching_up`, and has read `losses`, the number of demotions so far. A further one voids the
/// catch-up.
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
    Scan::new(registers, view, group)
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
    let mut scan = Scan::new(registers, view, group).await?.with_quorum(quorum);
    let generations = scan.voter_states.iter().map(|own| own.generation(me));
    let generations: Vec<u64> = generations.collect();
    let differing = digests::differing(&mut scan, group).await?;
    if !differing.is_empty() {
        let scan = Scan::new(registers, view, &differing).await?;
        compare(scan.with_quorum(quorum), reserve).await?;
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

/// Gives this node all that the other owners list.
async fn compare(mut scan: Scan<'_>, reserve: Reserve) -> Result<(), ReplicaError> {
    let registers = scan.acceptors.registers;
    let ring = Arc::clone(&scan.acceptors.view.current);
    let mut after = None;

    loop {
        let page = scan.page(after.clone()).await?;
        let mut copies = Copies::after(after);
        let mut unsettled = Vec::new();

        for (encoded, slots) in &page.keys {
            let key = ObjectKey::decode(encoded)?;
            let partition = ring.partition_of(key.token());

            // No round can rewrite a register from before its keyspace was dropped or cleared. The
            // floor takes over its promise, so that later versions of the key lie above it.
            if registers.keyspaces.has_ended(key.keyspace()) {
                for (_, listed) in slots {
                    registers.acceptor.raise_floor(partition, listed.promised)?;
                }
            } else if !page.agree(slots) {
                // The ballots are *settled* if a quorum has them, and no owner has a higher one. A
                // learner copies such a value. If this node has it already, a round would serve
                // only the owners that lag: one with a full disk would lag again afterwards, while
                // each attempt takes space. All other keys get a round.
                let settled = page.settled(slots, partition, &scan.acceptors.owners);
                let expected = match settled {
                    Some(slot) if slot == ballots_at(registers.me, slots) => continue,
                    Some(slot) => registers.acceptor.expect_copy(partition, &slot)?,
                    None => None,
                };
                match expected {
                    Some(expected) => copies.want(encoded.clone(), expected, slots),
                    None => unsettled.push(encoded.clone()),
                }
            }
            copies.pass(encoded);
        }

        if !planted::is("catch-up-skipped") {
            unsettled.extend(copies.fetch(&scan, reserve).await?);
            scan.rewrite_until_full(unsettled, reserve).await?;
        }

        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}
