//! Recovers the linearizable keys (*registers*) of *orphaned* partitions: those whose replicas
//! (*owners*) are all being removed.
//!
//! Former owners [keep](super::local::release_unowned) their copies in that case, as *learners*,
//! whose votes do not count. Each new owner (*successor*) asks every remaining node, takes the copy
//! with the highest ballot, and reports that later writes may be lost. It then catches up as usual.
//!
//! `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: a round in an orphaned partition needs the answer of its own proposer, which must
//! have salvaged it. Otherwise the empty successors would agree that the key does not exist.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_coordinator::idle_timeout::call_until_stalled;
use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_gossip::{Gossip, RingState, Status};
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::{ObjectKey, planted};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;

use super::acceptors::Acceptors;
use super::message::{Kept, KeptCopy, KeptPage, Subject};
use super::scan::{TIMEOUT, has_ended};
use super::{Registers, answer, lost_votes};

/// A page ends with the copy that reaches this size.
const PAGE_BYTES: usize = 1 << 20;

/// The partitions that this node has salvaged, each with the number of the ring that lost it.
#[derive(Default)]
pub(super) struct Salvaged(Mutex<BTreeSet<(u64, PartitionId)>>);

impl Salvaged {
    /// Returns whether this node has all that is left of an orphaned partition.
    pub(super) fn includes(&self, view: &View, id: PartitionId) -> bool {
        view.next_complete
            && view
                .next
                .as_ref()
                .is_some_and(|next| next.owns(view.me, id))
            || self.0.lock().contains(&(view.fence.number, id))
    }
}

/// Salvages those of these gained partitions that are orphaned.
pub(super) async fn run(
    registers: &Registers,
    view: &Arc<View>,
    gained: &[PartitionId],
) -> Result<(), ReplicaError> {
    let removed = registers.cluster.given_up();
    let salvaged = &registers.salvaged;
    let is_due = |id: &PartitionId| {
        let mut owners = view.current.owners_of(*id).iter();
        owners.all(|owner| removed.contains(owner)) && !salvaged.includes(view, *id)
    };
    let orphaned: Vec<PartitionId> = gained.iter().copied().filter(is_due).collect();

    if !orphaned.is_empty() && registers.keyspaces.serves_linearizable() {
        let mut nodes = registers.cluster.gossip().with(|gossip| holders(gossip));
        nodes.retain(|id| {
            *id != registers.me && !removed.contains(id) && !planted::is("kept-copies-ignored")
        });
        try_join_all(
            nodes
                .iter()
                .map(|node| fetch(registers, view, *node, &orphaned)),
        )
        .await?;

        let owners = orphaned.iter().flat_map(|id| view.current.owners_of(*id));
        let reported = lost_votes::report(registers, owners.copied().collect()).await;
        reported.map_err(|error| ReplicaError::Failed(error.to_string()))?;
    }

    let mut salvaged = salvaged.0.lock();
    salvaged.retain(|(ring, _)| *ring == view.fence.number);
    salvaged.extend(orphaned.into_iter().map(|id| (view.fence.number, id)));
    Ok(())
}

/// Returns the nodes that may have a copy: those of both rings, live former joiners, and those that
/// have left the ring, which run for as long as they keep one.
fn holders(gossip: &Gossip) -> BTreeSet<NodeId> {
    let others = gossip.members().filter(|state| {
        state.profile.status == Status::Leaving
            || state.stage_mark().is_some() && gossip.is_live(state.id)
    });
    let in_rings = gossip.ring_state().into_iter().flat_map(RingState::needed);
    in_rings.chain(others.map(|state| state.id)).collect()
}

/// Takes the copies of one node that are later than this node's.
async fn fetch(
    registers: &Registers,
    view: &Arc<View>,
    from: NodeId,
    partitions: &[PartitionId],
) -> Result<(), ReplicaError> {
    let acceptors = Acceptors::without_owners(registers, Arc::clone(view));
    let mut wanted = Kept {
        partitions: partitions.iter().map(|id| id.0).collect(),
        after: None,
        until: None,
    };

    loop {
        let page = match ask(&acceptors, from, &wanted).await {
            Ok(page) => page,
            // An earlier release does not know this request.
            Err(error) if error == answer::unknown() => return Ok(()),
            Err(error) => {
                return Err(ReplicaError::Failed(format!(
                    "all replicas of some keys are removed, and {from} may have the last copies; \
                     start or remove it: {error}"
                )));
            }
        };

        for copy in &page.copies {
            take(registers, view, copy)?;
        }
        wanted.after = page.next;
        if wanted.after.is_none() {
            return Ok(());
        }
    }
}

/// Requests one page of copies.
pub(super) async fn ask(
    acceptors: &Acceptors<'_>,
    from: NodeId,
    wanted: &Kept,
) -> Result<KeptPage, ReplicaError> {
    let subject = Subject::Kept(wanted.clone());
    let peer_request = |timeout| acceptors.peer_request(from, subject, Instant::now() + timeout);
    let progress = || acceptors.registers.coordinator.last_progress(from);
    call_until_stalled(TIMEOUT, progress, peer_request).await
}

/// Stores a copy if it has a higher accepted ballot than this node's.
fn take(registers: &Registers, view: &View, copy: &KeptCopy) -> Result<(), ReplicaError> {
    let key = ObjectKey::decode(&copy.key)?;
    let id = view.current.partition_of(key.token());

    // A voter has caught up with the owners before their removal, and may have forgotten a delete.
    // `has_ended` means that the key's keyspace was dropped or cleared since.
    if has_ended(registers, &key) || registers.acceptor.is_voter(id)? {
        return Ok(());
    }

    registers.acceptor.update(id, &key, |slot| {
        if copy.slot.accepted > slot.accepted {
            slot.accepted = copy.slot.accepted;
            slot.register.clone_from(&copy.slot.register);
            slot.promised = slot.promised.max(copy.slot.promised);
        }
        Ok::<_, ReplicaError>(true)
    })?;
    Ok(())
}

/// Returns a page of this node's copies, whether it owns them or not.
pub(super) async fn serve(registers: &Registers, wanted: &Kept) -> Result<Bytes, ReplicaError> {
    let ring = Arc::clone(&registers.cluster.view().current);
    let after = wanted.after.as_ref().map(ObjectKey::decode).transpose()?;
    let first = after
        .as_ref()
        .map_or(0, |key| ring.partition_of(key.token()).0);
    let ids = wanted
        .partitions
        .iter()
        .filter(|id| (first..ring.partitions()).contains(id));
    let ids: Vec<PartitionId> = ids.copied().map(PartitionId).collect();

    let pace = registers.coordinator.pace();
    let bytes_max = pace.step_bytes(PAGE_BYTES);
    let acceptor = &registers.acceptor;
    let found = acceptor.copies(ring.as_ref(), &ids, after.as_ref(), bytes_max)?;

    let mut page = KeptPage::default();
    for (key, slot) in found {
        let encoded = key.encode();
        if wanted.until.as_ref().is_some_and(|until| encoded > until) {
            break;
        }

        page.next = Some(encoded.clone());
        if !has_ended(registers, &key) {
            page.copies.push(KeptCopy { key: encoded, slot });
        }
    }

    let encoded = page.encode_to_vec();
    pace.step(page.copies.len(), encoded.len()).await;
    Ok(encoded.into())
}
