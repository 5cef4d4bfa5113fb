//! The restart ticket proves that no other process has used this data directory, or a copy of it,
//! since its last clean stop.
//!
//! At the stop the node stores a random number with one member, and in its own data directory. At
//! the next start that member deletes the number, durably, and confirms that it was there. Only
//! then does the node continue to number its writes where it stopped. Otherwise each key gets a
//! fresh epoch.
//!
//! If that member is away, the ticket is kept, also across further starts, and redeemed when the
//! member is back: an old copy of the disk that ran alone is recognised then.
//!
//! The member is the ticket's *keeper*, and the deletion *redeems* it. A *dot* is the unique name
//! of a write, made of node, *epoch* and counter; a *position* is the epoch and counter that a key
//! has reached. `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: a ticket is redeemed at most once. So of all copies of a data directory, at most one
//! continues the numbering, and no two writes get the same dot.

use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError};
use dynamokv_ring::NodeId;
use dynamokv_rpc::PeerRequest;
use dynamokv_storage::{Batch, Error, ObjectStore, planted};
use parking_lot::Mutex;

use crate::base::Base;

/// Longest time for a member to store or delete a ticket.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Members that are asked to keep the ticket, one after the other.
const KEEPERS_TRIED: usize = 2;

/// Key in the store's metadata for the ticket of the last clean stop.
const TICKET: &str = "cluster/restart-ticket";
/// The ticket of an earlier clean stop, whose keeper has been away since.
const PENDING: &str = "cluster/restart-ticket-pending";

/// A ticket, and the member that keeps the other half.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ticket {
    pub(crate) keeper: NodeId,
    pub(crate) number: u64,
}

/// What the ticket of the last clean stop has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    /// No other process has run since.
    Redeemed,
    /// Another process has used this data directory, or a copy of it.
    Reused,
    /// There is no ticket, or its keeper has not answered.
    Missing,
}

/// Leaves a ticket with a live member, before a clean stop. Returns `None` if no member keeps one.
pub(crate) async fn leave(base: &Base) -> Option<Ticket> {
    let view = base.cluster.view();
    let members = view.current.members().iter().map(|member| member.id);
    let mut keepers: Vec<NodeId> = members
        .filter(|id| *id != base.me && view.live.contains(id))
        .collect();

    // The seed is unique to this run of the process, and no other message reveals it.
    let number = base.store.options().random_seed;
    let first = number as usize % keepers.len().max(1);
    keepers.rotate_left(first);

    for keeper in keepers.into_iter().take(KEEPERS_TRIED) {
        if !is_free(&base.store, keeper).await {
            continue;
        }
        let ticket = Ticket { keeper, number };
        if let Ok(true) = send(base, ticket, false).await {
            return Some(ticket);
        }
    }
    None
}

/// Forgets a pending ticket that this keeper holds, and returns whether it may be given a new one.
/// A keeper holds one ticket for each node, and replaces it even if its response is lost. Redeeming
/// the old ticket would fail then, and this node would take itself for an old copy.
async fn is_free(store: &ObjectStore, keeper: NodeId) -> bool {
    match load_pending(store) {
        Ok(Some(pending)) if pending.keeper == keeper => {}
        Ok(_) => return true,
        Err(_) => return false,
    }

    let mut batch = Batch::new();
    ObjectStore::stage_meta_removal(&mut batch, PENDING);
    match store.write(batch) {
        Ok(seq) => store.wait_fsync(seq).await.is_ok(),
        Err(_) => false,
    }
}

/// Redeems the ticket of the last stop. Unless that succeeds, voids the positions from which the
/// store numbers its writes.
pub(crate) async fn prove_positions(base: &Base, ticket: Option<Ticket>) -> Proof {
    let redeemed = match ticket {
        Some(ticket) => Some(redeem(base, ticket).await),
        None => None,
    };
    if let Some(Ok(true)) = redeemed {
        return Proof::Redeemed;
    }

    tracing::debug!("last clean stop not confirmed: writes get new epochs");
    if let Err(error) = base.store.void_positions() {
        // The store repeats this before its next write.
        tracing::warn!(%error, "issuing positions not invalidated yet");
    }

    // If the keeper is away, the ticket is tried again later.
    if let (Some(ticket), Some(Err(ReplicaError::Unreachable(_)))) = (ticket, &redeemed) {
        let mut batch = Batch::new();
        ObjectStore::stage_meta(&mut batch, PENDING, ticket.encode());
        write_pending(&base.store, batch);
    }
    match redeemed {
        Some(Ok(false)) => Proof::Reused,
        _ => Proof::Missing,
    }
}

/// Redeems the ticket of an earlier clean stop if its keeper is back. Returns whether it had been
/// redeemed before.
pub(crate) async fn prove_earlier_stop(base: &Base) -> bool {
    let Ok(Some(ticket)) = load_pending(&base.store) else {
        return false;
    };
    let redeemed = redeem(base, ticket).await;
    if !matches!(redeemed, Err(ReplicaError::Unreachable(_))) {
        drop_pending(&base.store);
    }
    matches!(redeemed, Ok(false))
}

async fn redeem(base: &Base, ticket: Ticket) -> Result<bool, ReplicaError> {
    send(base, ticket, true).await
}

/// Stores a ticket at its keeper, or redeems it there. Returns whether that was done, durably.
async fn send(base: &Base, ticket: Ticket, redeem: bool) -> Result<bool, ReplicaError> {
    let request = PeerRequest::RestartTicket {
        node: base.me,
        ticket: ticket.number,
        redeem,
    };
    let fence = base.cluster.fence();
    let done = base
        .transport
        .send(ticket.keeper, fence, request, ANSWER_TIMEOUT);
    done.await
}

/// Stores or redeems the ticket of another node, under the lock `tickets`. Returns whether that was
/// done, durably.
pub(crate) async fn answer(
    base: &Base,
    tickets: &Mutex<()>,
    node: NodeId,
    number: u64,
    redeem: bool,
) -> Result<bool, Error> {
    let seq = {
        // Only one of two copies of a data directory can redeem the ticket.
        let _alone = tickets.lock();
        if redeem && kept(&base.store, node)? != Some(number) {
            return Ok(false);
        }
        if redeem && planted::is("ticket-redeemed-twice") {
            return Ok(true);
        }

        let mut batch = Batch::new();
        stage_kept(&mut batch, node, (!redeem).then_some(number));
        base.store.write(batch)?
    };
    base.store.wait_fsync(seq).await?;
    Ok(true)
}

/// Loads the ticket of the last clean stop.
pub(crate) fn load(store: &ObjectStore) -> Result<Option<Ticket>, Error> {
    Ok(Ticket::decode(&store.meta_get(TICKET)?.unwrap_or_default()))
}

/// Adds the ticket to the batch of a clean stop, or deletes the previous one.
pub(crate) fn stage(batch: &mut Batch, ticket: Option<Ticket>) {
    match ticket {
        Some(ticket) => ObjectStore::stage_meta(batch, TICKET, ticket.encode()),
        None => ObjectStore::stage_meta_removal(batch, TICKET),
    }
}

impl Ticket {
    fn encode(self) -> [u8; 16] {
        let both = u128::from(self.keeper.0) << 64 | u128::from(self.number);
        both.to_be_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let both = u128::from_be_bytes(bytes.try_into().ok()?);
        Some(Self {
            keeper: NodeId((both >> 64) as u64),
            number: both as u64,
        })
    }
}

fn load_pending(store: &ObjectStore) -> Result<Option<Ticket>, Error> {
    Ok(Ticket::decode(
        &store.meta_get(PENDING)?.unwrap_or_default(),
    ))
}

/// Deletes the ticket of an earlier clean stop, for a node whose data is in doubt anyway.
pub(crate) fn drop_pending(store: &ObjectStore) {
    let mut batch = Batch::new();
    ObjectStore::stage_meta_removal(&mut batch, PENDING);
    write_pending(store, batch);
}

/// Writes without a sync: a lost ticket is no reason to doubt the data.
fn write_pending(store: &ObjectStore, batch: Batch) {
    if let Err(error) = store.write(batch) {
        tracing::warn!(%error, "restart ticket not saved");
    }
}

/// The ticket that another node has left with this one.
fn kept(store: &ObjectStore, node: NodeId) -> Result<Option<u64>, Error> {
    let kept = store.meta_get(&entry_of(node))?;
    Ok(kept.and_then(|kept| kept.as_ref().try_into().ok().map(u64::from_be_bytes)))
}

/// Stores or deletes the ticket of another node.
fn stage_kept(batch: &mut Batch, node: NodeId, number: Option<u64>) {
    let entry = entry_of(node);
    match number {
        Some(number) => ObjectStore::stage_meta(batch, &entry, number.to_be_bytes()),
        None => ObjectStore::stage_meta_removal(batch, &entry),
    }
}

fn entry_of(node: NodeId) -> String {
    format!("restart-ticket/{node}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let golden = *b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02";
        let ticket = Ticket {
            keeper: NodeId(1),
            number: 2,
        };

        assert_eq!(ticket.encode(), golden);
        assert_eq!(Ticket::decode(&golden), Some(ticket));
    }
}
