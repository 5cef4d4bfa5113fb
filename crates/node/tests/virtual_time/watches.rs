//! Watches on five nodes: what wakes them, what they never show, and what they cost.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Entry, Kind};
use dynamokv::api::{
    Failure, Get, ListKeys, Operation, Range, Reason, Request, Response, Store, Trusted, Value,
    Watch, Watched, Write,
};
use dynamokv::storage::ObjectKey;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::cluster::{Network, Node, members, order, set_keyspace, until};

/// The nodes by their places in [`Cluster::nodes`].
const OWNER: usize = 0;
const OTHER_OWNER: usize = 1;
const STAND_IN: usize = 4;

const KEYSPACE: &str = "settings";
/// A read of one replica may come before that has the write.
const SIBLINGS: &str = "read-quorum=1";
const SECOND: Duration = Duration::from_secs(1);
const AT_ONCE: Duration = Duration::from_millis(10);

/// A cluster that is used for one key.
struct Cluster {
    network: Network,
    /// The three owners, then the two stand-ins.
    nodes: [Node; 5],
}

#[derive(Clone)]
struct Watcher<'a> {
    cluster: &'a Cluster,
    at: usize,
    read: Request,
    token: Bytes,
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

/// Returns the values, members or numbers, sorted and with spaces between them.
fn text_of(response: Response) -> String {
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
        request.operation = watch.into();

        let watched = Watched::try_from(self.cluster.send(self.at, request).await?)?;
        self.token = watched.token;
        Ok(watched.changed.map(text_of))
    }

    async fn gets(&mut self, expected: &str, within: Duration) {
        let began = Instant::now();
        let next = self.next(Watch::WAIT_MAX).await.unwrap();
        assert_eq!(next.as_deref(), Some(expected));
        assert!(began.elapsed() <= within, "{:?}", began.elapsed());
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
        let mut watcher = cluster.watch(STAND_IN, get(), "").await;
        for (at, text) in [(STAND_IN, "dark"), (OTHER_OWNER, "light"), (OWNER, "")] {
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
    let list = Action::List {
        from: Bytes::new(),
        limit: None,
    };
    let put = Action::Put {
        entries: vec![Entry::member("7")],
        ttl: None,
    };

    for (read, write) in [
        (of_item(get()), of_item(request(set("7")))),
        (request(Range::default()), of_item(request(set("7")))),
        (counter(), add(7)),
        (
            request(Crdt::new(Kind::Set, list)),
            request(Crdt::new(Kind::Set, put)),
        ),
    ] {
        let mut watcher = cluster.watch(STAND_IN, read, "").await;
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
async fn a_value_that_only_a_stand_in_has_is_not_taken_for_deleted() {
    let cluster = Cluster::open(SIBLINGS).await;
    cluster.network.keeps_hints.store(true, Relaxed);
    cluster.cut(&[STAND_IN]);
    cluster.write(STAND_IN, request(Write::put("held"))).await;
    let mut watcher = cluster.watch(STAND_IN, get(), "held").await;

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

    let mut watcher = cluster.watch(STAND_IN, get(), "").await;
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

    let mut watcher = cluster.watch(STAND_IN, get(), "").await;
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
