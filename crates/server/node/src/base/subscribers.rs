//! The replica's side of watches: which nodes wait for changes of its keys. A node *subscribes* to
//! the ring tokens of the keys that it watches, and gets a *wake-up* when a record there changes.
//! Nothing is stored on disk.
//!
//! All subscriptions of a node share one lease, which each of its messages renews. The answer has
//! the number of that lease. Another number than before tells the node that its subscriptions were
//! lost, by a restart or by silence.
//!
//! Invariant: while a lease lasts, each change of a subscribed token is followed by an acknowledged
//! wake-up.
//!
//! `planted::is` enables a deliberate bug in tests, and is false otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::planted;
use foldhash::fast::FixedState;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::Notify;
use tokio::time::Instant;

const LEASE: Duration = Duration::from_secs(10);
const SHARDS: usize = 32;

/// Changes the subscriptions of a node, and renews their lease.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Subscribe {
    #[prost(fixed64, tag = "1")]
    pub(crate) from: u64,
    /// Another session than before begins without subscriptions.
    #[prost(fixed64, tag = "2")]
    pub(crate) session: u64,
    /// Rises within a session from 1, so that a late message has no effect.
    #[prost(uint64, tag = "3")]
    pub(crate) sequence: u64,
    #[prost(fixed64, repeated, tag = "4")]
    pub(crate) added: Vec<u64>,
    #[prost(fixed64, repeated, tag = "5")]
    pub(crate) removed: Vec<u64>,
}

/// The tokens at which records have changed.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WakeUp {
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) tokens: Vec<u64>,
}

/// The subscriptions at this replica.
#[derive(Default)]
pub(crate) struct Subscribers {
    leases: Mutex<BTreeMap<NodeId, Lease>>,
    index: Index,
    /// Notified when a wake-up is due, or a lease begins.
    pub(crate) work: Notify,
}

struct Lease {
    number: u64,
    session: u64,
    sequence: u64,
    renewed: Instant,
    tokens: BTreeSet<u64>,
    /// The tokens of the next wake-up.
    changed: BTreeSet<u64>,
    /// Whether a wake-up is on its way. Changes share the next one meanwhile.
    is_waking: bool,
}

impl Subscribers {
    /// Notes a change that reads can see. Without subscriptions it costs one atomic load.
    #[inline]
    pub(crate) fn changed(&self, token: Token) {
        if self.index.contains(token.0) && !planted::is("wake-up-lost") {
            self.note(token.0);
        }
    }

    #[cold]
    fn note(&self, token: u64) {
        for lease in self.leases.lock().values_mut() {
            if lease.tokens.contains(&token) {
                lease.changed.insert(token);
            }
        }
        self.work.notify_one();
    }

    /// Applies a message, and returns the number of its lease. A lease that begins now gets the
    /// number `unused`.
    pub(crate) fn subscribe(&self, message: Subscribe, unused: u64, now: Instant) -> u64 {
        let from = NodeId(message.from);
        let mut leases = self.leases.lock();
        self.end_if(&mut leases, |node, lease| {
            node == from && lease.session != message.session
        });

        let lease = leases.entry(from).or_insert_with(|| {
            self.work.notify_one();
            Lease {
                number: unused,
                session: message.session,
                sequence: 0,
                renewed: now,
                tokens: BTreeSet::new(),
                changed: BTreeSet::new(),
                is_waking: false,
            }
        });
        if message.sequence <= lease.sequence {
            return lease.number;
        }

        lease.sequence = message.sequence;
        lease.renewed = now;
        for token in message.added {
            if lease.tokens.insert(token) {
                self.index.add(token);
            }
        }
        for token in message.removed {
            lease.changed.remove(&token);
            if lease.tokens.remove(&token) {
                self.index.remove(token);
            }
        }
        lease.number
    }

    /// Returns the wake-ups to send. The caller reports the [end](Self::woken) of each.
    pub(crate) fn due(&self) -> Vec<(NodeId, WakeUp)> {
        let mut due = Vec::new();
        for (node, lease) in self.leases.lock().iter_mut() {
            if !lease.is_waking && !lease.changed.is_empty() {
                lease.is_waking = true;
                let tokens = Vec::from_iter(std::mem::take(&mut lease.changed));
                due.push((*node, WakeUp { tokens }));
            }
        }
        due
    }

    /// Ends a wake-up. The tokens that were not acknowledged are due again.
    pub(crate) fn woken(&self, node: NodeId, unacknowledged: &[u64]) {
        if let Some(lease) = self.leases.lock().get_mut(&node) {
            lease.is_waking = false;
            lease.changed.extend(unacknowledged);
        }
    }

    /// Ends the leases that were not renewed.
    pub(crate) fn expire(&self, now: Instant) {
        self.end_if(&mut self.leases.lock(), |_, lease| {
            now >= lease.renewed + LEASE
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.leases.lock().is_empty()
    }

    fn end_if(&self, leases: &mut BTreeMap<NodeId, Lease>, ends: impl Fn(NodeId, &Lease) -> bool) {
        leases.retain(|node, lease| {
            let has_ended = ends(*node, lease);
            if has_ended {
                for token in &lease.tokens {
                    self.index.remove(*token);
                }
            }
            !has_ended
        });
    }
}

/// The number of subscriptions of each token, so that a write of another one takes no common lock.
#[derive(Default)]
struct Index {
    total: AtomicUsize,
    shards: [Mutex<Counts>; SHARDS],
}

type Counts = std::collections::HashMap<u64, usize, FixedState>;

impl Index {
    #[inline]
    fn contains(&self, token: u64) -> bool {
        self.total.load(SeqCst) > 0 && self.shard(token).contains_key(&token)
    }

    fn add(&self, token: u64) {
        *self.shard(token).entry(token).or_default() += 1;
        self.total.fetch_add(1, SeqCst);
    }

    fn remove(&self, token: u64) {
        let mut shard = self.shard(token);
        if let Some(count @ 2..) = shard.remove(&token) {
            shard.insert(token, count - 1);
        }
        self.total.fetch_sub(1, SeqCst);
    }

    fn shard(&self, token: u64) -> MutexGuard<'_, Counts> {
        self.shards[token as usize % SHARDS].lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(session: u64, sequence: u64, added: &[u64], removed: &[u64]) -> Subscribe {
        Subscribe {
            from: 1,
            session,
            sequence,
            added: added.to_vec(),
            removed: removed.to_vec(),
        }
    }

    fn due_after(subscribers: &Subscribers, changed: &[u64]) -> Vec<u64> {
        for token in changed {
            subscribers.changed(Token(*token));
        }
        let due = subscribers.due().into_iter();
        due.flat_map(|(_, wake_up)| wake_up.tokens).collect()
    }

    #[test]
    fn changes_share_a_wake_up_and_stay_due_until_it_is_acknowledged() {
        let subscribers = Subscribers::default();
        subscribers.subscribe(message(1, 1, &[7, 8], &[]), 1, Instant::now());

        assert_eq!(due_after(&subscribers, &[7, 7, 9]), [7]);
        assert!(due_after(&subscribers, &[8]).is_empty());
        subscribers.woken(NodeId(1), &[7]);
        assert_eq!(due_after(&subscribers, &[]), [7, 8]);
        subscribers.woken(NodeId(1), &[]);
        assert!(due_after(&subscribers, &[]).is_empty());
    }

    #[test]
    fn subscriptions_are_lost_only_with_the_number_of_their_lease() {
        let subscribers = Subscribers::default();
        let now = Instant::now();
        assert_eq!(subscribers.subscribe(message(1, 2, &[7], &[]), 1, now), 1);
        assert_eq!(subscribers.subscribe(message(1, 1, &[], &[7]), 2, now), 1);
        assert_eq!(due_after(&subscribers, &[7]), [7], "the removal was late");

        assert_eq!(subscribers.subscribe(message(2, 1, &[8], &[]), 3, now), 3);
        assert_eq!(due_after(&subscribers, &[7, 8]), [8]);

        subscribers.expire(now + LEASE);
        assert_eq!(subscribers.index.total.load(SeqCst), 0);
        assert_eq!(subscribers.subscribe(message(2, 2, &[], &[]), 4, now), 4);
    }
}
