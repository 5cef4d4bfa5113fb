//! Batches the Paxos reads, prepares and accepts of linearizable keys that go to another replica
//! (*owner*). A batch is a *list*, and the owner answers each of its entries by a *digest*: a hash
//! of its vote.
//!
//! Requests of all connections add their entries to the open list. While requests overlap, it is
//! sent once no other task is ready, so that they share one call, one timer and one wait for a sync.
//!
//! Invariant: an entry joins only a list that has not been sent, and that has the same *view* of
//! the cluster. So its vote is cast after its request began, and under the rings by which that
//! request chose the owners.

use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dynamokv_coordinator::quorum::Wait;
use dynamokv_coordinator::{Membership, View};
use dynamokv_ring::NodeId;
use dynamokv_rpc::Linger;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout_at};

use super::Registers;
use super::acceptors::Acceptors;
use super::message::{Digests, Entries, Subject};

/// A list is full at so many entries or bytes.
const ENTRIES_MAX: usize = 128;
pub(super) const BYTES_MAX: usize = 32 << 10;
const BUFFER_BYTES: usize = 4 << 10;
/// An owner that has failed or was slow gets no list for so long. It may be of an earlier release.
const PAUSE: Duration = Duration::from_secs(1);

/// Reads have lists of their own, since they wait for no sync. `Ahead` announces the keys that a
/// Redis pipeline is about to write, and gets no digests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Reads,
    Prepares,
    Accepts,
    Ahead,
}

/// The latest list for each other node and kind.
#[derive(Default)]
pub(super) struct Lists(Mutex<BTreeMap<(NodeId, Kind), Recipient>>);

#[derive(Default)]
struct Recipient {
    latest: Option<Arc<List>>,
    paused_until: Option<Instant>,
    /// Room for the next entries, which so share an allocation.
    buffer: BytesMut,
    linger: Linger,
}

struct List {
    view: Arc<View>,
    /// Whether it waits for the entries of other tasks.
    lingers: bool,
    /// `None` once it is sent.
    unsent: Mutex<Option<Unsent>>,
    /// One for each entry; none if the owner has failed.
    digests: SetOnce<Vec<u64>>,
}

struct Unsent {
    entries: Vec<Bytes>,
    bytes: usize,
}

/// An entry that was added to a list, by which its request waits for the answer.
pub(super) struct PendingVote {
    pub(super) to: NodeId,
    list: Arc<List>,
    index: usize,
}

/// One for each other owner.
type PendingVotes = SmallVec<PendingVote, 2>;

impl PendingVote {
    /// Returns the digest of the vote, or 0 for none. Returns `None` if the owner has failed, is
    /// quiet, or has not answered within `slow-ms`.
    pub(super) async fn digest(&self) -> Option<u64> {
        self.list.digests.wait().await.get(self.index).copied()
    }
}

/// Adds an entry to the list for each node. Adds none if one of them has a pause.
pub(super) fn add(
    registers: &Arc<Registers>,
    view: &Arc<View>,
    kind: Kind,
    nodes: &[NodeId],
    entry: &[u8],
    now: Instant,
) -> Option<PendingVotes> {
    let mut votes = PendingVotes::new();
    let mut recipients = registers.lists.0.lock();
    let paused_until = |node: &NodeId| recipients.get(&(*node, kind))?.paused_until;
    if nodes.iter().any(|node| paused_until(node) > Some(now)) {
        return None;
    }

    for &to in nodes {
        let recipient = recipients.entry((to, kind)).or_default();
        votes.push(recipient.add(view, to, entry));
    }
    drop(recipients);

    // A task for each new list, so that no request that stalls or goes away holds up the others.
    for first in votes.iter().filter(|vote| vote.index == 0) {
        let list = Arc::clone(&first.list);
        tokio::spawn(send(Arc::clone(registers), first.to, kind, list));
    }
    Some(votes)
}

impl Recipient {
    fn add(&mut self, view: &Arc<View>, to: NodeId, entry: &[u8]) -> PendingVote {
        if self.buffer.capacity() < entry.len() {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES.max(entry.len()));
        }
        self.buffer.extend_from_slice(entry);
        let entry = self.buffer.split().freeze();

        let is_unanswered = |list: &Arc<List>| !list.digests.initialized();
        if self.latest.as_ref().is_some_and(is_unanswered) {
            self.linger.note_overlap();
        }

        if let Some(list) = &self.latest
            && Arc::ptr_eq(&list.view, view)
            && let Some(unsent) = &mut *list.unsent.lock()
            && unsent.entries.len() < ENTRIES_MAX
            && unsent.bytes < BYTES_MAX
        {
            let list = Arc::clone(list);
            let index = unsent.entries.len();
            unsent.bytes += entry.len();
            unsent.entries.push(entry);
            return PendingVote { to, list, index };
        }

        let unsent = Unsent {
            bytes: entry.len(),
            entries: vec![entry],
        };
        let list = Arc::new(List {
            view: Arc::clone(view),
            lingers: self.linger.next_message(),
            unsent: Mutex::new(Some(unsent)),
            digests: SetOnce::new(),
        });
        self.latest = Some(Arc::clone(&list));
        PendingVote { to, list, index: 0 }
    }
}

/// Sends a list, and hands the digests to the requests that wait for them.
async fn send(registers: Arc<Registers>, to: NodeId, kind: Kind, list: Arc<List>) {
    if list.lingers {
        tokio::task::yield_now().await;
    }
    let unsent = list.unsent.lock().take();
    let entries = unsent.map(|unsent| unsent.entries).unwrap_or_default();
    let subject = match kind {
        Kind::Reads => Subject::Reads(Entries { entries }),
        Kind::Prepares => Subject::Prepares(Entries { entries }),
        Kind::Accepts => Subject::Accepts(Entries { entries }),
        Kind::Ahead => Subject::Ahead(Entries { entries }),
    };

    // The call is given up before its deadline, so that a slow owner does not count as down.
    let now = Instant::now();
    let slow_at = now + registers.slow();
    let acceptors = Acceptors::without_owners(&registers, Arc::clone(&list.view));
    let mut asked = pin!(acceptors.peer_request::<Digests>(to, subject, slow_at + PAUSE));

    // Most answers arrive before the first check. Only after it does this task watch whether the
    // owner is *quiet*: it has sent nothing for a few of its usual round trips.
    let check_at = slow_at.min(registers.coordinator.first_check(now));
    let mut answered = timeout_at(check_at, &mut asked).await;
    if answered.is_err() {
        answered = tokio::select! {
            biased;
            answered = timeout_at(slow_at, asked) => answered,
            never = release_if_quiet(&registers, to, kind, &list, now) => never,
        };
    }
    if answered.is_err() {
        registers.cluster.suspect(to);
    }

    let votes = answered.ok().and_then(Result::ok);
    if votes.is_none() {
        let mut recipients = registers.lists.0.lock();
        recipients.entry((to, kind)).or_default().paused_until = Some(Instant::now() + PAUSE);
    }
    // The reads of a quiet owner may have gone on already.
    let _ = list.digests.set(votes.unwrap_or_default().digests);
}

/// Lets the reads of a list ask the other owners once its recipient is quiet. The two phases have
/// asked all owners already.
async fn release_if_quiet(
    registers: &Registers,
    to: NodeId,
    kind: Kind,
    list: &List,
    asked: Instant,
) -> ! {
    let coordinator = &registers.coordinator;
    let wait = match kind {
        Kind::Reads | Kind::Ahead => Wait::Read,
        Kind::Prepares | Kind::Accepts => Wait::Write,
    };
    coordinator.until_quiet(to, wait, asked).await;

    // Asking a further owner is a *hedge*, of which only so many are allowed in a given time.
    if kind == Kind::Reads && coordinator.silences().take_hedge(Instant::now().into_std()) {
        // Only this task sets them.
        let _ = list.digests.set(Vec::new());
    }
    pending().await
}
