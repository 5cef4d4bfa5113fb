//! The usual read of a register: an owner has its own copy confirmed, together with other reads.
//!
//! 1. The owner casts a [read vote](dynamokv_register::Acceptor::read_vote) of its own.
//! 2. It adds the key to the open list for each *witness*: the other owners that a majority needs.
//! 3. A list is sent once no other task is ready, and the witness returns a read vote for each key.
//! 4. If all votes are equal, a majority has accepted the owner's copy, which is the answer.
//!
//! Any other read is left to a [proposer](super::proposer): at a node that is no owner, during a
//! membership change, or after a vote that differs, is missing or is slow.
//!
//! Invariant: a key joins only a list that has not been sent, so each vote is cast after its read
//! began, and under the view in which that chose its witnesses.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Answer, AnswerKind, Fence, Membership, ReplicaError, View};
use dynamokv_register::ReadVote;
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::planted::{self, Bug};
use dynamokv_storage::{ObjectKey, RecordKind, Usage};
use parking_lot::Mutex;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout};

use super::Registers;
use super::answer::admit_vote;
use super::electorate::{Electorate, epoch, order_live};
use super::message::{Confirm, Digests, Subject};
use super::requests::Found;
use crate::local::prefetch::BATCH_WAIT_MAX;

/// A list is full at so many keys, or bytes of keys.
const KEYS_MAX: usize = 128;
const KEY_BYTES_MAX: usize = 32 << 10;
/// A witness that has failed gets no list for so long. It may be of an earlier release.
const PAUSE: Duration = Duration::from_secs(1);

/// Why a read is left to a proposer.
pub(super) enum Unconfirmed {
    /// There are too few equal votes.
    NoMajority,
    /// A witness has failed or is slow, so the read should not depend on it again.
    NoAnswer,
}

/// What this node has for each witness.
#[derive(Default)]
pub(super) struct Witnesses(Mutex<BTreeMap<NodeId, Witness>>);

#[derive(Default)]
struct Witness {
    latest: Option<Arc<List>>,
    paused_until: Option<Instant>,
}

struct List {
    view: Arc<View>,
    /// `None` once it is sent.
    keys: Mutex<Option<Keys>>,
    /// A digest for each key; none if the witness has failed.
    votes: SetOnce<Vec<u64>>,
}

#[derive(Default)]
struct Keys {
    encoded: Vec<Bytes>,
    bytes: usize,
}

/// The place of a key in a list.
struct Entry {
    list: Arc<List>,
    index: usize,
}

/// Returns this node's copy of a register, if it is the chosen one. It may have expired.
pub(super) async fn read(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    deadline: Instant,
) -> Result<Found, Unconfirmed> {
    let view = registers.cluster.view();
    let now = Instant::now();
    // A proposer must still have time after a slow witness.
    if view.next.is_some() || deadline < now + 2 * registers.slow() {
        return Err(Unconfirmed::NoMajority);
    }

    let partition = view.current.partition_of(key.token());
    let owners = view.current.owners_of(partition);
    let live = order_live(registers, &view, owners.to_vec());
    let majority = live.get(..owners.len() / 2 + 1);
    let witnesses = majority.and_then(|majority| majority.strip_prefix(&[registers.me]));
    let witnesses = witnesses.ok_or(Unconfirmed::NoMajority)?;
    let own = vote(registers, view.fence, epoch(&view), partition, key);
    let own = own.ok_or(Unconfirmed::NoMajority)?;

    let join = |node: &NodeId| join(registers, &view, *node, key.encode(), now);
    let entries: Option<Vec<Entry>> = witnesses.iter().map(join).collect();
    for Entry { list, index } in entries.ok_or(Unconfirmed::NoMajority)? {
        let theirs = list.votes.wait().await.get(index);
        let is_equal = *theirs.ok_or(Unconfirmed::NoAnswer)? == own.digest.get();
        if !is_equal && !planted::is(Bug::WitnessIgnored) {
            return Err(Unconfirmed::NoMajority);
        }
    }

    // The memory budget learns the sizes of values from their reads too.
    let usage = Usage::of_values(key, own.register.value());
    registers.metadata.quotas.resized(key, usage, usage);
    Ok(Found {
        register: own.register,
        answers: answers(owners, &live, 1 + witnesses.len()),
        proposer: registers.me,
    })
}

/// Returns the answers of the owners, of whose live ones the first `voters` have voted.
fn answers(owners: &[NodeId], live: &[NodeId], voters: usize) -> Vec<Answer> {
    let answer = |&node: &NodeId| {
        let kind = match live.iter().position(|live| *live == node) {
            Some(at) if at < voters => AnswerKind::Replica,
            Some(_) => AnswerKind::Silent,
            None => AnswerKind::Down,
        };
        Answer { node, kind }
    };

    let mut answers: Vec<Answer> = owners.iter().map(answer).collect();
    answers.sort_unstable_by_key(|answer| answer.node);
    answers
}

/// Adds a key to the open list of a witness, or to a new one. Returns `None` during its pause.
fn join(
    registers: &Arc<Registers>,
    view: &Arc<View>,
    node: NodeId,
    key: Bytes,
    now: Instant,
) -> Option<Entry> {
    let mut witnesses = registers.witnesses.0.lock();
    let witness = witnesses.entry(node).or_default();
    if witness.paused_until > Some(now) {
        return None;
    }

    if let Some(list) = &witness.latest
        && Arc::ptr_eq(&list.view, view)
        && let Some(keys) = &mut *list.keys.lock()
        && keys.encoded.len() < KEYS_MAX
        && keys.bytes < KEY_BYTES_MAX
    {
        let list = Arc::clone(list);
        let index = keys.push(key);
        return Some(Entry { list, index });
    }

    let mut keys = Keys::default();
    let index = keys.push(key);
    let list = Arc::new(List {
        view: Arc::clone(view),
        keys: Mutex::new(Some(keys)),
        votes: SetOnce::new(),
    });
    witness.latest = Some(Arc::clone(&list));
    drop(witnesses);

    // A task of its own, so that no reader that stalls or goes away holds up the others.
    tokio::spawn(send(Arc::clone(registers), node, Arc::clone(&list)));
    Some(Entry { list, index })
}

impl Keys {
    /// Returns the index of the key.
    fn push(&mut self, key: Bytes) -> usize {
        self.bytes += key.len();
        self.encoded.push(key);
        self.encoded.len() - 1
    }
}

async fn send(registers: Arc<Registers>, to: NodeId, list: Arc<List>) {
    tokio::task::yield_now().await;
    let keys = list.keys.lock().take().unwrap_or_default().encoded;

    let electorate = Electorate::without_owners(&registers, Arc::clone(&list.view));
    let subject = Subject::Confirm(Confirm { keys });
    // The call ends long before this, so its silence does not mark the witness as down.
    let deadline = Instant::now() + registers.slow() + PAUSE;
    let asked = pin!(electorate.question::<Digests>(to, subject, deadline));
    let answered = timeout(registers.slow(), asked).await;
    if answered.is_err() {
        registers.cluster.suspect(to);
    }

    let votes = answered.ok().and_then(Result::ok);
    if votes.is_none() {
        let mut witnesses = registers.witnesses.0.lock();
        witnesses.entry(to).or_default().paused_until = Some(Instant::now() + PAUSE);
    }
    // No other task sets them.
    let _ = list.votes.set(votes.unwrap_or_default().digests);
}

/// Answers a list, as a witness.
pub(super) async fn serve(
    registers: &Registers,
    fence: Fence,
    senders_epoch: u64,
    list: Confirm,
) -> Result<Digests, ReplicaError> {
    let keys = list.keys.iter().map(ObjectKey::decode);
    let keys: Vec<ObjectKey> = keys.collect::<Result<_, _>>()?;
    let is_loaded = match registers.begin_prefetch(RecordKind::Register, &keys) {
        Some(prefetch) => timeout(BATCH_WAIT_MAX, prefetch).await.is_ok(),
        None => true,
    };

    let view = registers.cluster.view();
    let digest = |key: &ObjectKey| {
        if !is_loaded && !registers.store.is_cached(RecordKind::Register, key) {
            return 0;
        }
        let partition = view.current.partition_of(key.token());
        vote(registers, fence, senders_epoch, partition, key).map_or(0, |vote| vote.digest.get())
    };
    let digests = keys.iter().map(digest).collect();
    Ok(Digests { digests })
}

/// A failure is left for the proposer to find and report.
fn vote(
    registers: &Registers,
    fence: Fence,
    senders_epoch: u64,
    partition: PartitionId,
    key: &ObjectKey,
) -> Option<ReadVote> {
    let admit = || admit_vote(registers, fence, senders_epoch, partition, key);
    registers.acceptor.read_vote(partition, key, admit).ok()?
}
