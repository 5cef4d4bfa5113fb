//! The fast path of linearizable keys (*registers*): the usual read, and the usual two phases of a
//! round of Paxos. Their messages to each other replica (*owner*) are batched in
//! [lists](super::lists).
//!
//! An owner casts its own vote, and gets the [digests](dynamokv_register::ReadVote::digest) of the
//! votes of other owners. If those of a majority are equal, these are proven voters that have
//! accepted the same ballot, so its value is chosen. In phase 1 an owner gives a digest only if it
//! has the value that the proposer has, so no value travels.
//!
//! All else is left to the [proposer](super::proposer), which asks again for whole votes: at a node
//! that is no owner, in a membership change, and if votes differ, are missing or are slow. Asking
//! again is safe, since owners must bear duplicates of any message.
//!
//! A *digest* is a hash of a vote. A *proven voter* is an owner that has caught up since its last
//! start, and so has forgotten no vote. The *horizon* of a register is the version above which it
//! remembers all writes, for their retries. `planted::is` enables a deliberate bug, in tests only.

use std::num::NonZeroU64;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use dynamokv_coordinator::{Answer, AnswerKind, Fence, Membership, ReplicaError, View};
use dynamokv_handoff::repair::node::decode_request;
use dynamokv_register::{Action, Proposal, ReadVote, Slot, StoredVote};
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::{ObjectKey, RecordKind, Usage, planted};
use futures_util::future::OptionFuture;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use prost::Message;
use tokio::time::{Instant, timeout, timeout_at};

use super::Registers;
use super::acceptors::{Nodes, epoch, order_live};
use super::answer::{admit_vote, await_sync, vote};
use super::lists::{self, Kind, PendingVote};
use super::message::Digests;
use super::requests::{Found, Wanted};
use crate::local::prefetch::BATCH_WAIT_MAX;

/// Why a read is left to a proposer.
pub(super) enum Undecided {
    /// There are too few equal votes.
    NoMajority,
    /// An owner has failed or is slow, so the read should not depend on it again.
    NoAnswer,
}

#[derive(Clone, Copy)]
pub(super) enum Phase {
    /// The proposal has the ballot and the horizon of the proposer's value, without the rest.
    Prepare,
    Accept,
}

/// The owners of a key that can take the fast path.
struct Voters<'a> {
    all: &'a [NodeId],
    /// This node first, and at least a majority.
    live: Nodes,
    majority: usize,
    now: Instant,
}

impl<'a> Voters<'a> {
    /// Returns `None` in a membership change, if time is short, if this node is no owner, or if no
    /// majority is live.
    fn of(
        registers: &Registers,
        view: &'a View,
        key: &ObjectKey,
        deadline: Instant,
    ) -> Option<Self> {
        let now = Instant::now();
        if view.next.is_some() || !has_time(registers, now, deadline) {
            return None;
        }

        let partition = view.current.partition_of(key.token());
        let all = view.current.owners_of(partition);
        let live = order_live(registers, view, all);
        let majority = all.len() / 2 + 1;
        (live.len() >= majority && live[0] == registers.me).then_some(Self {
            all,
            live,
            majority,
            now,
        })
    }

    /// Returns the answers as a proposer would list them.
    fn answers(&self, has_voted: impl Fn(NodeId) -> bool) -> Vec<Answer> {
        let answer = |&node: &NodeId| {
            let kind = if has_voted(node) {
                AnswerKind::Replica
            } else if self.live.contains(&node) {
                AnswerKind::Silent
            } else {
                AnswerKind::Down
            };
            Answer { node, kind }
        };

        let mut answers: Vec<Answer> = self.all.iter().map(answer).collect();
        answers.sort_unstable_by_key(|answer| answer.node);
        answers
    }
}

/// Returns whether a proposer would still have time after a slow owner.
fn has_time(registers: &Registers, now: Instant, deadline: Instant) -> bool {
    now + 2 * registers.slow() <= deadline
}

/// Returns this node's copy of a register, if it is the chosen one. It may have expired.
pub(super) async fn read(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    deadline: Instant,
    wanted: Wanted,
) -> Result<Found, Undecided> {
    let view = registers.cluster.view();
    let voters = Voters::of(registers, &view, key, deadline).ok_or(Undecided::NoMajority)?;
    let reader = Reader {
        registers,
        view: &view,
        fence: view.fence,
        senders_epoch: epoch(&view),
    };
    let own = match reader.cached_vote(key) {
        Poll::Ready(vote) => vote.and_then(StoredVote::decode),
        Poll::Pending => {
            registers.prefetch_register(key).await;
            reader
                .vote(key)
                .filter(|_| has_time(registers, Instant::now(), deadline))
        }
    };
    let own = own.ok_or(Undecided::NoMajority)?;

    // A bare majority suffices. This node is the first of them, and has voted already.
    let asked = &voters.live[..voters.majority];
    let pending_votes = key.with_encoded(|key| {
        lists::add(registers, &view, Kind::Reads, &asked[1..], key, voters.now)
    });
    for pending_vote in pending_votes.ok_or(Undecided::NoMajority)? {
        let digest = pending_vote.digest().await.ok_or(Undecided::NoAnswer)?;
        if digest != own.digest.get() && !planted::is("digest-ignored") {
            return Err(Undecided::NoMajority);
        }
    }

    // Nothing has changed size. The call only tells the memory budget how large this value is, from
    // which it predicts the size of replies.
    let usage = Usage::of_values(key, own.register.value());
    registers.metadata.quotas.resized(key, usage, usage);
    Ok(Found {
        register: own.register,
        answers: match wanted {
            Wanted::Value => Vec::new(),
            Wanted::ValueAndAnswers => voters.answers(|node| asked.contains(&node)),
        },
        proposer: registers.me,
    })
}

/// Sends a proposal to all live owners. Returns their answers if a majority has granted it.
pub(super) async fn run_phase(
    registers: &Arc<Registers>,
    view: &Arc<View>,
    key: &ObjectKey,
    phase: Phase,
    proposal: Proposal,
    deadline: Instant,
) -> Option<Vec<Answer>> {
    let voters = Voters::of(registers, view, key, deadline)?;
    if proposal.register.body.as_ref().map_or(0, Bytes::len) > lists::BYTES_MAX {
        return None;
    }

    let kind = match phase {
        Phase::Prepare => Kind::Prepares,
        Phase::Accept => Kind::Accepts,
    };
    let entry = proposal.encode_to_vec();
    let pending_votes = lists::add(registers, view, kind, &voters.live[1..], &entry, voters.now)?;
    let theirs = |pending_vote: PendingVote| async move {
        (
            pending_vote.to,
            pending_vote.digest().await.and_then(NonZeroU64::new),
        )
    };
    let theirs: FuturesUnordered<_> = pending_votes.into_iter().map(theirs).collect();
    let own = pin!(stream::once(async {
        let digests = vote_on_all(registers, view.fence, epoch(view), phase, [(key, proposal)]);
        let digest = digests.await.ok().and_then(|mut digests| digests.pop());
        (registers.me, digest.and_then(NonZeroU64::new))
    }));

    let mut arriving = stream::select(own, theirs);
    let tally = async {
        // Waiting on after a vote that differs would add to the wait of the proposer.
        let (first, digest) = arriving.next().await?;
        let digest = digest?;
        let mut voted = Vec::with_capacity(voters.majority);
        voted.push(first);
        while voted.len() < voters.majority {
            let (node, other) = arriving.next().await?;
            voted.push((other? == digest).then_some(node)?);
        }
        Some(voters.answers(|node| voted.contains(&node)))
    };
    timeout_at(voters.now + registers.slow(), tally)
        .await
        .ok()?
}

/// Answers a list of encoded keys.
pub(super) async fn serve_reads(
    registers: &Registers,
    fence: Fence,
    senders_epoch: u64,
    entries: Vec<Bytes>,
) -> Result<Digests, ReplicaError> {
    let reader = Reader {
        registers,
        view: &registers.cluster.view(),
        fence,
        senders_epoch,
    };

    // 0 stands for no vote.
    let mut digests = vec![0; entries.len()];
    let mut missing = Vec::new();
    for (entry, digest) in entries.iter().zip(&mut digests) {
        let key = ObjectKey::decode(entry)?;
        match reader.cached_vote(&key) {
            Poll::Ready(vote) => *digest = vote.map_or(0, |vote| vote.digest.get()),
            Poll::Pending => missing.push((key, digest)),
        }
    }

    // Wait briefly for the records that the cache lacks. Those that are late get no vote.
    let prefetch = registers.begin_prefetch(RecordKind::Register, missing.iter().map(|it| &it.0));
    let is_loaded = match prefetch {
        Some(prefetch) => timeout(BATCH_WAIT_MAX, prefetch).await.is_ok(),
        None => true,
    };
    for (key, digest) in missing {
        if is_loaded || registers.store.is_cached(RecordKind::Register, &key) {
            *digest = reader.vote(&key).map_or(0, |vote| vote.digest.get());
        }
    }
    Ok(Digests { digests })
}

/// Answers a list of encoded proposals.
pub(super) async fn serve_phase(
    registers: &Registers,
    fence: Fence,
    senders_epoch: u64,
    phase: Phase,
    entries: Vec<Bytes>,
) -> Result<Digests, ReplicaError> {
    let mut keys = Vec::with_capacity(entries.len());
    let mut proposals = Vec::with_capacity(entries.len());
    for entry in entries {
        let proposal = decode_request::<Proposal>(entry)?;
        keys.push(ObjectKey::decode(&proposal.key)?);
        proposals.push(proposal);
    }

    OptionFuture::from(registers.begin_prefetch(RecordKind::Register, &keys)).await;
    let proposals = keys.iter().zip(proposals);
    let digests = vote_on_all(registers, fence, senders_epoch, phase, proposals).await?;
    Ok(Digests { digests })
}

/// Votes on the proposals, and returns the digests after one sync. A refusal or failure is left for
/// the proposer to find and report.
async fn vote_on_all<'a>(
    registers: &Registers,
    fence: Fence,
    senders_epoch: u64,
    phase: Phase,
    proposals: impl IntoIterator<Item = (&'a ObjectKey, Proposal)>,
) -> Result<Vec<u64>, ReplicaError> {
    // Wait while the disk takes no writes.
    registers.admit_copy().await?;

    let mut last_write = None;
    let digest = |(key, proposal): (&ObjectKey, Proposal)| {
        let ballot = proposal.ballot;
        let base = proposal.base;
        let horizon = proposal.register.horizon;
        let action = match phase {
            Phase::Prepare => Action::Prepare(proposal),
            Phase::Accept => Action::Accept(proposal),
        };
        let Ok((response, written)) = vote(registers, fence, senders_epoch, key, &action, ballot)
        else {
            return 0;
        };
        last_write = last_write.max(written);

        // Among slots without a value, phase 2 must continue from the highest horizon.
        let is_expected = |slot: &Slot| match phase {
            Phase::Prepare => slot.accepted == base && slot.register.horizon <= horizon,
            Phase::Accept => true,
        };
        let digest = response.digest().filter(|_| is_expected(&response.slot));
        digest.map_or(0, NonZeroU64::get)
    };
    let digests = proposals.into_iter().map(digest).collect();

    await_sync(registers, last_write).await?;
    Ok(digests)
}

/// Casts this node's votes in the reads of one sender. A failure is left for the proposer to find
/// and report.
struct Reader<'a> {
    registers: &'a Registers,
    view: &'a View,
    fence: Fence,
    senders_epoch: u64,
}

impl Reader<'_> {
    fn cached_vote(&self, key: &ObjectKey) -> Poll<Option<StoredVote>> {
        // A read must not wait for a write that hangs on the disk, so this node gives no vote then.
        if self.registers.would_stall(self.partition(key)) {
            return Poll::Ready(None);
        }

        let acceptor = &self.registers.acceptor;
        let vote = acceptor.cached_vote(self.partition(key), key, || self.admit(key));
        vote.unwrap_or(Poll::Ready(None))
    }

    fn vote(&self, key: &ObjectKey) -> Option<ReadVote> {
        let acceptor = &self.registers.acceptor;
        let vote = acceptor.read_vote(self.partition(key), key, || self.admit(key));
        vote.ok()?
    }

    fn admit(&self, key: &ObjectKey) -> Result<(), ReplicaError> {
        let partition = self.partition(key);
        admit_vote(
            self.registers,
            self.fence,
            self.senders_epoch,
            partition,
            key,
        )
    }

    fn partition(&self, key: &ObjectKey) -> PartitionId {
        self.view.current.partition_of(key.token())
    }
}
