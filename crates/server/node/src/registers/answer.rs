//! Answers the Paxos requests of proposers, as a replica (*owner*) of linearizable keys
//! (*registers*).
//!
//! A request is admitted if this node owns the partition, is not in quarantine, and is in no later
//! [`epoch`] than the sender. The acceptor then carries it out.
//!
//! The *fence* and the *epoch* of a request tell how far its sender is in membership changes. A
//! *slot* is the stored state of one key: its ballots and its value. `planted::is` enables a
//! deliberate bug, in tests only.
//!
//! Invariant: a vote leaves this node only after an fsync of all that it tells. Otherwise a crash
//! could undo a promise on which a proposer relies.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_coordinator::{Fence, Membership, Refusal, ReplicaError};
use dynamokv_handoff::repair::node::decode_request;
use dynamokv_register::{Action, Register, Request, Response, Slot};
use dynamokv_ring::PartitionId;
use dynamokv_storage::{ObjectKey, Usage, WriteSeq, planted};
use prost::Message;

use super::acceptors::epoch;
use super::fast_path::Phase;
use super::message::{Digests, Entries, PeerRequest, Subject};
use super::{Registers, ahead, fast_path, forward, lost_votes, salvage};
use crate::base::keyspaces::OTHER_INCARNATION;
use crate::base::stalled;

/// A page of a scan takes about as much work as a copy of so many bytes.
const PAGE_WORK_BYTES: usize = 128 << 10;

/// Answers the encoded request of another node.
pub(crate) async fn encoded(
    registers: &Arc<Registers>,
    fence: Fence,
    encoded: Bytes,
) -> Result<Bytes, ReplicaError> {
    let request = decode_request::<Request>(encoded.clone())?;
    // Both kinds of request arrive by the same call. One without an action is a `PeerRequest`.
    if request.action.is_none() {
        let peer_request = decode_request(encoded)?;
        return Box::pin(answer_peer_request(registers, fence, peer_request)).await;
    }

    // Boxed, so that the future of a list or of a forwarded command stays small.
    let answered = Box::pin(answer(registers, fence, &request));
    let response = match request.action {
        Some(Action::Scan(_) | Action::Forget(_)) => {
            Box::pin(registers.blocking.run(answered)).await?
        }
        _ => answered.await?,
    };
    Ok(response.encode_to_vec().into())
}

/// Answers a request that is no part of the acceptor's protocol.
async fn answer_peer_request(
    registers: &Arc<Registers>,
    fence: Fence,
    peer_request: PeerRequest,
) -> Result<Bytes, ReplicaError> {
    let ring = Arc::clone(&registers.cluster.view().current);
    let admit = |partition| admit(registers, fence, peer_request.epoch, partition);
    let vote_on = |phase, list: Entries| {
        fast_path::serve_phase(registers, fence, peer_request.epoch, phase, list.entries)
    };

    Ok(match peer_request.subject.ok_or_else(unknown)? {
        Subject::Submit(submit) => {
            let key = ObjectKey::decode(&submit.key)?;
            admit(ring.partition_of(key.token()))?;
            forward::serve(registers, &key, submit)
                .await
                .encode_to_vec()
                .into()
        }
        Subject::Reads(list) => {
            let votes = fast_path::serve_reads(registers, fence, peer_request.epoch, list.entries);
            votes.await?.encode_to_vec().into()
        }
        Subject::Prepares(list) => vote_on(Phase::Prepare, list).await?.encode_to_vec().into(),
        Subject::Accepts(list) => vote_on(Phase::Accept, list).await?.encode_to_vec().into(),
        Subject::Ahead(list) => {
            registers.cluster.fence().admit(&fence, 0)?;
            ahead::serve(registers, &list.entries)?;
            Bytes::new()
        }
        Subject::Kept(wanted) => {
            registers.cluster.fence().admit(&fence, 0)?;
            let page = salvage::serve(registers, &wanted);
            registers.blocking.run(page).await?
        }
        Subject::Lost(mut asked) => {
            for id in &asked.partitions {
                admit(PartitionId(*id))?;
            }
            asked
                .partitions
                .retain(|id| lost_votes::has_lost(registers, PartitionId(*id)));
            asked.encode_to_vec().into()
        }
        Subject::Compare(compare) if compare.partitions.is_empty() => Bytes::new(),
        Subject::Compare(compare) => {
            let digest = |id| {
                admit(id)?;
                let outline = registers.acceptor.outline(ring.as_ref(), id, None)?;
                Ok(outline.map_or(0, |outline| outline.digest))
            };
            let digests = compare.partitions.into_iter().map(PartitionId).map(digest);
            let digests = async { digests.collect::<Result<_, ReplicaError>>() };
            let digests = registers.blocking.run(digests).await?;
            Digests { digests }.encode_to_vec().into()
        }
    })
}

pub(super) fn unknown() -> ReplicaError {
    ReplicaError::Failed("this release does not know the request".to_owned())
}

/// Answers once everything that the response tells is synced, in every durability mode.
pub(super) async fn answer(
    registers: &Registers,
    fence: Fence,
    request: &Request,
) -> Result<Response, ReplicaError> {
    let (response, written) = carry_out(registers, fence, request).await?;
    await_sync(registers, written).await?;
    Ok(response)
}

/// Waits until the write on which a vote rests is synced.
pub(super) async fn await_sync(
    registers: &Registers,
    written: Option<WriteSeq>,
) -> Result<(), ReplicaError> {
    if let Some(written) = written.filter(|_| !planted::is("vote-not-synced")) {
        registers.store.wait_fsync(written).await?;
    }
    Ok(())
}

/// Returns the response, and the write that must be synced before it is sent.
async fn carry_out(
    registers: &Registers,
    fence: Fence,
    request: &Request,
) -> Result<(Response, Option<WriteSeq>), ReplicaError> {
    let acceptor = &registers.acceptor;
    let ring = || Arc::clone(&registers.cluster.view().current);
    let admit = |partition| admit(registers, fence, request.epoch, partition);

    let action = request.action.as_ref().ok_or_else(unknown)?;
    match action {
        Action::Read(proposal)
        | Action::Prepare(proposal)
        | Action::Accept(proposal)
        | Action::Splice(proposal) => {
            let key = ObjectKey::decode(&proposal.key)?;
            registers.prefetch_register(&key).await;
            if !matches!(action, Action::Read(_)) {
                // A vote that writes waits while the disk takes no writes. A read fails instead if
                // it would have to wait for such a write.
                registers.admit_copy().await?;
            } else if registers.would_stall(ring().partition_of(key.token())) {
                return Err(stalled());
            }
            vote(
                registers,
                fence,
                request.epoch,
                &key,
                action,
                proposal.ballot,
            )
        }
        Action::Scan(scan) => {
            // The wait comes first, since the groups of a catch-up all begin at once.
            registers.coordinator.pace().step(0, PAGE_WORK_BYTES).await;

            // If the sender catches up for the next ring, this node must already refuse rounds of
            // the old ring alone. A later vote could otherwise choose a value that the sender
            // misses.
            registers.cluster.check_source_of_votes(&fence)?;
            for voter_state in &scan.voter_states {
                admit(PartitionId(voter_state.partition))?;
                lost_votes::admit(registers, PartitionId(voter_state.partition))?;
            }
            Ok(acceptor.scan(ring().as_ref(), scan)?)
        }
        Action::Forget(forget) => {
            let ring = ring();
            for listed in &forget.registers {
                admit(ring.partition_of(ObjectKey::decode(&listed.key)?.token()))?;
                registers.forget(ring.as_ref(), listed)?;
            }
            Ok((Response::default(), None))
        }
    }
}

/// Reads, promises or accepts, as `action` says.
pub(super) fn vote(
    registers: &Registers,
    fence: Fence,
    senders_epoch: u64,
    key: &ObjectKey,
    action: &Action,
    ballot: u64,
) -> Result<(Response, Option<WriteSeq>), ReplicaError> {
    let partition = registers.cluster.view().current.partition_of(key.token());
    // After the loss of its disk, this node gives no vote until it knows whether most owners have
    // lost theirs too, and in that case until an operator has accepted the loss.
    lost_votes::admit(registers, partition)?;

    let usage = |slot: &Slot| Usage::of_values(key, slot.register.value());
    let mut before = Usage::default();
    let content = |slot: &Slot| (slot.register.version, slot.register.expires_ms);
    let mut content_before = None;
    let mut lacks_base = false;
    let (mut response, written) = registers.acceptor.update(partition, key, |slot| {
        before = usage(slot);
        content_before = Some(content(slot));
        admit_vote(registers, fence, senders_epoch, partition, key)?;

        Ok::<_, ReplicaError>(match action {
            Action::Prepare(_) => slot.prepare(ballot),
            Action::Accept(proposal) => slot.accept(ballot, &proposal.register),
            Action::Splice(proposal) => {
                let is_accepted = slot.accept_spliced(proposal);
                lacks_base = is_accepted.is_none();
                is_accepted == Some(true)
            }
            _ => true,
        })
    })?;
    response.lacks_base = lacks_base;

    registers
        .metadata
        .quotas
        .resized(key, before, usage(&response.slot));
    registers.ballots.see(response.slot.promised);

    // Wake the watches of the key only if its content has changed. The round of a read accepts the
    // same content again, and a wake-up for that would cause the next read.
    if content_before != Some(content(&response.slot)) {
        registers.subscribers.changed(key.token());
    }

    // The proposer needs no value if it is outbid, or has named the ballot of that value. A
    // refusal promises nothing, so it needs no sync.
    if response.is_outbid || response.slot.accepted == ballot {
        response.slot.register = Register::default();
    }
    let written = written.filter(|_| !response.is_outbid);
    Ok((response, written))
}

/// Checks that this node may vote on a key. Must run under the lock of the partition. Otherwise a
/// vote of this epoch could be stored after a scan of the next one, which would miss it; or a
/// vote from before a clear of the keyspace could follow one from after it.
pub(super) fn admit_vote(
    registers: &Registers,
    fence: Fence,
    senders_epoch: u64,
    partition: PartitionId,
    key: &ObjectKey,
) -> Result<(), ReplicaError> {
    admit(registers, fence, senders_epoch, partition)?;
    // The key must belong to the present *incarnation* of its keyspace, which a drop or a clear
    // ends.
    if registers.keyspaces.find(key.keyspace()).0.is_ne() || !registers.keyspaces.is_known() {
        return Err(ReplicaError::Failed(OTHER_INCARNATION.to_owned()));
    }
    Ok(())
}

/// Checks that this node may act as an owner of the partition for this sender.
fn admit(
    registers: &Registers,
    fence: Fence,
    senders_epoch: u64,
    partition: PartitionId,
) -> Result<(), ReplicaError> {
    let view = registers.cluster.view();
    view.fence.admit(&fence, view.required)?;
    // This node must not lag either: a sender that uses a ring beyond its next one is refused.
    registers.cluster.check_not_behind(&fence)?;
    if senders_epoch < epoch(&view) {
        let required = view.fence.change();
        return Err(Refusal::StaleRing { required }.into());
    }

    let mut rings = [Some(&view.current), view.next.as_ref()]
        .into_iter()
        .flatten();
    if registers.cluster.is_quarantined() || !rings.any(|ring| ring.owns(registers.me, partition)) {
        return Err(Refusal::NotOwner.into());
    }
    Ok(())
}
