//! Reads and deletes this node's own records of linearizable keys (*registers*), without asking any
//! other node.
//!
//! To *release* a partition is to delete its registers and become a *learner* there: a replica
//! whose votes do not count. `planted::is` enables a deliberate bug, in tests only.

use std::collections::BTreeSet;

use dynamokv_coordinator::{Membership, ReplicaState, View};
use dynamokv_ring::{NodeId, PartitionId, TokenRange};
use dynamokv_storage::planted;
use dynamokv_storage::{Error, Keyspace, ObjectKey, State};

use super::Registers;
use super::requests::content_of;

/// Releasing the registers of a partition takes about as much work as a copy of so many bytes.
const RELEASE_BYTES: usize = 64 << 10;

/// Returns the value that this node has accepted last, which a majority may not have.
pub(crate) fn own_copy(registers: &Registers, key: &ObjectKey) -> Result<ReplicaState, Error> {
    let partition = registers.cluster.view().current.partition_of(key.token());
    let state = match registers.acceptor.read(partition, key)?.register {
        register if register.version == 0 => State::new(),
        register => content_of(register).into_state(),
    };
    // The mark would mean that this node holds the key as a hint, which a register never is.
    let marked = false;
    Ok(ReplicaState { state, marked })
}

/// Deletes the registers of partitions that this node does not own in the current ring, and makes it
/// a learner there. Must not run once the node has acknowledged an open change.
///
/// A change finishes only after a majority of the successors has caught up, or all that are not
/// being removed. In the second case the records stay, for a [salvage](super::salvage). Returns
/// whether any do.
pub(crate) fn release_unowned(registers: &Registers) -> Result<bool, Error> {
    let view = registers.cluster.view();
    let removals = registers.cluster.gossip().with(|gossip| gossip.removals());
    let has_any = registers.store.has_registers(TokenRange::ALL)?;
    // A node that has no registers and was never a voter has nothing to give up.
    if !has_any && !registers.acceptor.was_promoted()? {
        return Ok(false);
    }

    let mut keeps_any = false;
    for id in unowned(&view) {
        let has_records = has_any && registers.store.has_registers(view.current.range_of(id))?;
        keeps_any |= release(registers, &view, id, has_records, &removals)?;
    }
    Ok(keeps_any)
}

/// As [`release_unowned`], at the pace of background work. Leaves the rest when `view` is outdated.
pub(crate) async fn release_unowned_slowly(
    registers: &Registers,
    view: &View,
) -> Result<bool, Error> {
    let is_outdated = || {
        let now = registers.cluster.view();
        now.next.is_some() || now.fence.number != view.fence.number
    };
    let has_any = registers.store.has_registers(TokenRange::ALL)?;

    for id in unowned(view).filter(|_| has_any) {
        if registers.store.has_registers(view.current.range_of(id))? {
            registers.coordinator.pace().step(0, RELEASE_BYTES).await;

            // Wait for a catch-up that is under way: a release counts as a loss of votes, which
            // would make it fail.
            let _alone = registers.catching_up.lock().await;
            if is_outdated() {
                return Ok(true);
            }

            let removals = registers.cluster.gossip().with(|gossip| gossip.removals());
            release(registers, view, id, true, &removals)?;
        }
    }
    release_unowned(registers)
}

fn unowned(view: &View) -> impl Iterator<Item = PartitionId> {
    let ring = &view.current;
    ring.partition_ids().filter(|id| !ring.owns(view.me, *id))
}

/// Releases one partition. Returns whether its records stay.
fn release(
    registers: &Registers,
    view: &View,
    id: PartitionId,
    has_records: bool,
    removals: &BTreeSet<NodeId>,
) -> Result<bool, Error> {
    let owners = view.current.owners_of(id);
    let remaining = owners.iter().filter(|owner| !removals.contains(owner));
    let has_majority = remaining.count() * 2 > owners.len() || planted::is("last-copy-released");

    let is_kept = has_records && !has_majority;
    if is_kept {
        registers.acceptor.demote(id, None)?;
    } else {
        let span = has_records.then(|| view.current.range_of(id).into());
        registers.acceptor.release(id, span)?;
    }
    Ok(is_kept)
}

/// Deletes the registers of some keyspaces, and returns their number.
pub(crate) async fn purge(
    registers: &Registers,
    is_purged: impl Fn(&Keyspace) -> bool,
) -> Result<u64, Error> {
    let acceptor = &registers.acceptor;
    let view = registers.cluster.view();
    let ring = view.current.as_ref();

    // Wait for votes that were admitted before the purge began, or the listing would miss them.
    acceptor.barrier();
    if !registers.store.has_registers(TokenRange::ALL)? {
        return Ok(0);
    }

    let partitions: Vec<PartitionId> = ring.partition_ids().collect();
    let mut records = 0;
    let mut after = None::<ObjectKey>;
    loop {
        let from = after
            .as_ref()
            .map_or(0, |key| ring.partition_of(key.token()).0);
        let page = acceptor.list(ring, &partitions[from as usize..], after.as_ref())?;
        for listed in &page.listed {
            if is_purged(after.insert(ObjectKey::decode(&listed.key)?).keyspace()) {
                registers.forget(ring, listed)?;
                records += 1;
            }
        }

        if !page.more {
            return Ok(records);
        }
        tokio::task::yield_now().await;
    }
}
