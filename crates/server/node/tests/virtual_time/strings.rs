//! The strings of Redis clients in a keyspace with siblings, in two sites.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv::api::crdt::{Action, Crdt, Elements, Expiry, Kind};
use dynamokv::api::{Failure, Reason, Request, Store, Trusted};
use dynamokv::rpc::pb::{ReadRecordsRequest, RestoreMode};
use dynamokv::storage::ObjectKey;
use dynamokv::storage::crdt::LIFETIME_SORT;
use dynamokv_testkit::{Redis, by_tier};
use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Network, Node, ROUND_TRIP, members, order, site_of, until};
use super::site_backups::{back_up, restore};

pub(super) const SETTINGS: &str =
    "read-quorum=local write-quorum=local non-exclusive-nx non-atomic";

pub(super) struct Sites {
    pub(super) network: Network,
    pub(super) nodes: [Node; 6],
    pub(super) west: Redis,
    pub(super) east: Redis,
}

impl Sites {
    pub(super) async fn open(further_settings: &str) -> Self {
        Self::on(Network::of_two_sites(), further_settings).await
    }

    pub(super) async fn on(network: Network, further_settings: &str) -> Self {
        let nodes = members(4, &network).await;
        let settings = format!("{SETTINGS} {further_settings}");
        until(async || order(&nodes[0], "redis", settings.trim()).await.is_ok()).await;

        Self {
            west: network.redis(&nodes[0]).await,
            east: network.redis(&nodes[1]).await,
            network,
            nodes,
        }
    }

    /// Creates a further keyspace, and returns a connection to it.
    pub(super) async fn create(&self, keyspace: &str, settings: &str) -> Redis {
        until(async || order(&self.nodes[0], keyspace, settings).await.is_ok()).await;

        let mut redis = self.network.redis(&self.nodes[0]).await;
        redis.check(&format!("SELECT {keyspace}"), "+OK").await;
        redis
    }

    /// Restores a backup of the keyspace `redis` into another one.
    pub(super) async fn copy_to(&self, keyspace: &str, mode: RestoreMode) {
        let backup = back_up(&self.nodes[0], "redis", None).await.unwrap();
        assert_eq!(restore(&self.nodes[0], &backup, keyspace, mode).await, 0);
    }

    /// Lets calls between the sites get no answer, once those in flight have arrived.
    pub(super) async fn cut(&self) {
        sleep(ROUND_TRIP * 2).await;

        let ids = || self.nodes.iter().map(|node| node.id());
        let links = ids().flat_map(|from| ids().map(move |to| (from, to)));
        let far = links.filter(|(from, to)| site_of(*from) != site_of(*to));
        self.network.mute_links.lock().extend(far);
    }

    /// Heals the link, and waits until both sites give these replies.
    pub(super) async fn agree(&mut self, commands: &str, expected: &str) {
        self.network.mute_links.lock().clear();
        until(async || self.east.say(commands).await == self.west.say(commands).await).await;
        self.east.check(commands, expected).await;
    }
}

async fn send(
    node: &Node,
    key: &str,
    action: Action,
    quorum: Option<u32>,
) -> Result<Elements, Failure> {
    let mut request = Request::new("redis", key.to_owned(), Crdt::new(Kind::Counter, action));
    request.quorum = quorum;
    node.service().send(&Trusted, request).await
}

/// Sets a string to 7. A ttl of 0 means none.
fn set(ttl_s: u64) -> Action {
    Action::Set {
        bytes: "7".into(),
        expiry: Some(match ttl_s {
            0 => Expiry::Never,
            _ => Expiry::After(Duration::from_secs(ttl_s)),
        }),
        must_exist: None,
    }
}

/// Returns a moment within each round trip of a write that waits for all replicas.
fn moments() -> impl Iterator<Item = (String, Duration)> {
    (0..5).map(|trips| (format!("k{trips}"), ROUND_TRIP * trips + ROUND_TRIP / 2))
}

#[tokio::test(start_paused = true)]
async fn no_command_waits_for_the_other_site() {
    let sites = Sites::open("").await;
    for is_cut in [false, true] {
        if is_cut {
            sites.cut().await;
        }

        for node in &sites.nodes {
            let mut redis = sites.network.redis(node).await;
            for (sent, expected) in [
                ("GET k; SET k 1 NX PX 500; INCR k", "$-1; +OK; :2"),
                ("INCR k; PEXPIRE k 500 NX", ":1; :1"),
                ("SET k a XX; SET k b; TTL k; DEL k", "$-1; +OK; :-1; :1"),
            ] {
                let began = Instant::now();
                let sent = sent.replace('k', &format!("{}{is_cut}", node.id()));
                redis.check(&sent, expected).await;
                assert!(began.elapsed() < ROUND_TRIP / 2, "{sent}");
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_string_wins_with_its_own_expiry() {
    let mut sites = Sites::open("").await;
    sites.cut().await;
    sites
        .west
        .say("SET short a EX 9000; SET kept a EX 2; SET ended a; SET gone a EX 900")
        .await;
    sleep(Duration::from_millis(10)).await;
    sites
        .east
        .say("SET short b EX 590; SET kept b; SET ended b EX 1; SET gone b; DEL gone")
        .await;
    sleep(Duration::from_secs(3)).await;
    sites.west.check("EXPIRE gone 900", ":1").await;

    let sent = "MGET short kept ended gone; TTL short; TTL kept";
    sites.agree(sent, "*4 $1 b $1 b $-1 $-1; :5…; :-1").await;
}

#[tokio::test(start_paused = true)]
async fn a_write_replaces_only_what_it_has_seen() {
    let mut sites = Sites::open("").await;
    sites
        .west
        .say("SET saved a EX 900; SET touched a EX 900; INCRBY n 3; SET text 1")
        .await;
    sites.cut().await;
    sites
        .west
        .say("SET saved b EX 590; EXPIRE touched 9000; INCR n; INCR text")
        .await;
    sites
        .east
        .say("DEL saved touched; SET n 10; SET text b")
        .await;

    let sent = "MGET saved touched n text; TTL saved";
    sites.agree(sent, "*4 $1 b $-1 $2 11 $1 b; :5…").await;
}

#[tokio::test(start_paused = true)]
async fn an_addition_beside_a_delete_stays_with_its_expiry() {
    let mut sites = Sites::open("").await;
    let sent = "SET string 5 EX 900; INCRBY counter 5; EXPIRE counter 900; SET later 5";
    sites.west.say(sent).await;
    sites.cut().await;

    sites
        .west
        .say("INCR string; INCR counter; INCR later")
        .await;
    sleep(ROUND_TRIP).await;
    let sent = "SET later 7 EX 900; DEL string counter later";
    sites.east.check(sent, "+OK; :3").await;

    let sent = "MGET string counter later; TTL string; TTL counter";
    sites.agree(sent, "*3 $1 1 $1 1 $-1; :8…; :8…").await;
}

#[tokio::test(start_paused = true)]
async fn a_set_that_the_other_site_has_extended_stays_whole() {
    let mut sites = Sites::open("").await;
    sites.west.say("SADD s a; EXPIRE s 2").await;
    sites.cut().await;
    sites.west.check("EXPIRE s 900", ":1").await;
    sleep(Duration::from_secs(3)).await;
    sites.east.check("SADD s b; SCARD s", ":1; :1").await;

    sites.agree("SMEMBERS s", "*2 $1 a $1 b").await;
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_write_makes_no_session_endless_and_revives_none() {
    let mut sites = Sites::open("").await;
    for (key, moment) in moments() {
        for (old_ms, ttl_s) in [(1, 900), (2_000, 0), (1, 1)] {
            sites
                .west
                .check(&format!("SET {key} old PX {old_ms}"), "+OK")
                .await;
            sleep(Duration::from_millis(500)).await;
            let _ = timeout(moment, send(&sites.nodes[0], &key, set(ttl_s), Some(4))).await;
            sleep(Duration::from_secs(2)).await;

            let left = sites.west.say(&format!("GET {key}")).await;
            assert!(
                left == ["$-1"] || left == ["$1 7"] && ttl_s != 1,
                "{key} {ttl_s} {left:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_between_the_two_writes_leaves_no_string_without_its_expiry() {
    let mut sites = Sites::open("").await;
    for rival in ["DEL", "INCR"] {
        for (key, moment) in moments() {
            let key = key + rival;
            let interfere = async {
                sleep(moment).await;
                sites.west.say(&format!("{rival} {key}")).await
            };
            let (written, _) =
                join(send(&sites.nodes[0], &key, set(900), Some(4)), interfere).await;
            written.unwrap();

            assert_ne!(
                sites.west.say(&format!("TTL {key}")).await,
                [":-1"],
                "{key}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_hot_key_takes_all_writes_and_keeps_few_siblings() {
    let sites = Sites::open("").await;
    let writers = (0..by_tier(90, 300)).map(async |nth| {
        sleep(Duration::from_millis(nth / 30)).await;
        let node = &sites.nodes[nth as usize % 6];
        send(node, "hot", set(9_000 - nth), Some(4)).await.unwrap();
    });
    join_all(writers).await;

    let key = ObjectKey::new("redis", "hot").unwrap();
    for sort in [LIFETIME_SORT, b"\xffcrdt\x01c"] {
        let item = key.with_sort(sort).unwrap();
        let copies = sites
            .nodes
            .iter()
            .filter_map(|node| node.store().get(&item).unwrap());
        let most = copies.map(|copy| copy.len()).max().unwrap();
        assert!(most <= 40, "{most}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_string_obeys_the_limits_of_its_keyspace() {
    for ttl in ["ttl-s=590", "crdt-ttl-s=590"] {
        let mut sites = Sites::open(&format!("{ttl} value-bytes-max=3")).await;
        for (sent, expected) in [
            ("SET k a; TTL k; SET k b EX 95; TTL k", "+OK; :5…; +OK; :9…"),
            ("SET new a KEEPTTL; TTL new", "+OK; :5…"),
            ("SADD s m; SET s long; SCARD s", ":1; -ERR…at most 3; :1"),
        ] {
            sites.west.check(sent, expected).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn other_clients_read_a_number_and_are_told_of_any_other_string() {
    let mut sites = Sites::open("").await;
    sites
        .west
        .check("SET number 7; SET text a", "+OK; +OK")
        .await;

    let get = |key| send(&sites.nodes[0], key, Action::Get(vec!["".into()]), None);
    assert_eq!(get("number").await.unwrap().elements[0].number, Some(7));
    assert_eq!(get("text").await.unwrap_err().reason, Reason::WrongType);
}

#[tokio::test(start_paused = true)]
async fn a_new_key_takes_one_round_of_reads_and_a_known_one_no_further_read() {
    let sites = Sites::open("").await;
    let network = &sites.network;
    let delay = Duration::from_millis(10);
    for delays in [&network.delays, &network.read_delays] {
        delays
            .lock()
            .extend(sites.nodes.iter().map(|node| (node.id(), delay)));
    }

    for node in &sites.nodes {
        let mut redis = network.redis(node).await;
        for sent in [
            format!("INCR c{}", node.id()),
            format!("SADD s{} m", node.id()),
        ] {
            let began = Instant::now();
            redis.check(&sent, ":1").await;
            assert!(began.elapsed() < delay * 2, "{sent}: {:?}", began.elapsed());
        }

        // The counter and its lifetime, from at most two replicas.
        network.reads.store(0, Relaxed);
        redis.check(&format!("INCR c{}", node.id()), ":2").await;
        assert!(network.reads.load(Relaxed) <= 4);
    }
}

#[tokio::test(start_paused = true)]
async fn the_expiry_of_an_earlier_string_does_not_take_a_later_one() {
    let mut sites = Sites::open("").await;
    sites.west.say("SET kept 1 EX 3; SET ended 1 EX 3").await;
    sites.cut().await;
    sites.west.say("SET kept 100; SET ended 100 EX 1").await;
    sleep(Duration::from_secs(4)).await;
    let sent = "INCR kept; INCR ended; EXPIRE ended 900";
    sites.east.check(sent, ":1; :1; :1").await;

    sites.agree("MGET kept ended", "*2 $3 101 $1 1").await;
}

#[tokio::test(start_paused = true)]
async fn a_set_in_doubt_is_not_repeated_after_a_delete() {
    let sites = Sites::open("").await;
    let mut saver = sites
        .create("app", "read-quorum=local write-quorum=each-zone")
        .await;
    sites.cut().await;

    let log_out = async {
        sleep(ROUND_TRIP * 2).await;
        let delete = Crdt::new(Kind::Counter, Action::Delete { from: "".into() });
        let mut request = Request::new("app", "k", delete);
        request.quorum = Some(2);
        let deleted: Elements = sites.nodes[0]
            .service()
            .send(&Trusted, request)
            .await
            .unwrap();
        assert_eq!(deleted.count, 1);
    };
    join(saver.check("SET k a", "-UNKNOWN…"), log_out).await;

    saver.check("GET k", "$-1").await;
}

#[tokio::test(start_paused = true)]
async fn strings_are_restored_under_a_ttl_max() {
    let mut sites = Sites::open("").await;
    sites.west.check("SET k a EX 590", "+OK").await;

    for (keyspace, mode) in [("a", RestoreMode::Merge), ("b", RestoreMode::Overwrite)] {
        let mut copy = sites.create(keyspace, "ttl-max-s=900").await;
        sites.copy_to(keyspace, mode).await;
        copy.check("GET k; TTL k", "$1 a; :5…").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_merge_leaves_the_last_string_its_own_expiry() {
    let mut sites = Sites::open("").await;
    let mut copy = sites.create("copy", SETTINGS).await;
    sites
        .west
        .say("SET ends a; SET stays a EX 900; SET newer a")
        .await;
    sites.copy_to("copy", RestoreMode::Merge).await;

    copy.say("SET newer c EX 290").await;
    sleep(ROUND_TRIP).await;
    sites
        .west
        .say("SET ends b EX 590; SET stays b; EXPIRE newer 900")
        .await;
    sites.copy_to("copy", RestoreMode::Merge).await;

    let sent = "MGET ends stays newer; TTL ends; TTL stays; TTL newer";
    copy.check(sent, "*3 $1 b $1 b $1 c; :5…; :-1; :2…").await;
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_restore_makes_no_session_endless() {
    let mut sites = Sites::open("").await;
    sites.west.check("SET k saved", "+OK").await;
    let backup = back_up(&sites.nodes[0], "redis", None).await.unwrap();
    let mut copy = sites.create("copy", "write-quorum=each-zone").await;

    for trips in 0..10 {
        copy.check("SET k old EX 900", "+OK").await;
        let restored = restore(&sites.nodes[0], &backup, "copy", RestoreMode::Overwrite);
        let _ = timeout(ROUND_TRIP * trips + ROUND_TRIP / 2, restored).await;
        sleep(ROUND_TRIP * 2).await;

        assert_ne!(copy.say("GET k; TTL k").await, ["$3 old", ":-1"], "{trips}");
    }
    copy.check("GET k; TTL k", "$5 saved; :-1").await;
}

#[tokio::test(start_paused = true)]
async fn an_export_shows_earlier_programs_a_string_as_an_item() {
    let mut sites = Sites::open("").await;
    sites.west.check("SET k a", "+OK").await;

    let mut request = ReadRecordsRequest::default();
    let record = loop {
        let service = sites.nodes[0].service();
        let mut page = service
            .read_records(&Trusted, request.clone())
            .await
            .unwrap();
        match page.records.pop() {
            Some(record) => break record,
            None => request.cursor = page.next,
        }
        assert!(!request.cursor.is_empty());
    };
    assert_eq!(record.sort, &b"\xffcrdt\x01b"[..]);
}
