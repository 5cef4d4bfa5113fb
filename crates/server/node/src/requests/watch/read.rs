//! The reads of a watch: the caller's own, and the *audit* after one that is behind the token.
//!
//! A read is *behind* if it is older than what the caller has [seen](super::seen). Such a read is
//! usually stale. But the cluster may also have forgotten what the caller has seen: a tombstone was
//! collected, or a write was lost. An audit tells these apart. It asks the other nodes for a copy,
//! and then reads all owners. Copies move only towards the owners, so it misses none at the nodes
//! that answer.
//!
//! A *feed* is the state that the watches of one request share, and a *wake-up* a notice that the
//! key may have changed. An *owner* is a replica. The *token* is the watch token, which records
//! what the caller has seen. A *lease* is the ttl of a linearizable key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{Failure, QuorumMode, Request, Response, Watch};
use dynamokv_coordinator::{Membership, ReplicaAnswer, ReplicaRead, ReplicaTransport, View};
use dynamokv_ring::NodeId;
use dynamokv_serve::Budget;
use dynamokv_storage::ObjectKey;
use futures_util::future::join_all;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::content::Content;
use super::feed::{Feed, Summary};
use super::seen::{Visibility, WatchToken};
use crate::NodeConfig;
use crate::objects::{Reply, parse};
use crate::repair::expiry::hidden_until_ms;
use crate::requests::Gate;

/// Longest interval between reads of a value that has outlived its expiry, as a lease may.
const OVERDUE: Duration = Duration::from_millis(100);
/// Interval between reads of a lease while this node cannot tell the time.
const WITHOUT_CLOCK: Duration = Duration::from_secs(1);
/// Number of queues in which the keyspaces wait for the throttle.
const QUEUES: usize = 32;

/// The result of a read.
pub(super) struct Reading {
    pub(super) response: Response,
    /// The token of a caller that has seen only this read.
    pub(super) seen: WatchToken,
    pub(super) visibility: Visibility,
    pub(super) summary: Summary,
    /// The version of the last write or delete of a linearizable key; 0 for any other read.
    pub(super) version: u64,
}

impl Reading {
    /// Returns whether the key has no value.
    pub(super) fn is_free(&self) -> bool {
        matches!(&self.response, Response::Values(read) if read.values.is_empty())
    }
}

/// The result of a read of all live owners.
#[derive(Clone)]
pub(super) struct Audit {
    pub(super) reading: Arc<Reading>,
    pub(super) elsewhere: Elsewhere,
}

/// Whether nodes other than those owners have a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Elsewhere {
    No,
    /// Only a member that is down may have one.
    NotOnLiveNodes,
    Perhaps,
}

/// Lets the reads of watches queue, so that many wake-ups leave room for other requests.
pub(super) struct Throttle {
    /// A keyspace has the queue that its hash selects. Only the first read of each queue waits for
    /// permits, so the keyspaces take turns.
    queues: [Mutex<()>; QUEUES],
    permits: Semaphore,
    count: usize,
    value_bytes_max: usize,
}

impl Throttle {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let count = (config.in_flight_max / 16).clamp(1, 1_024);
        Self {
            queues: Default::default(),
            permits: Semaphore::new(count),
            count,
            value_bytes_max: config.value_bytes_max,
        }
    }

    /// Waits until a read may run. Under a memory limit it takes several permits, so that the
    /// largest values of all reads fit into an eighth of that limit.
    async fn enter(&self, keyspace: &str) -> Option<SemaphorePermit<'_>> {
        let limit = Budget::of_process().memory_limit().unwrap_or(usize::MAX);
        let at_once = limit / 8 / self.value_bytes_max.max(1);
        let permits = self.count.div_ceil(at_once.max(1));

        let queue = xxh3_64(keyspace.as_bytes()) as usize % QUEUES;
        let _first = self.queues[queue].lock().await;
        self.permits.acquire_many(permits as u32).await.ok()
    }
}

/// Reads by all rules of the gate, except the quota of requests.
pub(super) async fn read(
    gate: &Gate,
    feed: &Feed,
    request: Request,
) -> Result<Arc<Reading>, Failure> {
    let core = &gate.core;
    let _permit = gate.watches.throttle.enter(request.keyspace()).await;
    gate.await_start().await?;
    gate.watches.reads.inc();

    // Counted before the read, so that a wake-up during it causes another.
    let wakes = feed.wakes();
    let (call, responder) = parse(request, core.config.value_bytes_max)?;
    let admitted = gate.admit_with(&core.cluster.view(), call, |keyspace| {
        keyspace.requests_per_second = None;
    })?;
    let incarnation = admitted.key().map_or(0, |key| key.keyspace().incarnation());
    let now_ms = || hidden_until_ms(&core.clock).ok();
    let mut visibility = Visibility {
        last_writer: admitted.is_last_writer(),
        now_ms: now_ms().unwrap_or(0),
        key_expires_ms: None,
    };

    // Boxed, so that the reads that queue at the throttle stay small.
    // For a single value, `observe` also returns its state, from which the token is made.
    let (reply, state) = Box::pin(admitted.observe()).await?;
    let version = match &reply {
        Reply::RegisterGet(read) => read.content.version,
        _ => 0,
    };
    let mut response = responder.respond(reply);
    if visibility.last_writer {
        gate.tell_clock(&mut response, true);
    }

    let Content { digest, expires_ms } = Content::of(&response);
    let due = expires_ms.map(|expires_ms| Instant::now() + time_until(expires_ms, now_ms()));
    let summary = Summary { digest, wakes, due };
    *feed.last.lock() = Some(summary);

    let mut seen = WatchToken::new(digest, incarnation, state.unwrap_or_default());
    if let Response::Elements(elements) = &response {
        visibility.key_expires_ms = elements.expires_ms;
        // A later read needs this time to tell an expired key from a stale replica.
        seen = seen.with_tombstones_seen_at(now_ms().unwrap_or(0));
    }

    Ok(Arc::new(Reading {
        response,
        seen,
        visibility,
        summary,
        version,
    }))
}

/// Returns the time until the next read of a value that expires.
fn time_until(expires_ms: u64, now_ms: Option<u64>) -> Duration {
    let Some(now_ms) = now_ms else {
        return WITHOUT_CLOCK;
    };

    // Each wait ends with a read, so a later expiry needs no exact time.
    let longest = if now_ms < expires_ms {
        2 * Watch::WAIT_MAX
    } else {
        OVERDUE
    };
    Duration::from_millis(now_ms.abs_diff(expires_ms).max(1)).min(longest)
}

/// Audits the record with this key. Returns `None` unless most of its owners are live, and
/// all of those answer.
pub(super) async fn audit(
    gate: &Gate,
    feed: &Feed,
    mut request: Request,
    key: &ObjectKey,
) -> Option<Audit> {
    let core = &gate.core;
    let key = key.clone().moved_to(core.keyspaces.present(key.keyspace()));
    let view = core.cluster.view();
    let owners = view.read_ring().owners(key.token());

    // A linearizable read is never stale, so no other node is asked. It is behind only a token from
    // another keyspace of the same name.
    let mut elsewhere = Elsewhere::No;
    if !core.keyspaces.get(key.keyspace()).linearizable {
        let live = owners
            .iter()
            .filter(|owner| view.live.contains(owner))
            .count();
        if live <= owners.len() / 2 {
            return None;
        }
        request.quorum = request.quorum.max(Some(live as u32));
        request.mode = QuorumMode::Strict;

        elsewhere = match live == owners.len() {
            true => ask_others(gate, &view, &key).await,
            false => Elsewhere::Perhaps,
        };
    }

    let reading = read(gate, feed, request).await.ok()?;
    // During a membership change, copies also move to nodes that were not asked as owners.
    if view.next.is_some() || core.cluster.fence() != view.fence {
        elsewhere = Elsewhere::Perhaps;
    }
    Some(Audit { reading, elsewhere })
}

/// Asks all nodes that do not own the key for a copy.
async fn ask_others(gate: &Gate, view: &View, key: &ObjectKey) -> Elsewhere {
    // A live node that is no member may have left, and still hand its copies over.
    let members = view.current.members().iter().map(|member| member.id);
    let nodes: BTreeSet<NodeId> = members.chain(view.live.iter().copied()).collect();
    let owners = view.read_ring().owners(key.token());
    let others = nodes.into_iter().filter(|node| !owners.contains(node));

    let _permit = gate.watches.throttle.enter(key.keyspace().as_str()).await;
    let answers = join_all(others.map(|node| ask_for_copy(gate, view, node, key))).await;
    answers.into_iter().fold(Elsewhere::No, Ord::max)
}

async fn ask_for_copy(gate: &Gate, view: &View, node: NodeId, key: &ObjectKey) -> Elsewhere {
    let core = &gate.core;
    let read = ReplicaRead {
        fence: view.fence,
        key: key.clone(),
        as_fallback: true,
        known: None,
    };

    let answer = if node == core.me {
        core.replica.read(&read)
    } else if view.live.contains(&node) {
        let timeout = Duration::from_millis(core.config.timeout_ms) / 2;
        core.transport.read(node, read, timeout).await
    } else {
        return Elsewhere::NotOnLiveNodes;
    };

    match answer {
        // An unknown state is an empty one: the node has no record of the key.
        Ok(ReplicaAnswer::Copy(copy)) if copy.state.is_unknown() => Elsewhere::No,
        _ => Elsewhere::Perhaps,
    }
}
