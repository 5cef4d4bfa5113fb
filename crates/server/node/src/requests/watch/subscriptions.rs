//! Subscribes this node to changes of its watched keys at all their owners (replicas). As a
//! replica, it also sends the *wake-ups*: notices to subscribers that a key may have changed.
//!
//! A *token* here is the hash of a key on the ring. A *feed* is the state that the watches of one
//! read request share. A *link* tracks the subscriptions at one replica, which keeps them for as
//! long as their *lease* is renewed.
//!
//! Each owner wakes for its own copy. So a read that comes too early, before the replicas that it
//! asks have the write, is followed by another. Without watches there is no message and no timer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_coordinator::{Membership, View};
use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::{Keyspace, ObjectKey};
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::feed::Feed;
use super::link::Link;
use super::places::Places;
use crate::base::peer_request::{PeerRequest, peer_request};
use crate::base::subscribers::{Subscribe, WakeUp};
use crate::base::{Base, keyspaces};

peer_request! {
    /// Changes and renews the sender's subscriptions. The answer is the number of their lease.
    9: RenewSubscriptions(Subscribe as message) -> u64
}

peer_request! {
    /// Tells a subscriber of changes.
    10: WakeSubscriber(WakeUp as message) -> ()
}

/// Interval between renewals of leases, and between checks of the ring and the keyspaces.
const TICK: Duration = Duration::from_secs(1);
/// A feed outlasts its last watch by so many ticks, since the caller usually comes back.
const IDLE_TICKS_MAX: u8 = 2;
/// Interval between attempts at a live peer. One that is down gets one a tick.
const RETRY: Duration = Duration::from_millis(125);
/// Longest wait for confirmations before the first read. A later one costs another read.
const CONFIRMATION_MAX: Duration = Duration::from_millis(50);

/// The watched tokens of this node.
pub(crate) struct Subscriptions {
    base: Arc<Base>,
    table: Mutex<Table>,
    /// Notified when a token is added.
    work: Notify,
    numbers_used: AtomicU64,
}

#[derive(Default)]
struct Table {
    topics: BTreeMap<u64, Topic>,
    links: BTreeMap<NodeId, Link>,
}

/// A watched token: a key with all its items.
struct Topic {
    keyspace: Keyspace,
    /// The nodes whose links have the token.
    owners: Vec<NodeId>,
    /// By the hash of their read.
    feeds: BTreeMap<u128, KeptFeed>,
}

#[derive(Default)]
struct KeptFeed {
    feed: Arc<Feed>,
    idle_ticks: u8,
}

impl Topic {
    fn wake(&self) {
        self.feeds.values().for_each(|kept| kept.feed.wake());
    }
}

impl Table {
    fn wake(&self, tokens: &[u64]) {
        let topics = tokens.iter().filter_map(|token| self.topics.get(token));
        topics.for_each(Topic::wake);
    }

    fn awaits(&self, token: u64, matters: impl Fn(NodeId) -> bool) -> bool {
        let topic = self.topics.get(&token);
        let owners = topic.into_iter().flat_map(|topic| &topic.owners);
        owners
            .filter(|owner| matters(**owner))
            .any(|owner| self.links.get(owner).is_some_and(|link| link.awaits(token)))
    }
}

impl Subscriptions {
    pub(super) fn new(base: Arc<Base>) -> Self {
        Self {
            base,
            table: Mutex::default(),
            work: Notify::new(),
            numbers_used: AtomicU64::new(0),
        }
    }

    /// Returns the feed of the read with this hash. It is woken after each later change of the key,
    /// for as long as the caller holds it.
    pub(super) async fn subscribe(&self, key: &ObjectKey, read: u128) -> Arc<Feed> {
        let feed = self.feed(key, read);

        // A confirmation wakes the feed, so the wait for it only saves a read.
        // If the keyspace reads within this zone, owners in other zones are not waited for.
        let is_local = self.base.keyspaces.reads_locally(key.keyspace());
        let matters = |owner| !is_local || self.base.cluster.view().shares_zone(owner);
        let confirmed = async {
            loop {
                let wakes = feed.wakes();
                if !self.table.lock().awaits(key.token().0, matters) {
                    return;
                }
                feed.woken_after(wakes).await;
            }
        };

        let _ = timeout(CONFIRMATION_MAX, confirmed).await;
        feed
    }

    fn feed(&self, key: &ObjectKey, read: u128) -> Arc<Feed> {
        let token = key.token().0;
        let Table { topics, links } = &mut *self.table.lock();
        let topic = topics.entry(token).or_insert_with(|| {
            let owners = owners_of(&self.base.cluster.view(), token);
            self.relink(links, token, &[], &owners);
            self.work.notify_one();
            Topic {
                keyspace: key.keyspace().clone(),
                owners,
                feeds: BTreeMap::new(),
            }
        });

        let kept = topic.feeds.entry(read).or_default();
        kept.idle_ticks = 0;
        Arc::clone(&kept.feed)
    }

    /// Answers a subscriber, as a replica. Returns the number of its lease.
    pub(crate) fn grant(&self, message: Subscribe) -> u64 {
        let subscribers = &self.base.subscribers;
        subscribers.subscribe(message, self.unused_number(), Instant::now())
    }

    /// Takes the wake-up of a replica.
    pub(crate) fn wake(&self, message: &WakeUp) {
        self.table.lock().wake(&message.tokens);
    }

    /// Sends all messages, for as long as the node runs.
    pub(crate) async fn run(&self) -> ! {
        // `base.subscribers` is this node's side as a replica: the nodes that it must wake.
        let base = &self.base;
        let mut calls = FuturesUnordered::new();
        let mut next_tick = Instant::now();
        let mut view = base.cluster.view();
        let mut keyspaces = base.keyspaces.table();

        loop {
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + TICK;
                base.subscribers.expire(Instant::now());
                self.follow_ring(&mut view);
                self.follow_keyspaces(&mut keyspaces);
                self.renew();
            }

            for (to, message) in base.subscribers.due() {
                calls.push(self.send_wake_up(to, message).boxed());
            }
            for (to, message) in self.due() {
                calls.push(self.send_subscribe(to, message).boxed());
            }

            let is_idle = base.subscribers.is_empty() && self.table.lock().topics.is_empty();
            tokio::select! {
                biased;
                Some(()) = calls.next() => {}
                () = base.subscribers.work.notified() => {}
                () = self.work.notified() => {}
                () = sleep_until(next_tick), if !is_idle => {}
            }
            // A key that is written without a pause must not keep the thread.
            tokio::task::consume_budget().await;
        }
    }

    /// Drops the links that have nothing left to do, and returns the messages that the others must
    /// send.
    fn due(&self) -> Vec<(NodeId, Subscribe)> {
        let links = &mut self.table.lock().links;
        links.retain(|_, link| !link.is_over());
        links
            .iter_mut()
            .filter_map(|(to, link)| Some((*to, link.next_message(self.base.me)?)))
            .collect()
    }

    /// Ends the feeds and topics that no watch uses, and renews the rest. O(feeds).
    fn renew(&self) {
        let Table { topics, links } = &mut *self.table.lock();
        // An idle feed counts against no limit of watches, so it stays only while there are few.
        let feeds: usize = topics.values().map(|topic| topic.feeds.len()).sum();
        let ticks_max = if feeds > Places::max() {
            0
        } else {
            IDLE_TICKS_MAX
        };

        topics.retain(|token, topic| {
            topic.feeds.retain(|_, kept| {
                // Only the table holds a feed that no watch uses.
                kept.idle_ticks += u8::from(Arc::strong_count(&kept.feed) == 1);
                kept.idle_ticks <= ticks_max
            });
            if topic.feeds.is_empty() {
                self.relink(links, *token, &topic.owners, &[]);
            }
            !topic.feeds.is_empty()
        });

        links.values_mut().for_each(Link::renew);
    }

    /// Moves subscriptions to the present owners, if the rings or the stage of a membership change
    /// differ from those of `known`.
    fn follow_ring(&self, known: &mut Arc<View>) {
        let before = std::mem::replace(known, self.base.cluster.view());
        if before.fence == known.fence && before.phase == known.phase {
            return;
        }

        let Table { topics, links } = &mut *self.table.lock();
        for (token, topic) in topics {
            let owners = owners_of(known, *token);
            self.relink(links, *token, &topic.owners, &owners);
            topic.owners = owners;
        }
    }

    /// Wakes the topics whose keyspace was changed, cleared or dropped since `known`.
    fn follow_keyspaces(&self, known: &mut Arc<keyspaces::Table>) {
        let before = std::mem::replace(known, self.base.keyspaces.table());
        if Arc::ptr_eq(&before, known) {
            return;
        }

        for topic in self.table.lock().topics.values() {
            let definition = |table: &keyspaces::Table| {
                let defined = table.by_name.get(topic.keyspace.as_str())?;
                Some((defined.keyspace.incarnation(), defined.settings))
            };
            if definition(&before) != definition(known) {
                topic.wake();
            }
        }
    }

    /// Moves a token from the links of some nodes to those of others.
    fn relink(
        &self,
        links: &mut BTreeMap<NodeId, Link>,
        token: u64,
        from: &[NodeId],
        to: &[NodeId],
    ) {
        for node in from.iter().filter(|node| !to.contains(node)) {
            links.entry(*node).and_modify(|link| link.remove(token));
        }
        for node in to.iter().filter(|node| !from.contains(node)) {
            let new = || Link::new(self.unused_number());
            links.entry(*node).or_insert_with(new).add(token);
        }
    }

    async fn send_subscribe(&self, to: NodeId, message: Subscribe) {
        let lease = if to == self.base.me {
            Some(self.grant(message.clone()))
        } else {
            self.ask(to, RenewSubscriptions(message.clone())).await
        };

        let mut table = self.table.lock();
        if let Some(link) = table.links.get_mut(&to) {
            let woken = match lease {
                Some(lease) => link.answered(message, lease),
                None => link.failed(message),
            };
            table.wake(&woken);
        }
    }

    async fn send_wake_up(&self, to: NodeId, message: WakeUp) {
        let acknowledgement = if to == self.base.me {
            self.wake(&message);
            Some(())
        } else {
            self.ask(to, WakeSubscriber(message.clone())).await
        };

        let unacknowledged = acknowledgement.map_or(message.tokens, |()| Vec::new());
        self.base.subscribers.woken(to, &unacknowledged);
    }

    /// Asks a peer. Returns `None` after a failure, once the next attempt is due.
    async fn ask<Q: PeerRequest>(&self, to: NodeId, peer_request: Q) -> Option<Q::Answer> {
        let began = Instant::now();
        let answer = peer_request.ask(&self.base, to, TICK).await.ok();
        if answer.is_none() {
            let is_live = self.base.cluster.view().live.contains(&to);
            sleep_until(began + if is_live { RETRY } else { TICK }).await;
        }
        answer
    }

    /// Returns a number for a session or a lease, which no start of this node has used.
    fn unused_number(&self) -> u64 {
        let count = self.numbers_used.fetch_add(1, Relaxed);
        xxh3_64_with_seed(&count.to_le_bytes(), self.base.store.options().random_seed)
    }
}

/// Returns the owners of a token in the current and the next ring.
fn owners_of(view: &View, token: u64) -> Vec<NodeId> {
    let rings = std::iter::once(&view.current).chain(&view.next);
    let mut owners = Vec::from_iter(rings.flat_map(|ring| ring.owners(Token(token))).copied());
    owners.sort_unstable();
    owners.dedup();
    owners
}
