//! A listing or a backup costs what it returns, and a count costs nothing for each key.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv::api::Trusted;
use dynamokv::rpc::pb::{ReadRecordsRequest, Record};
use dynamokv::storage::{FaultEngine, ObjectKey};
use dynamokv_testkit::Redis;
use tokio::time::sleep;

use super::cluster::{
    Network, Node, delete, members, order, put, set_keyspace, until, upgraded_members,
};

const KINDS: [&str; 2] = ["linearizable non-atomic", "redis-siblings non-atomic"];

struct Cluster<const NODES: usize> {
    network: Network,
    nodes: [Node; NODES],
    redis: Redis,
}

impl<const NODES: usize> Cluster<NODES> {
    /// Has the keyspaces `shop` and `other` with these settings, and has selected the first.
    async fn start(settings: &str) -> Self {
        let network = Network::with_majorities();
        let nodes = members(3, &network).await;
        for name in ["shop", "other"] {
            order(&nodes[0], name, settings).await.unwrap();
        }
        until(async || nodes.iter().all(|node| node.store().has_key_index(64))).await;

        let mut redis = network.redis(&nodes[0]).await;
        redis.check("SELECT shop", "+OK").await;
        until(async || redis.say("DBSIZE").await == [":0"]).await;
        Self {
            network,
            nodes,
            redis,
        }
    }

    async fn set(&mut self, prefix: &str, numbers: Range<usize>) {
        let pairs: String = numbers.map(|at| format!(" {prefix}{at} v")).collect();
        self.redis.check(&format!("MSET{pairs}"), "+OK").await;
    }

    async fn delete(&mut self, prefix: &str, numbers: Range<usize>) {
        let count = format!(":{}", numbers.len());
        let keys: String = numbers.map(|at| format!(" {prefix}{at}")).collect();
        self.redis.check(&format!("DEL{keys}"), &count).await;
    }

    async fn reads(&mut self, command: &str, reply: &str) -> u64 {
        let redis = &mut self.redis;
        least_reads(&self.network, async || redis.check(command, reply).await).await
    }

    async fn keys(&mut self, pattern: &str) -> BTreeSet<String> {
        let reply = self.redis.say(&format!("KEYS {pattern}")).await.remove(0);
        let words = reply
            .split(' ')
            .filter(|word| !word.starts_with(['*', '$']));
        words.map(str::to_owned).collect()
    }
}

/// Returns the least number of entries that the disks read for a call, which leaves out background
/// work, and what only the first call reads.
async fn least_reads(network: &Network, mut call: impl AsyncFnMut()) -> u64 {
    sleep(Duration::from_millis(100)).await;
    let disks = network.disks.lock().clone();
    let total = || disks.iter().map(FaultEngine::reads).sum::<u64>();

    let mut least = u64::MAX;
    for _ in 0..3 {
        let before = total();
        call().await;
        least = least.min(total() - before);
    }
    least
}

/// Reads all pages of all shards, and returns their records and their highest version floor.
async fn records(through: &Node, mut request: ReadRecordsRequest) -> (Vec<Record>, u64) {
    let mut records = Vec::new();
    let mut floor = 0;
    let service = through.service();
    while request.shard < request.shards.max(1) {
        let page = service.read_records(&Trusted, request.clone());
        let page = page.await.unwrap();
        assert_eq!(page.lost, []);

        records.extend(page.records);
        floor = floor.max(page.version_floor);
        request.shard += u32::from(page.next.is_empty());
        request.cursor = page.next;
    }
    (records, floor)
}

fn backup_of_shop() -> ReadRecordsRequest {
    ReadRecordsRequest {
        keyspaces: vec!["shop".to_owned()],
        states: true,
        ..ReadRecordsRequest::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_reads_no_more_beside_other_keyspaces() {
    for settings in KINDS {
        let mut cluster = Cluster::<3>::start(settings).await;
        cluster.set("k", 0..5).await;
        cluster.redis.check("SELECT other", "+OK").await;

        let mut reads = Vec::new();
        for others in [0..1_000, 1_000..2_500] {
            cluster.set("k", others).await;
            let back_up = async || {
                let (records, _) = records(&cluster.nodes[0], backup_of_shop()).await;
                assert_eq!(records.len(), 5);
            };
            reads.push(least_reads(&cluster.network, back_up).await);
        }
        assert!(reads[1] < reads[0] + 500, "{settings}: {reads:?}");
    }
}

/// The oracle is a read of all keyspaces, which never uses the index. One owner has missed the deletes.
#[tokio::test(start_paused = true)]
async fn a_backup_by_the_index_has_the_records_of_a_walk() {
    for settings in KINDS {
        let mut cluster = Cluster::<5>::start(settings).await;
        cluster.redis.check("SELECT other", "+OK").await;
        cluster.set("k", 0..600).await;
        cluster.delete("k", 0..50).await;

        cluster.redis.check("SELECT shop", "+OK").await;
        cluster.set("k", 0..20).await;
        let sets = "SADD k-set a b c d e f g h; SADD set a";
        cluster.redis.check(sets, ":8; :1").await;
        let mut plain = Vec::new();
        for number in 0..10 {
            let key = ObjectKey::new("shop", format!("k-plain{number}")).unwrap();
            plain.push((put(&cluster.nodes[0], &key, "v").await.context, key));
        }

        cluster.network.keeps_hints.store(true, Relaxed);
        cluster.network.apart.lock().insert(cluster.nodes[1].id());
        sleep(Duration::from_secs(10)).await;
        cluster.delete("k", 0..10).await;
        cluster.redis.check("SREM k-set b g", ":2").await;
        for (context, key) in plain.into_iter().take(7) {
            delete(&cluster.nodes[0], &key, context).await;
        }
        cluster.network.apart.lock().clear();

        let through = &cluster.nodes[1];
        until(async || {
            let service = through.service();
            let page = service.read_records(&Trusted, backup_of_shop()).await;
            page.is_ok_and(|page| page.absent.is_empty())
        })
        .await;

        let everything = ReadRecordsRequest {
            keyspaces: Vec::new(),
            ..backup_of_shop()
        };
        let (mut walked, _) = records(through, everything).await;
        walked.retain(|record| record.keyspace == "shop");
        assert!(walked.len() >= 15, "{settings}");

        for (prefix, shards, bytes_max) in [("", 1, 0), ("", 3, 1 << 13), ("k-", 1, 1 << 14)] {
            let request = ReadRecordsRequest {
                prefix: prefix.into(),
                shards,
                bytes_max,
                ..backup_of_shop()
            };
            let mut expected = walked.clone();
            expected.retain(|record| record.key.starts_with(prefix.as_bytes()));

            let (found, floor) = records(through, request).await;
            assert_eq!(found, expected, "{settings}: {prefix} {shards} {bytes_max}");
            assert!(found.iter().all(|record| record.version <= floor));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_reads_no_more_beside_other_keys_and_keyspaces() {
    for settings in KINDS {
        let mut cluster = Cluster::<3>::start(settings).await;
        cluster.set("few", 0..5).await;
        cluster.set("many", 0..100).await;
        let few_beside = cluster.reads("KEYS few*", "*5…").await;

        cluster.set("many", 100..400).await;
        cluster.redis.check("SELECT other", "+OK").await;
        cluster.set("few", 0..300).await;
        cluster.redis.check("SELECT shop", "+OK").await;
        let many_beside = cluster.reads("KEYS few*", "*5…").await;

        assert!(
            many_beside < few_beside + 50,
            "{settings}: {few_beside}, then {many_beside}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_reads_no_deleted_registers() {
    let mut cluster = Cluster::<3>::start(KINDS[0]).await;
    cluster.set("k", 0..100).await;
    cluster.delete("k", 5..100).await;
    let after_few = cluster.reads("KEYS *", "*5…").await;

    cluster.set("k", 100..600).await;
    cluster.delete("k", 100..600).await;
    let after_many = cluster.reads("KEYS *", "*5…").await;
    assert!(
        after_many < after_few + 50,
        "{after_few}, then {after_many}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_count_at_rest_reads_no_record_and_after_a_write_one_partition_at_most() {
    for settings in KINDS {
        let mut cluster = Cluster::<3>::start(settings).await;
        cluster.set("k", 0..300).await;
        assert_eq!(cluster.reads("DBSIZE", ":300").await, 0, "{settings}");

        let write = cluster.reads("SET k0 w", "+OK").await;
        let both = cluster.reads("SET k0 w; DBSIZE", "+OK; :300").await;
        assert!(both < write + 100, "{settings}: {write}, then {both}");
    }
}

/// The oracle is the set of keys that were written. One owner misses most changes, so its sums and
/// its index differ from those of the others.
#[tokio::test(start_paused = true)]
async fn counts_and_listings_are_exact_while_keys_expire_and_owners_differ() {
    for settings in KINDS {
        let mut cluster = Cluster::<5>::start(settings).await;
        cluster.set("old", 0..60).await;
        cluster.redis.check("DBSIZE", ":60").await;

        cluster.network.keeps_hints.store(true, Relaxed);
        cluster.network.apart.lock().insert(cluster.nodes[1].id());
        sleep(Duration::from_secs(10)).await;
        cluster.delete("old", 0..40).await;
        cluster.set("new", 0..30).await;
        let brief = "SET brief v EX 12; SADD set a b; EXPIRE set 24; HSET hash f v";
        cluster.redis.check(brief, "+OK; :2; :1; :1").await;
        cluster.network.apart.lock().clear();

        let named = |prefix, numbers: Range<usize>| numbers.map(move |at| format!("{prefix}{at}"));
        let mut expected: BTreeSet<_> = named("old", 40..60).chain(named("new", 0..30)).collect();
        expected.extend(["brief", "set", "hash"].map(str::to_owned));

        // The node that was away asks itself first.
        cluster.redis = cluster.network.redis(&cluster.nodes[1]).await;
        until(async || cluster.redis.say("SELECT shop").await == ["+OK"]).await;
        for expiring in ["brief", "set", "hash"] {
            let size = format!(":{}", expected.len());
            cluster.redis.check("DBSIZE", &size).await;
            assert_eq!(cluster.keys("*").await, expected, "{settings}");

            let few = expected.iter().filter(|key| key.starts_with("old5"));
            assert_eq!(cluster.keys("old5*").await, few.cloned().collect());

            if expiring != "hash" {
                sleep(Duration::from_secs(13)).await;
                expected.remove(expiring);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn before_the_switch_there_is_no_index_and_keys_are_listed_and_counted_all_the_same() {
    let network = Network::with_majorities();
    let nodes: [Node; 3] = upgraded_members(3, &network).await;
    set_keyspace(&nodes, "shop", KINDS[0]).await;
    let mut redis = network.redis(&nodes[0]).await;
    redis.check("SELECT shop", "+OK").await;
    until(async || redis.say("DBSIZE").await == [":0"]).await;

    let commands = "MSET a1 v a2 v b v; DEL a2; DBSIZE; KEYS a*";
    redis.check(commands, "+OK; :1; :2; *1 $2 a1").await;
    assert!(nodes.iter().all(|node| !node.store().has_key_index(64)));
}
