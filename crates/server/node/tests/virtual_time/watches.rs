//! Watches on five nodes: what wakes them, what they never show, and what they cost.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Entry, Expiry, Kind};
use dynamokv::api::{
    Failure, Get, ListKeys, Operation, Range, Reason, Request, Response, Store, Trusted, Value,
    Watch, Watched, Write,
};
use dynamokv::objects::crdt::sort_key;
use dynamokv::storage::{self, ObjectKey};
use dynamokv::vclock::{CausalContext, HybridTime};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesOrdered;
use tokio::time::{Instant, sleep};

use super::cluster::{Network, Node, members, order, set_keyspace, until};

/// The nodes by their places in [`Cluster::nodes`].
const OWNER: usize = 0;
const OTHER_OWNER: usize = 1;
const LAST_OWNER: usize = 2;
const FALLBACK: usize = 4;

const KEYSPACE: &str = "settings";
/// A read of one replica may come before that has the write.
const SIBLINGS: &str = "read-quorum=1";
const SECOND: Duration = Duration::from_secs(1);
const AT_ONCE: Duration = Duration::from_millis(10);

/// A cluster that is used for one key.
struct Cluster {
    network: Network,
    /// The three owners, then the two fallbacks.
    nodes: [Node; 5],
}

#[derive(Clone)]
struct Watcher<'a> {
    cluster: &'a Cluster,
    at: usize,
    read: Request,
    token: Bytes,
    is_behind: bool,
    in_turn: bool,
}

fn key() -> ObjectKey {
    ObjectKey::new(KEYSPACE, "theme").unwrap()
}

fn request(operation: impl Into<Operation>) -> Request {
    Request::new(KEYSPACE, "theme", operation)
}

fn get() -> Request {
    request(Get::default())
}

/// Replaces all values; the empty text deletes them.
fn set(text: &'static str) -> Write {
    let mut write = Write::put(text);
    write.value = write.value.filter(|value| !value.is_empty());
    write.replace = true;
    write
}

fn of_item(mut request: Request) -> Request {
    request.sort = Some("item".into());
    request
}

fn counter() -> Request {
    request(Crdt::new(Kind::Counter, Action::Get(vec![Bytes::new()])))
}

fn add(amount: i64) -> Request {
    let name = Bytes::new();
    request(Crdt::new(Kind::Counter, Action::Add { name, amount }))
}

fn list(limit: Option<u32>) -> Request {
    let from = Bytes::new();
    request(Crdt::new(Kind::Set, Action::List { from, limit }))
}

fn contains(member: &'static str) -> Request {
    request(Crdt::new(Kind::Set, Action::Get(vec![member.into()])))
}

fn insert(member: impl Into<Bytes>) -> Request {
    let entries = vec![Entry::member(member)];
    request(Crdt::new(Kind::Set, Action::Put { entries, ttl: None }))
}

fn expire(kind: Kind, expiry: Expiry) -> Request {
    request(Crdt::new(kind, Action::Expire(expiry)))
}

/// Returns the values, members or numbers, sorted and with spaces between them. An ellipsis stands
/// for a further page.
fn text_of(response: Response) -> String {
    let has_next = match &response {
        Response::Items(page) => page.next.is_some(),
        Response::Elements(page) => page.next.is_some(),
        _ => false,
    };

    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let of_value = |value: &Value| text(&value.bytes);
    let mut parts: Vec<String> = match response {
        Response::Values(read) => read.values.iter().map(of_value).collect(),
        Response::Items(page) => page
            .items
            .iter()
            .flat_map(|item| &item.values)
            .map(of_value)
            .collect(),
        Response::Elements(page) => page
            .elements
            .iter()
            .map(|element| {
                element
                    .number
                    .map_or(text(&element.name), |sum| sum.to_string())
            })
            .collect(),
        other => panic!("{other:?}"),
    };
    parts.sort();
    parts.extend(has_next.then(|| "...".to_owned()));
    parts.join(" ")
}

impl Cluster {
    async fn open(settings: &str) -> Self {
        let network = Network::default();
        let mut nodes = members(3, &network).await;
        set_keyspace(&nodes, KEYSPACE, settings).await;

        let view = nodes[0].view();
        nodes.sort_by_key(|node| !view.stores(node.id(), key().token()));
        Self { network, nodes }
    }

    async fn send(&self, at: usize, request: Request) -> Result<Response, Failure> {
        self.nodes[at].service().send(&Trusted, request).await
    }

    /// Writes, and lets the copies reach the nodes that they can reach.
    async fn write(&self, at: usize, request: Request) {
        self.send(at, request).await.unwrap();
        until(async || self.nodes[at].operations() == 0).await;
    }

    /// Lets these nodes reach only each other.
    fn cut(&self, apart: &[usize]) {
        *self.network.apart.lock() = apart.iter().map(|at| self.nodes[*at].id()).collect();
    }

    /// Returns a watcher whose first state was `present`.
    async fn watch(&self, at: usize, read: Request, present: &str) -> Watcher<'_> {
        let mut watcher = Watcher {
            cluster: self,
            at,
            read,
            token: Bytes::new(),
            is_behind: false,
            in_turn: false,
        };
        watcher.gets(present, AT_ONCE * 10).await;
        watcher
    }
}

impl Watcher<'_> {
    async fn next(&mut self, wait: Duration) -> Result<Option<String>, Failure> {
        let mut request = self.read.clone();
        let mut watch = Watch::new(request.operation, self.token.clone());
        watch.wait = wait;
        watch.in_turn = self.in_turn;
        request.operation = watch.into();

        let watched = Watched::try_from(self.cluster.send(self.at, request).await?)?;
        self.token = watched.token;
        self.is_behind = watched.behind;
        Ok(watched.changed.map(text_of))
    }

    async fn gets(&mut self, expected: &str, within: Duration) {
        let began = Instant::now();
        let mut next = self.next(Watch::WAIT_MAX).await.unwrap();
        while self.is_behind && began.elapsed() < within {
            next = self.next(Watch::WAIT_MAX).await.unwrap();
        }
        assert_eq!(next.as_deref(), Some(expected));
        assert!(began.elapsed() <= within, "{:?}", began.elapsed());
    }

    /// Writes while the watcher waits, and expects no response before the wait ends.
    async fn sleeps_through(&mut self, write: Request, wait: Duration) {
        let cluster = self.cluster;
        let later = async {
            sleep(SECOND).await;
            cluster.send(OWNER, write).await.unwrap();
        };
        assert_eq!(tokio::join!(self.next(wait), later).0, Ok(None));
        assert!(!self.is_behind);
    }

    /// Writes while the watcher waits.
    async fn is_woken_by(&mut self, write: Request, expected: &str, within: Duration) {
        let cluster = self.cluster;
        let later = async {
            sleep(SECOND).await;
            cluster.send(OWNER, write).await.unwrap();
        };
        tokio::join!(self.gets(expected, SECOND + within), later);
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_a_delete_and_an_expiry_wake_the_watcher_of_a_key_of_each_kind() {
    for settings in [SIBLINGS, "last-writer", "linearizable"] {
        let cluster = Cluster::open(settings).await;
        let mut watcher = cluster.watch(FALLBACK, get(), "").await;
        for (at, text) in [(FALLBACK, "dark"), (OTHER_OWNER, "light"), (OWNER, "")] {
            watcher.at = at;
            watcher.is_woken_by(request(set(text)), text, AT_ONCE).await;
        }

        let mut brief = set("brief");
        brief.ttl = Some(SECOND);
        watcher.is_woken_by(request(brief), "brief", AT_ONCE).await;
        watcher.gets("", SECOND + AT_ONCE * 5).await;
        assert_eq!(watcher.next(3 * SECOND).await, Ok(None), "{settings}");
    }
}

#[tokio::test(start_paused = true)]
async fn items_ranges_counters_and_sets_are_woken_by_a_write_and_by_a_clear() {
    let cluster = Cluster::open(SIBLINGS).await;
    for (read, write) in [
        (of_item(get()), of_item(request(set("7")))),
        (request(Range::default()), of_item(request(set("7")))),
        (counter(), add(7)),
        (list(None), insert("7")),
    ] {
        let mut watcher = cluster.watch(FALLBACK, read, "").await;
        watcher.is_woken_by(write, "7", AT_ONCE).await;

        let clear = async {
            sleep(SECOND).await;
            order(&cluster.nodes[OWNER], KEYSPACE, "clear")
                .await
                .unwrap();
        };
        tokio::join!(watcher.gets("", 3 * SECOND), clear);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watcher_that_moves_to_a_stale_replica_waits_for_the_merge() {
    let of_key = [set("old"), set("new"), set("rival")].map(request);
    let of_counter = [1, 10, 100].map(add);

    for (read, [old, new, rival], seen, merged) in [
        (get(), of_key, "new", "new rival"),
        (counter(), of_counter, "11", "111"),
    ] {
        let cluster = Cluster::open(SIBLINGS).await;
        cluster.write(OWNER, old).await;
        cluster.cut(&[OTHER_OWNER]);
        cluster.write(OWNER, new).await;

        let mut watcher = cluster.watch(OWNER, read, seen).await;
        watcher.at = OTHER_OWNER;
        assert_eq!(watcher.next(SECOND).await, Ok(None));
        cluster.write(OTHER_OWNER, rival).await;
        assert_eq!(watcher.next(SECOND).await, Ok(None));

        cluster.cut(&[]);
        watcher.gets(merged, 10 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_only_a_fallback_has_is_not_taken_for_deleted() {
    let cluster = Cluster::open(SIBLINGS).await;
    cluster.network.keeps_hints.store(true, Relaxed);
    cluster.cut(&[FALLBACK]);
    cluster.write(FALLBACK, request(Write::put("held"))).await;
    let mut watcher = cluster.watch(FALLBACK, get(), "held").await;

    cluster.cut(&[]);
    watcher.at = OWNER;
    assert_eq!(watcher.next(3 * SECOND).await, Ok(None));

    let mut uninformed = cluster.watch(OWNER, get(), "").await;
    cluster.network.keeps_hints.store(false, Relaxed);
    uninformed.gets("held", 30 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_delete_whose_tombstone_is_collected_is_shown_once_all_owners_answer() {
    let cluster = Cluster::open(SIBLINGS).await;
    cluster.write(OWNER, request(set("dark"))).await;
    let mut watcher = cluster.watch(OWNER, get(), "dark").await;
    let mut later = watcher.clone();

    cluster.write(OWNER, request(set(""))).await;
    let has_none = |node: &Node| node.store().get(&key()).unwrap().is_none();
    until(async || cluster.nodes.iter().all(has_none)).await;

    cluster.cut(&[OTHER_OWNER]);
    assert_eq!(watcher.next(SECOND).await, Ok(None));
    cluster.cut(&[]);
    watcher.gets("", 10 * SECOND).await;

    watcher
        .is_woken_by(request(set("again")), "again", AT_ONCE)
        .await;
    later.gets("again", SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_polls_beside_replicas_without_subscriptions() {
    let cluster = Cluster::open("linearizable").await;
    cluster.network.lacks_subscriptions.store(true, Relaxed);

    let mut watcher = cluster.watch(FALLBACK, get(), "").await;
    watcher
        .is_woken_by(request(set("dark")), "dark", AT_ONCE * 15)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_thousand_watchers_share_their_reads_and_a_renewal_reads_once() {
    let cluster = Cluster::open(SIBLINGS).await;
    let slow = cluster.nodes.iter().map(|node| (node.id(), AT_ONCE));
    cluster.network.read_delays.lock().extend(slow);
    let reads = || cluster.network.reads.swap(0, Relaxed);

    let mut watcher = cluster.watch(FALLBACK, get(), "").await;
    assert_eq!(watcher.next(SECOND).await, Ok(None));
    reads();
    assert_eq!(watcher.next(5 * SECOND).await, Ok(None));
    // Once a second, a read also asks a replica that was slow.
    assert!((1..=2).contains(&reads()));

    let mut others = vec![watcher.clone(); 999];
    let others = join_all(
        others
            .iter_mut()
            .map(|other| other.gets("dark", 2 * SECOND)),
    );
    tokio::join!(
        others,
        watcher.is_woken_by(request(set("dark")), "dark", SECOND)
    );
    assert!((1..10).contains(&reads()));
}

/// Returns a cluster whose key is held, as a lock is.
async fn held() -> Cluster {
    let cluster = Cluster::open("linearizable").await;
    cluster.write(OWNER, request(set("held"))).await;
    cluster
}

/// Starts watches in turn, the oldest first. Each returns what it is shown, and when.
async fn line_up(
    cluster: &Cluster,
    count: usize,
) -> FuturesOrdered<impl Future<Output = (Option<String>, Instant)>> {
    let mut watcher = cluster.watch(FALLBACK, get(), "held").await;
    watcher.in_turn = true;

    let watches = vec![watcher; count].into_iter().map(async |mut watcher| {
        let shown = watcher.next(10 * SECOND).await.unwrap();
        (shown, Instant::now())
    });
    watches.collect()
}

#[tokio::test(start_paused = true)]
async fn a_handover_ends_one_watch_in_turn_however_many_wait() {
    const HANDOVERS: usize = 3;

    for waiters in [4, 64] {
        let cluster = held().await;
        let line = line_up(&cluster, waiters).await;
        let handovers = async {
            for _ in 0..HANDOVERS {
                sleep(SECOND).await;
                cluster.write(OWNER, request(set(""))).await;
                sleep(AT_ONCE).await;
                cluster.write(OWNER, request(set("next"))).await;
            }
            sleep(SECOND).await;
            Instant::now()
        };
        let (shown, quiet_since) = tokio::join!(line.collect::<Vec<_>>(), handovers);

        // The others learn of the new holder only at the end of their wait.
        let (served, others) = shown.split_at(HANDOVERS);
        assert!(served.iter().all(|(text, _)| text.as_deref() == Some("")));
        assert!(served.is_sorted_by(|first, next| first.1 + SECOND <= next.1));
        for (text, at) in others {
            assert_eq!(text.as_deref(), Some("next"));
            assert!(*at > quiet_since);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_has_gone_delays_the_next_by_fifty_milliseconds() {
    let cluster = held().await;
    let line = line_up(&cluster, 4).await;
    let release = async {
        sleep(SECOND).await;
        cluster.write(OWNER, request(set(""))).await;
    };
    let (shown, ()) = tokio::join!(line.collect::<Vec<_>>(), release);

    assert!(shown.iter().all(|(text, _)| text.as_deref() == Some("")));
    for [first, next] in shown.array_windows() {
        assert_eq!(next.1 - first.1, Duration::from_millis(50));
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenure_that_no_read_has_seen_delays_no_waiter() {
    let cluster = held().await;
    let mut line = line_up(&cluster, 2).await;
    let release = async {
        sleep(SECOND).await;
        cluster.write(OWNER, request(set(""))).await;
    };
    tokio::join!(line.next(), release);

    // The second watch is not polled meanwhile.
    let began = Instant::now();
    for text in ["brief", ""] {
        cluster.send(OWNER, request(set(text))).await.unwrap();
    }
    let (text, at) = line.next().await.unwrap();
    assert_eq!(text.as_deref(), Some(""));
    assert!(at - began <= AT_ONCE);
}

#[tokio::test(start_paused = true)]
async fn a_token_that_has_seen_the_free_key_does_not_block_the_line() {
    let cluster = Cluster::open("linearizable").await;
    let mut idle = cluster.watch(FALLBACK, get(), "").await;
    cluster.write(OWNER, request(set("held"))).await;
    let mut waiter = cluster.watch(FALLBACK, get(), "held").await;
    cluster.write(OWNER, request(set(""))).await;

    idle.in_turn = true;
    waiter.in_turn = true;
    let (unchanged, ()) = tokio::join!(biased; idle.next(SECOND), waiter.gets("", AT_ONCE * 6));
    assert_eq!(unchanged, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_watch_obeys_the_rules_of_its_read() {
    let cluster = Cluster::open("requests-per-second=10").await;
    let mut watcher = cluster.watch(OWNER, get(), "").await;

    let mut too_many = get();
    too_many.quorum = Some(4);
    for (read, reason) in [
        (too_many, Reason::Quorum),
        (of_item(get()), Reason::Malformed),
        (request(set("dark")), Reason::Malformed),
        (add(1), Reason::Malformed),
        (request(ListKeys::default()), Reason::Malformed),
    ] {
        let mut wrong = Watcher {
            read,
            ..watcher.clone()
        };
        assert_eq!(wrong.next(SECOND).await.unwrap_err().reason, reason);
    }

    until(async || {
        for _ in 0..20 {
            if let Err(failure) = watcher.next(Duration::ZERO).await {
                return failure.reason == Reason::RateQuota;
            }
        }
        false
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_watcher_of_a_full_page_learns_once_that_more_follows() {
    let mut range = Range::default();
    range.limit = Some(1);
    let item = |name: &'static str| {
        let mut put = request(set(name));
        put.sort = Some(name.into());
        put
    };

    let cluster = Cluster::open(SIBLINGS).await;
    for (read, [first, second, third]) in [
        (request(range), ["a", "b", "c"].map(item)),
        (list(Some(1)), ["a", "b", "c"].map(insert)),
    ] {
        cluster.write(OWNER, first).await;
        let mut watcher = cluster.watch(FALLBACK, read, "a").await;
        watcher.is_woken_by(second, "a ...", AT_ONCE).await;
        watcher.sleeps_through(third, 2 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_page_is_whole_or_fails() {
    for (timeout, is_enough) in [(8 * SECOND, true), (3 * SECOND, false)] {
        // Each member that one owner lacks is read on its own, 16 at a time.
        let cluster = Cluster::open("read-quorum=3").await;
        let mut watcher = cluster.watch(OWNER, list(None), "").await;
        let names = Vec::from_iter((100..260).map(|number| number.to_string()));
        for name in &names {
            let key = key().with_sort(sort_key(Kind::Set, name.as_bytes()));
            let member = storage::Value::new(HybridTime(1), "");
            let store = cluster.nodes[OWNER].store();
            store
                .put(&key.unwrap(), member, &CausalContext::new(), |_| {})
                .unwrap();
        }
        let slow = cluster.nodes.iter().map(|node| (node.id(), SECOND / 2));
        cluster.network.read_delays.lock().extend(slow);

        watcher.read.timeout = Some(timeout);
        let page = watcher.next(Watch::WAIT_MAX).await;
        assert_eq!(page.ok(), is_enough.then(|| Some(names.join(" "))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watcher_that_is_ahead_of_all_reachable_nodes_is_told_at_a_slow_pace() {
    let cluster = Cluster::open(SIBLINGS).await;
    cluster.cut(&[OTHER_OWNER]);
    cluster.write(OTHER_OWNER, request(set("apart"))).await;
    let mut watcher = cluster.watch(OTHER_OWNER, get(), "apart").await;

    watcher.at = OWNER;
    for (wait, seconds) in [
        (Watch::WAIT_MAX, 4..8),
        (Watch::WAIT_MAX, 4..8),
        (SECOND, 1..3),
    ] {
        let began = Instant::now();
        assert_eq!(watcher.next(wait).await, Ok(None));
        assert!(watcher.is_behind);
        assert!(seconds.contains(&began.elapsed().as_secs()));
    }

    cluster.cut(&[]);
    assert_eq!(watcher.next(10 * SECOND).await, Ok(None));
    assert!(!watcher.is_behind);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_lags_is_no_alarm_even_while_another_is_down() {
    for apart in [&[][..], &[LAST_OWNER]] {
        let cluster = Cluster::open(SIBLINGS).await;
        cluster.cut(apart);
        until(async || cluster.nodes[OTHER_OWNER].view().live.len() == 5 - apart.len()).await;

        let early = storage::Value::new(HybridTime(1), "early");
        let store = cluster.nodes[OWNER].store();
        store
            .put(&key(), early, &CausalContext::new(), |_| {})
            .unwrap();
        let mut watcher = cluster.watch(OWNER, get(), "early").await;

        watcher.at = OTHER_OWNER;
        assert_eq!(watcher.next(Duration::ZERO).await, Ok(None));
        assert!(!watcher.is_behind);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watcher_does_not_repair_a_tombstone_that_is_being_collected() {
    let cluster = Cluster::open("read-quorum=3").await;
    cluster.write(OWNER, request(set("dark"))).await;
    cluster.write(OWNER, request(set(""))).await;
    let mut watcher = cluster.watch(FALLBACK, get(), "").await;
    let counts = || {
        cluster
            .nodes
            .each_ref()
            .map(|node| node.store().tombstone_count())
    };
    until(async || counts() == [1, 1, 1, 0, 0]).await;

    let collect = async {
        for node in &cluster.nodes[..=LAST_OWNER] {
            sleep(SECOND).await;
            let dropped = node
                .store()
                .update_locked(&key(), |_, update| update.drop_record());
            dropped.unwrap();
        }
    };
    assert_eq!(tokio::join!(watcher.next(4 * SECOND), collect).0, Ok(None));
    assert_eq!(counts(), [0; 5]);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_follows_the_expiry_of_a_whole_key_and_the_write_after_it() {
    for (kind, read, write) in [
        (Kind::Counter, counter(), add(7)),
        (Kind::Set, contains("7"), insert("7")),
        (Kind::Set, list(None), insert("7")),
    ] {
        let after = |seconds: u32| expire(kind, Expiry::After(seconds * SECOND));
        let cluster = Cluster::open(SIBLINGS).await;
        cluster.write(OWNER, write.clone()).await;
        let mut watcher = cluster.watch(FALLBACK, read, "7").await;

        for reprieve in [expire(kind, Expiry::Never), after(100)] {
            cluster.write(OWNER, after(2)).await;
            watcher.sleeps_through(reprieve, 4 * SECOND).await;
        }
        watcher
            .is_woken_by(after(2), "", 2 * SECOND + AT_ONCE)
            .await;
        watcher.is_woken_by(write, "7", AT_ONCE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_sliding_expiry_is_no_change_until_it_passes() {
    let cluster = Cluster::open(SIBLINGS).await;
    order(&cluster.nodes[OWNER], KEYSPACE, "update crdt-ttl-s=3")
        .await
        .unwrap();
    cluster.write(OWNER, insert("a")).await;
    let mut watcher = cluster.watch(FALLBACK, contains("a"), "a").await;

    for other in ["b", "c", "d"] {
        watcher.sleeps_through(insert(other), 2 * SECOND).await;
    }
    watcher.gets("", 3 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_key_that_has_expired_on_one_side_returns_with_its_extension() {
    let after = |seconds: u32| expire(Kind::Counter, Expiry::After(seconds * SECOND));
    let cluster = Cluster::open(SIBLINGS).await;
    cluster.write(OWNER, add(7)).await;
    cluster.write(OWNER, after(5)).await;
    let mut watcher = cluster.watch(OTHER_OWNER, counter(), "7").await;

    cluster.cut(&[OTHER_OWNER]);
    cluster.write(OWNER, after(50)).await;
    watcher.gets("", 5 * SECOND).await;

    cluster.cut(&[]);
    watcher.gets("7", 30 * SECOND).await;
}
