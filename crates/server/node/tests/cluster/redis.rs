//! Redis clients at nodes and gateways.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{Get, Operation, Request, Store, Trusted, Values, Write};
use dynamokv::storage::ObjectKey;
use dynamokv_client::{AnswerKind, Options, QuorumMode};
use dynamokv_redis_core::{Command, Program, Protocol};
use dynamokv_serve::Lanes;
use dynamokv_testkit::from_earlier_release;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::gateway::gateway;
use dynamokv_testkit::{
    Redis, TestNode, cluster_with, eventually, memory, network, now_ms, set_keyspace,
};

async fn cluster() -> Vec<TestNode> {
    cluster_of(3).await
}

async fn cluster_of(size: usize) -> Vec<TestNode> {
    cluster_with(size, |_, config| {
        config.redis_listen = Some("127.0.0.1:0".to_owned());
        config.redis_databases = vec!["1=other".to_owned(), "20=redis-db-3".to_owned()];
        memory()
    })
    .await
}

async fn at(node: &TestNode) -> Redis {
    Redis::connect(node.running().redis_address()).await
}

/// Creates the keyspace `other`, and selects it at the first node.
async fn other(nodes: &[TestNode], settings: &str) -> Redis {
    set_keyspace(nodes, "other", settings).await;
    let mut redis = at(&nodes[0]).await;
    redis.check("SELECT 1", "+OK").await;
    redis
}

#[tokio::test(start_paused = true)]
async fn first_writes_at_all_nodes_create_one_keyspace_and_count_exactly() {
    let mut nodes = cluster().await;
    let gateway = gateway(&nodes).await;
    let mut clients = join_all(nodes.iter().map(at)).await;
    clients.push(Redis::connect(gateway.redis_address()).await);
    clients[0].check("GET n; DBSIZE", "$-1; :0").await;
    let count = async |redis: &mut Redis| {
        let mut replies = Vec::new();
        for _ in 0..25 {
            replies.extend(redis.say("INCR n; INCR n").await);
        }
        replies
    };
    let mut told = join_all(clients.iter_mut().map(count)).await.concat();
    let dying = clients.remove(2);
    let (more, ()) = tokio::join!(join_all(clients.iter_mut().map(count)), nodes[2].kill());
    told.extend(more.concat());
    drop(dying);
    let all: BTreeSet<String> = (1..=350).map(|number| format!(":{number}")).collect();
    assert_eq!(told.into_iter().collect::<BTreeSet<_>>(), all);

    let client = network::connect([nodes[0].address()])
        .await
        .unwrap()
        .in_keyspace("redis");
    assert_eq!(client.get("n").await.unwrap().values[0].bytes, "350");
    client.put("n", "7").await.unwrap();
    clients[2].check("INCR n", ":8").await;
    nodes[1].kill().await;
    let reply = clients[0].say("INCR n").await.remove(0);
    assert!(
        reply.starts_with("-NOTAPPLIED") || reply.starts_with("-UNKNOWN"),
        "{reply}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_usual_database_with_siblings_is_refused_and_keeps_its_keys() {
    let mut nodes = cluster().await;
    from_earlier_release(&mut nodes).await;
    let client = network::connect([nodes[0].address()])
        .await
        .unwrap()
        .in_keyspace("redis");
    client.put("mine", "1").await.unwrap();
    let mut redis = at(&nodes[0]).await;
    redis
        .check(
            "SELECT default; APPEND a 1; SELECT 0; GET mine; SET a 1",
            "+OK; -SIBLINGS…default, which keeps siblings; +OK; -SIBLINGS…; -SIBLINGS…",
        )
        .await;
    eventually("the keyspace serves again", async || {
        client
            .get("mine")
            .await
            .is_ok_and(|found| found.values.len() == 1)
    })
    .await;
    nodes[0]
        .client()
        .order_keyspace("redis", Some("drop"))
        .await
        .unwrap();
    redis.check("SET a 1", "+OK").await;
}

#[tokio::test(start_paused = true)]
async fn a_first_write_needs_no_member_that_is_down() {
    let mut nodes = cluster().await;
    nodes[2].kill().await;
    let view = || nodes[0].running().parts().view();
    eventually("it is known to be down", async || view().live.len() < 3).await;

    let mut redis = at(&nodes[0]).await;
    redis.check("SET a 1; INCR a", "+OK; :2").await;
}

#[tokio::test(start_paused = true)]
async fn a_first_write_names_too_many_members_that_are_down_and_reads_go_on() {
    let mut nodes = cluster_of(5).await;
    nodes[3].kill().await;
    nodes[4].kill().await;
    let view = nodes[0].running().parts().view();
    let live = || nodes[0].running().parts().view().live.clone();
    eventually("they are known to be down", async || live().len() == 3).await;

    let is_readable = |key: &String| {
        let token = ObjectKey::new("redis", key.clone()).unwrap().token();
        let owners = view.current.owners(token).iter();
        owners.filter(|owner| live().contains(owner)).count() >= 2
    };
    let key = (0..1_000)
        .map(|key| key.to_string())
        .find(is_readable)
        .unwrap();
    let mut redis = at(&nodes[0]).await;
    redis
        .check(&format!("SET {key} 1; GET {key}"), "-NOTAPPLIED…n4; $-1")
        .await;

    let warnings = nodes[0].client().status().await.warnings.concat();
    assert!(warnings.contains("WRITE in redis"), "{warnings}");
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_never_reads_a_new_flag_with_old_data() {
    let nodes = cluster().await;
    let gateway = gateway(&nodes).await;
    for (name, settings) in [("exact", "linearizable"), ("latest", "last-writer strict")] {
        set_keyspace(&nodes, name, settings).await;
        let select = &format!("SELECT {name}");
        let mut writer = at(&nodes[0]).await;
        writer.check(select, "+OK").await;
        writer.check("SET data 10; SET flag 10", "+OK; +OK").await;
        let write = async {
            // Replies with two digits have the order of their numbers.
            for number in 11..=30 {
                let sent = format!("SET data {number}; SET flag {number}");
                writer.check(&sent, "+OK; +OK").await;
            }
        };

        let read = async |mut redis: Redis| {
            redis.check(select, "+OK").await;
            loop {
                let replies = redis.say("GET flag; GET absent; GET data").await;
                if replies.iter().any(|reply| reply.starts_with("-NOTAPPLIED")) {
                    continue;
                }
                assert_eq!(replies[1], "$-1");
                assert!(replies[0] <= replies[2], "{replies:?}");
                if replies[0] == "$2 30" {
                    break;
                }
            }
        };
        let at_node = at(&nodes[1]).await;
        let at_gateway = Redis::connect(gateway.redis_address()).await;
        tokio::join!(write, read(at_node), read(at_gateway));
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_overlap_keep_the_order_of_each_key() {
    let nodes = cluster_with(3, |_, config| {
        config.redis_listen = Some("127.0.0.1:0".to_owned());
        config.redis_overlap_writes = true;
        memory()
    })
    .await;
    let mut redis = at(&nodes[0]).await;

    let sent = (0..60).map(|turn| format!("INCR k{0}; GET k{0}", turn % 20));
    let expected = (0..60).map(|turn| format!(":{0}; $1 {0}", turn / 20 + 1));
    redis
        .check(
            &Vec::from_iter(sent).join(";"),
            &Vec::from_iter(expected).join("; "),
        )
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_notices_each_change_of_its_key() {
    let nodes = cluster().await;
    let mut ours = at(&nodes[0]).await;
    let mut theirs = at(&nodes[1]).await;
    for (meanwhile, result) in [
        ("SET k 1; DEL k", "*-1"),
        ("DEL k; SET other 1", "*2 :1 +PONG"),
        ("SET k 2 NX; GET k", "*2 :2 +PONG"),
        ("EXPIRE k 100", "*-1"),
        ("FLUSHDB", "*-1"),
    ] {
        ours.check("WATCH k; MULTI; INCR k; PING", "+OK; +OK; +QUEUED; +QUEUED")
            .await;
        theirs.say(meanwhile).await;
        ours.check("EXEC", result).await;
    }
    let expected = "+OK; -CROSSSLOT…one key; +OK; +QUEUED; -EXECABORT…";
    ours.check("WATCH k; WATCH l; MULTI; INCR k; EXEC", expected)
        .await;
    let expected = "+OK; +OK; -CROSSSLOT…one key; -EXECABORT…; :0";
    ours.check("WATCH k; MULTI; INCR l; EXEC; EXISTS k l", expected)
        .await;
}

#[tokio::test(start_paused = true)]
async fn several_keys_go_one_by_one_and_some_need_the_setting() {
    let nodes = cluster().await;
    let mut redis = other(&nodes, "linearizable").await;
    let expected = "+OK; +OK; *3 $1 1 $-1 $1 2; :3; :1; :1";
    redis
        .check(
            "MSET a 1; SET b 2; MGET a x b; EXISTS a a b; DEL b x b; HSET h f v",
            expected,
        )
        .await;
    let both = "MULTI; INCR a; INCR b; EXEC";
    let refusal = "-CROSSSLOT…update other --non-atomic";
    redis
        .check(both, &format!("+OK; +QUEUED; {refusal}; -EXECABORT…"))
        .await;
    redis
        .check(
            "RENAME a b; MSET a 7 b 7; MSETNX a 1 b 2",
            &format!("{refusal}; {refusal}; -CROSSSLOT…several keys"),
        )
        .await;
    let expected = "+OK; +QUEUED; +QUEUED; +QUEUED; *3 $1 1 +PONG $1 v";
    redis
        .check("MULTI; GET a; PING; HGET h f; EXEC", expected)
        .await;

    let advises = async || {
        let warnings = nodes[2].client().status().await.warnings;
        warnings.concat().contains("update other --non-atomic")
    };
    eventually("another node reports the refusal", advises).await;
    set_keyspace(&nodes, "other", "linearizable non-atomic").await;
    assert!(!advises().await);
    redis.check(both, "+OK; +QUEUED; +QUEUED; *2 :2 :1").await;
    let end = now_ms() + 100_000;
    let moves = format!("PEXPIREAT h {end}; RENAMENX h a; RENAME h a; HGET a f; PEXPIRETIME a");
    redis
        .check(&moves, &format!(":1; :0; +OK; $1 v; :{end}"))
        .await;
    redis
        .check("RENAME h a; COPY a c; HLEN c", "-ERR no such key; :1; :1")
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_scan_goes_on_at_any_node_and_has_each_key_once() {
    let nodes = cluster().await;
    let gateway = gateway(&nodes).await;
    set_keyspace(&nodes, "redis", "linearizable non-atomic").await;
    let mut clients = join_all(nodes.iter().map(at)).await;
    clients.push(Redis::connect(gateway.redis_address()).await);
    let mut keys: Vec<String> = (0..450).map(|number| format!("k{number}")).collect();
    let fill = format!("MSET {} 1; SADD kset 1; SET other 1", keys.join(" 1 "));
    clients[0].check(&fill, "+OK; :1; +OK").await;
    let mut cursor = 0;
    let mut found = Vec::new();
    for turn in 0.. {
        let page = clients[turn % 4]
            .say(&format!("SCAN {cursor} MATCH k* TYPE string"))
            .await;
        let words = page[0].split(' ');
        found.extend(
            words
                .clone()
                .filter(|word| word.starts_with('k'))
                .map(str::to_owned),
        );
        cursor = words.clone().nth(2).unwrap().parse::<u64>().unwrap();
        assert!(cursor < 1 << 53);
        if cursor == 0 {
            assert!(turn > 2, "{turn}");
            break;
        }
    }
    found.sort();
    keys.sort();
    assert_eq!(found, keys);
    let expected = ":452; *1 $4 kset; $…; +OK; :0; $-1";
    clients[3]
        .check(
            "DBSIZE; KEYS ?s*; RANDOMKEY; FLUSHALL; DBSIZE; RANDOMKEY",
            expected,
        )
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_key_never_expires_early() {
    let nodes = cluster().await;
    let mut holder = at(&nodes[0]).await;
    let mut rival = at(&nodes[1]).await;
    holder
        .check("SET far 1 EX 2147483647; TTL far", "+OK; :214748364…")
        .await;
    holder
        .check("PEXPIREAT far 9223372036854770000; TTL far", ":1; :3153…")
        .await;
    let sent = Instant::now();
    holder
        .check("SET lock a NX PX 300; APPEND lock b", "+OK; :…")
        .await;
    eventually("the rival gets the lock", async || {
        rival.say("SET lock c NX").await == ["+OK"] || rival.say("GET lock").await == ["$1 b"]
    })
    .await;
    assert!(sent.elapsed() >= Duration::from_millis(300));
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_a_keyspace_hold_for_the_result() {
    let nodes = cluster().await;
    let settings = "keys-max=2 linearizable ttl-max-s=900 ttl-s=500 value-bytes-max=8";
    let mut redis = other(&nodes, settings).await;
    redis
        .check("SET a 1234; APPEND a 56789; TTL a", "+OK; -ERR…8; :…")
        .await;
    let expected = "-ERR…900 s; :1; -ERR…900 s";
    redis
        .check("PERSIST a; EXPIRE a 800; EXPIRE a 901", expected)
        .await;
    let mut number = 0;
    eventually("the quota is reached", async || {
        number += 1;
        redis.say(&format!("INCR k{number}")).await[0].starts_with("-OOM")
    })
    .await;
    redis.check("INCR a; DEL a", ":1235; :1").await;
}

#[tokio::test(start_paused = true)]
async fn where_the_last_writer_wins_nothing_is_approximated() {
    let mut nodes = cluster().await;
    let mut redis = other(&nodes, "last-writer read-quorum=2 write-quorum=1").await;
    eventually("the clocks are compared", async || {
        redis.say("SETEX a 900 1").await == ["+OK"]
    })
    .await;
    for (sent, expected) in [
        ("SET a 2 KEEPTTL; GET a; TTL a", "+OK; $1 2; :…"),
        ("PERSIST a; TTL a; EXPIRE x 5", ":1; :-1; :0"),
        (
            "EXPIREAT a 4000000000; EXPIRETIME a; GET a",
            ":1; :4000000000; $1 2",
        ),
        (
            "SET a 3 NX; INCR a; HSET h f v",
            "-ERR…agreement; -ERR…agreement; -ERR…agreement",
        ),
        ("WATCH a; UNWATCH; GET a", "-ERR…agreement; +OK; $1 2"),
        (
            "SET c 2; MSET b 1; DEL b x; MGET b c",
            "+OK; +OK; :1; *2 $-1 $1 2",
        ),
    ] {
        redis.check(sent, expected).await;
    }
    nodes[1].kill().await;
    nodes[2].kill().await;
    redis.check("SET d 1; DEL c", "+OK; :0").await;
    nodes[1].restart().await.unwrap();
    eventually("both writes hold", async || {
        redis.say("MGET c d").await == ["*2 $-1 $1 1"]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn with_one_owner_only_commands_that_write_what_they_read_fail() {
    let mut nodes = cluster_of(5).await;
    let client = network::connect([nodes[0].address()]).await.unwrap();
    let owners = client.in_keyspace("other").owners(b"a");
    nodes.sort_by_key(|node| owners.iter().any(|owner| owner.to_string() == node.id()));

    let mut redis = other(&nodes, "last-writer").await;
    for node in &nodes[..3] {
        let mut redis = at(node).await;
        let expires =
            async || redis.say("SELECT 1; SETEX b 900 1; GET b").await == ["+OK", "+OK", "$1 1"];
        eventually("the clocks are compared", expires).await;
    }

    // If an owner is slow, or dies before its answer arrives, a fallback gets a copy that counts.
    let writer = client.in_keyspace("other").with(Options {
        w: Some(3),
        mode: QuorumMode::Strict,
        ..Options::default()
    });
    let writer = writer.with_ttl(Duration::from_secs(900)).unwrap();
    eventually(
        "only the owners were asked, and all have answered",
        async || {
            let written = writer.put("a", "1").await;
            written.is_ok_and(|written| {
                written
                    .answers
                    .iter()
                    .all(|answer| answer.kind == AnswerKind::Replica)
            })
        },
    )
    .await;
    let is_on_owners = async || {
        let key = ObjectKey::new("other", "a").unwrap();
        let copies = nodes.iter().map(|node| node.record_of(&key).is_some());
        copies.eq([false, false, true, true, true])
    };
    eventually("only the owners have the key", is_on_owners).await;

    nodes[3].kill().await;
    nodes[4].kill().await;
    for (sent, expected) in [
        ("GET a", "$1 1"),
        ("PERSIST a", "-…not readable"),
        ("DUMP a", "-…not readable"),
        ("SET a 2 KEEPTTL", "-…not readable"),
        ("DEL a", ":1"),
        ("SET a 3; GET a", "+OK; $1 3"),
    ] {
        redis.check(sent, expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_cannot_write_and_a_repeat_gets_its_reply_unless_that_is_long() {
    let nodes = cluster().await;
    let mut redis = other(&nodes, "linearizable").await;
    let store = nodes[0].running().parts().service();
    let words = ["GETSET", "k", "new"].map(Bytes::from).into();
    let program = Program::new(vec![Command::parse(words).unwrap()], Protocol::Resp2).encode();
    let send = async |operation: Operation| {
        let sent = store.send::<Values>(&Trusted, Request::new("other", "k", operation));
        sent.await.map(|mut answer| answer.values.remove(0).bytes)
    };
    let mut get = Get::default();
    get.program = program.clone();
    let refused = send(get.into()).await.unwrap_err();
    assert!(
        refused.message.contains("a read has commands that write"),
        "{refused}"
    );

    for (bytes, is_kept) in [(1_000, true), (100_000, false)] {
        redis
            .check(&format!("SETRANGE k {} x", bytes - 1), &format!(":{bytes}"))
            .await;
        let mut write = Write::program(program.clone());
        write.idempotency_key = bytes.to_string().into();
        let first = send(write.clone().into()).await.unwrap();
        redis.check("SET k 1", "+OK").await;
        write.repeated = true;
        let second = send(write.into()).await.unwrap();
        assert!(first.len() > bytes);
        assert_eq!(second, if is_kept { first } else { Bytes::new() });
        redis.check("GET k", "$1 1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_database_has_a_keyspace_of_its_own_that_tools_can_see() {
    let nodes = cluster().await;
    let gateway = gateway(&nodes).await;
    let mut redis = Redis::connect(gateway.redis_address()).await;
    let sent = "SELECT 15; SET a 1; SET b 2; SETEX c 900 3; WAIT 1 0; SELECT 0; GET a";
    redis.check(sent, "+OK; +OK; +OK; +OK; :1; +OK; $-1").await;

    // `INFO` leaves the number of keys out if its listings are slow.
    eventually("INFO counts the keys", async || {
        redis.say("INFO keyspace").await[0].contains("db15:keys=3,expires=")
    })
    .await;
    redis
        .check("FLUSHALL; SELECT 15; DBSIZE", "+OK; +OK; :0")
        .await;

    // The setting has given the usual keyspace of database 3 to another number.
    let mut redis = at(&nodes[0]).await;
    let sent = "SELECT 20; SET a 1; SELECT 3; FLUSHDB; SELECT 20; GET a";
    let expected = "+OK; +OK; -ERR…3=KEYSPACE; -NOTAPPLIED…3=KEYSPACE; +OK; $1 1";
    redis.check(sent, expected).await;
}

#[tokio::test(start_paused = true)]
async fn each_command_counts_against_the_request_quota() {
    let nodes = cluster().await;
    let mut redis = other(&nodes, "linearizable requests-per-second=2").await;
    for command in [
        "INCR k",
        "GET k",
        "RANDOMKEY",
        "SCAN 1",
        "SCRIPT EXISTS x",
        "GET ''",
    ] {
        let began = Instant::now();
        let replies = redis.say(&[command; 200].join(";")).await;
        let served = replies
            .iter()
            .filter(|it| !it.contains("requests-per-second"));
        let allowed = 2.0 * (1.0 + began.elapsed().as_secs_f64());
        assert!(served.count() as f64 <= allowed, "{command}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_without_matches_returns_before_it_has_seen_all_keys() {
    let nodes = cluster().await;
    let mut redis = other(&nodes, "last-writer non-atomic").await;
    let pairs: String = (0..5_000).map(|number| format!(" k{number} 1")).collect();
    redis.check(&format!("MSET{pairs}"), "+OK").await;

    let page = redis.say("SCAN 0 MATCH *:rare").await.remove(0);
    assert!(page.ends_with(" *0") && page != "*2 $1 0 *0", "{page}");

    // The index shows at once that no key has a prefix.
    redis.check("SCAN 0 MATCH rare:*", "*2 $1 0 *0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_commands_wait_for_a_lane_and_light_ones_do_not() {
    let nodes = cluster().await;
    set_keyspace(&nodes, "heavy", "linearizable").await;
    let mut light = at(&nodes[0]).await;
    let fill = format!("SELECT heavy; RPUSH list{}", " x".repeat(25_000));
    for length in [25_000, 50_000, 75_000, 100_000] {
        light.check(&fill, &format!("+OK; :{length}")).await;
    }
    light
        .check(&format!("SET {} 1", "a".repeat(4_000)), "+OK")
        .await;

    // Each of these visits all of its input. An `RPUSH` would not, and is light.
    let pattern = format!("KEYS *{}b", "a".repeat(2_000));
    for (command, reply) in [
        ("LPOS list y", "$-1"),
        ("LREM list 0 x", ":100000"),
        (&pattern, "*0"),
    ] {
        let mut heavy = at(&nodes[1]).await;
        heavy.check("SELECT heavy", "+OK").await;
        // Other tests of this process use the lanes too, so those of the keyspace are waited for.
        let cores = std::thread::available_parallelism().unwrap().get();
        let mut taken = Vec::new();
        for _ in 0..cores.div_ceil(2) {
            taken.push(Lanes::of_process().enter("heavy").await);
        }

        let mut waiting = pin!(heavy.check(command, reply));
        let others = ["INCR a; GET b"; 10].join(";");
        tokio::select! {
            () = &mut waiting => panic!("{command:.20} has run without a lane"),
            replies = light.say(&others) => assert!(!replies.iter().any(|it| it.starts_with('-'))),
        }
        drop(taken);
        waiting.await;
    }
}
