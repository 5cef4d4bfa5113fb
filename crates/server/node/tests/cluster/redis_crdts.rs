//! Redis clients in a keyspace with siblings get the replies of Redis.

use std::process::Stdio;

use dynamokv::api::{Action, KeyspaceSettings, Put, Request, Store, Trusted, Values};
use dynamokv_testkit::seeded_rng::SeededRng;
use dynamokv_testkit::{
    Redis, TestNode, cluster_with, eventually, memory, set_keyspace, setting_changes,
};
use tempfile::TempDir;
use tokio::net::UnixStream;
use tokio::process::Command;

use super::gateway::gateway;

/// `k` stands for a key, `n` for a name, and `v` for a value or an amount.
const FORMS: &str = "INCR k;DECR k;INCRBY k v;DECRBY k v;GET k;MGET k k;SADD k n n;SREM k n n n;\
    SISMEMBER k n;SMISMEMBER k n n;SMEMBERS k;SCARD k;SSCAN k 0;SSCAN k 0 MATCH a* COUNT 99;\
    SSCAN k x;HSET k n v;HSET k n v n v;HSET k n v n;HMSET k n v;HINCRBY k n v;HINCRBY k n v;\
    HGET k n;HMGET k n n n;HDEL k n n;HEXISTS k n;HSTRLEN k n;HLEN k;HKEYS k;HVALS k;HGETALL k;\
    HSCAN k 0 MATCH ?;HSCAN k 0 COUNT v;DEL k;UNLINK k k;EXISTS k k;TOUCH k;TYPE k;\
    EXPIRE k 900;EXPIRE k 800 NX;PEXPIRE k 700000 XX;EXPIRE k 0;EXPIREAT k 1;EXPIRE k 9 n;PERSIST k;\
    SET k v;SET k v;SET k v EX 900;SET k v PX 800000 NX;SET k v XX;SET k v KEEPTTL;SET k v PXAT 1;\
    SET k v XX KEEPTTL;SET k v EX 0;SET k v NX XX;SET k v n;SETEX k 900 v;PSETEX k n v;SETNX k v;\
    GETEX k;GETEX k EX 900;GETEX k PERSIST;GETEX k PXAT 1;GETEX k EX 0;GETEX k n;\
    MSET k v k v;MSET k v k;STRLEN k;GETRANGE k 1 -1;GET k;PERSIST k;SET k \"\\x00\\xff\"";
const VALUES: &str = "0 1 7 -3 007 text '' 9223372036854775807 -9223372036854775808";

async fn cluster() -> Vec<TestNode> {
    let nodes = cluster_with(3, |_, config| {
        config.redis_listen = Some("127.0.0.1:0".to_owned());
        config.redis_databases = vec!["0=carts".to_owned()];
        memory()
    })
    .await;

    set_keyspace(&nodes, "carts", "").await;
    let allow = nodes[0]
        .client()
        .order_keyspace("carts", Some("update redis-siblings"))
        .await;
    allow.unwrap();
    nodes
}

async fn at(node: &TestNode) -> Redis {
    Redis::connect(node.running().redis_address()).await
}

async fn allow_nx(nodes: &[TestNode], keyspace: &str) {
    let client = nodes[0].client();
    client.await_setting("format-9", Some("on")).await;
    let name = KeyspaceSettings::name_of(keyspace);
    let change = setting_changes(&[(&name, Some("non-atomic non-exclusive-nx"))]);
    nodes[0]
        .running()
        .parts()
        .service()
        .change_settings(change)
        .await
        .unwrap();
}

fn command(rng: &mut SeededRng) -> String {
    let mut pick = |choices: &'static str, separator| {
        let choices = Vec::from_iter(choices.split(separator));
        choices[rng.below(choices.len() as u64) as usize]
    };
    let words = pick(FORMS, ';').split(' ').map(|word| match word {
        "k" => pick("x y z", ' '),
        "n" => pick("a ab b ''", ' '),
        "v" => pick(VALUES, ' '),
        word => word,
    });
    Vec::from_iter(words).join(" ")
}

/// Sorts the elements of a reply whose order Redis leaves open.
fn normalized(command: &str, reply: &str) -> String {
    let (head, width) = match command.split(' ').next().unwrap() {
        _ if reply.starts_with('-') => return reply.to_owned(),
        "SMEMBERS" | "HKEYS" | "HVALS" | "KEYS" => (1, 2),
        "HGETALL" => (1, 4),
        "SSCAN" => (4, 2),
        "HSCAN" => (4, 4),
        _ => return reply.to_owned(),
    };

    let words = Vec::from_iter(reply.split(' '));
    let mut elements = Vec::from_iter(words[head..].chunks(width));
    elements.sort();
    format!("{:?} {elements:?}", &words[..head])
}

/// Returns all names of a scan, whose calls go to the clients in turn, and the number of calls.
async fn scan(clients: &mut [Redis], command: &str) -> (Vec<String>, usize) {
    let mut names = Vec::new();
    let mut cursor = 0_u64;
    for call in 0..100 {
        let client = &mut clients[call % clients.len()];
        let reply = client.say(&format!("{command} {cursor}")).await.remove(0);
        names.extend(reply.split(' ').skip(5).step_by(2).map(str::to_owned));

        cursor = reply.split(' ').nth(2).unwrap().parse().expect(&reply);
        assert!(cursor < 1 << 53);
        if cursor == 0 {
            names.sort();
            return (names, call + 1);
        }
    }
    panic!("the scan does not end");
}

async fn put(
    node: &TestNode,
    key: &str,
    sort: Option<&'static str>,
    value: &'static str,
) -> Values {
    let mut request = Request::new("carts", key.to_owned(), Action::Put(Put::new(value)));
    request.sort = sort.map(Into::into);
    let store = node.running().parts().service();
    store.send(&Trusted, request).await.unwrap()
}

/// Gives a key a plain value that is concurrent with its set.
async fn put_beside_set(node: &TestNode, redis: &mut Redis, key: &str) {
    let context = put(node, key, None, "old").await.context;
    redis
        .check(&format!("DEL {key}; SADD {key} m"), ":1; :1")
        .await;

    let mut late = Put::new("plain");
    late.context = context;
    let request = Request::new("carts", key.to_owned(), Action::Put(late));
    let store = node.running().parts().service();
    store.send::<Values>(&Trusted, request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs redis-server; `make test` runs it"]
async fn random_pipelines_get_the_replies_of_redis() {
    let directory = TempDir::new().unwrap();
    let _server = Command::new("redis-server")
        .args(["--port", "0", "--save", "", "--unixsocket", "socket"])
        .current_dir(&directory)
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("redis-server does not start; run `scripts/setup.sh redis-server`");
    let connect = || UnixStream::connect(directory.path().join("socket"));
    eventually("Redis listens", async || connect().await.is_ok()).await;
    let mut oracle = Redis::over(connect().await.unwrap());

    let nodes = cluster().await;
    allow_nx(&nodes, "carts").await;
    let gateway = gateway(&nodes).await;
    let mut clients = [
        at(&nodes[0]).await,
        Redis::connect(gateway.redis_address()).await,
    ];
    clients[1].check("SELECT carts", "+OK").await;

    let mut rng = SeededRng::new("REDIS_SEED");
    for round in 0..80 {
        let ours = &mut clients[round % 2];
        let hello = format!("HELLO {}", 2 + rng.below(2));
        ours.say(&hello).await;
        oracle.say(&hello).await;

        let mut commands = Vec::from_iter((0..25).map(|_| command(&mut rng)));
        // A listing passes all partitions, and so takes as long as many other commands.
        if round % 15 == 0 {
            // Redis counts an expired key until a command looks at it.
            commands.extend(["EXISTS x y z", "DBSIZE", "KEYS *"].map(str::to_owned));
        }

        let pipeline = commands.join(";");
        let replies = ours.say(&pipeline).await;
        let expected = oracle.say(&pipeline).await;
        for ((command, reply), expected) in commands.iter().zip(replies).zip(expected) {
            assert_eq!(
                normalized(command, &reply),
                normalized(command, &expected),
                "{command} in {pipeline}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_set_is_scanned_in_pages_and_whole_at_another_port() {
    let nodes = cluster().await;
    let mut clients = [at(&nodes[0]).await, at(&nodes[1]).await];
    let members = Vec::from_iter((0..1_100).map(|number| format!("m{number:04}")));
    let all = members.join(" ");
    let sent = format!("SADD s {all} m0000; SCARD s; SMEMBERS s; SMISMEMBER s {all} x");
    clients[0]
        .check(&sent, ":1100; :1100; *1100…m1099; *1101…:1 :0")
        .await;

    let (found, calls) = scan(&mut clients[..1], "SSCAN s").await;
    assert_eq!(found, members);
    assert!(calls > 1);

    let (mut found, _) = scan(&mut clients, "SSCAN s").await;
    found.dedup();
    assert_eq!(found, members);

    let sent = format!("HSET h {all}; HGET h m1098; HDEL h {all}; DEL s h; EXISTS s h");
    clients[1]
        .check(&sent, ":550; $5 m1099; :550; :1; :0")
        .await;
}

#[tokio::test(start_paused = true)]
async fn plain_values_are_strings_and_listings_have_each_key_once() {
    let nodes = cluster().await;
    let mut clients = [at(&nodes[0]).await, at(&nodes[1]).await];
    let keys = Vec::from_iter((0..240).map(|number| format!("k{number:03}")));
    for key in &keys[..80] {
        put(&nodes[0], key, None, "plain").await;
    }
    for key in &keys[80..160] {
        put_beside_set(&nodes[0], &mut clients[0], key).await;
    }
    for key in &keys[160..] {
        clients[0].check(&format!("SADD {key} m"), ":1").await;
    }
    put(&nodes[0], "k001", None, "sibling").await;
    put(&nodes[0], "items", Some("sort"), "item").await;

    assert_eq!(scan(&mut clients, "SCAN").await.0, keys);
    for (sent, expected) in [
        ("DBSIZE; KEYS k23*; RANDOMKEY", ":240; *10…; $4 k…"),
        (
            "GET k000; TYPE k000; GET k001",
            "$5 plain; +string; -SIBLINGS…siblings",
        ),
        ("INCR k000; SADD k000 m", "-WRONGTYPE…; -WRONGTYPE…"),
        (
            "SET k000 v; SET k001 v PXAT 1; STRLEN k000",
            "-WRONGTYPE…plain value; -WRONGTYPE…; :5",
        ),
        ("TYPE k100; EXISTS k000 k001 k100 items", "+set; :3"),
        ("DEL k001 k100; EXISTS k001 k100", ":2; :0"),
        ("DEL items", "-WRONGTYPE…items"),
        ("SELECT 1; FLUSHALL; SELECT 0; DBSIZE", "+OK; +OK; +OK; :0"),
    ] {
        clients[0].check(sent, expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_is_listed_while_its_replicas_differ() {
    let mut nodes = cluster().await;
    nodes[2].kill().await;
    at(&nodes[0]).await.check("SADD s m", ":1").await;
    nodes[2].restart().await.unwrap();

    let mut redis = at(&nodes[2]).await;
    eventually("the node lists keys", async || {
        let reply = redis.say("DBSIZE").await;
        assert_ne!(reply, [":0"]);
        reply == [":1"]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn what_needs_agreement_is_refused_and_each_remedy_works() {
    let nodes = cluster().await;
    let mut redis = at(&nodes[0]).await;
    for sent in [
        "SET k 1 GET",
        "EVAL return 1 k",
        "SETNX k 1",
        "SPOP k",
        "RENAME k l",
        "WATCH k",
    ] {
        redis.check(sent, "-SIBLINGS…--kind linearizable").await;
    }

    redis
        .check("SET k 1 XX", "-SIBLINGS…update carts --non-exclusive-nx")
        .await;

    let transaction = "UNWATCH; MULTI; INCR k; SADD s m; EXEC";
    let expected =
        "+OK; +OK; -SIBLINGS…transaction=False; -SIBLINGS…update carts --non-atomic; -EXECABORT…";
    redis.check(transaction, expected).await;

    set_keyspace(&nodes, "carts", "non-atomic").await;
    redis
        .check(transaction, "+OK; +OK; +QUEUED; +QUEUED; *2 :1 :1")
        .await;
    let expected = "+OK; +QUEUED; -SIBLINGS…agreement; -EXECABORT…; $1 1";
    redis
        .check("MULTI; INCR k; SPOP s; EXEC; GET k", expected)
        .await;

    // `INFO` leaves the number of keys out if its listings are slow.
    eventually("INFO counts both keys", async || {
        redis.say("INFO keyspace").await[0].contains("db0:keys=2,")
    })
    .await;

    set_keyspace(&nodes, "locks", "").await;
    let mut other = at(&nodes[0]).await;
    redis.check("SELECT locks", "+OK").await;
    other.check("SELECT locks", "+OK").await;
    nodes[0]
        .client()
        .order_keyspace("locks", Some("drop"))
        .await
        .unwrap();
    set_keyspace(&nodes, "locks", "linearizable").await;
    redis.check("SETNX k 5", ":1").await;
    other.check("INCR k", ":6").await;
}

#[tokio::test(start_paused = true)]
async fn each_type_expires_with_the_replies_of_redis() {
    let nodes = cluster().await;
    set_keyspace(&nodes, "carts", "non-atomic").await;
    let mut redis = at(&nodes[0]).await;
    put(&nodes[0], "plain", None, "value").await;
    redis
        .check("INCR counter; SADD set m; HSET hash f v", ":1; :1; :1")
        .await;

    redis
        .check("EXPIRE plain 9; DEL plain", "-SIBLINGS…last-writer; :1")
        .await;

    for key in ["counter", "set", "hash"] {
        for (sent, expected) in [
            (
                "TTL k; PERSIST k; EXPIRE k 9 XX; EXPIRE k 9 GT",
                ":-1; :0; :0; :0",
            ),
            ("EXPIRE k 990 NX; EXPIRE k 9 NX; TTL k", ":1; :0; :9…"),
            ("EXPIRE k 590 GT; EXPIRE k 590 LT; PTTL k", ":0; :1; :5…"),
            ("PERSIST k; EXPIRETIME k; PEXPIRE k 1", ":1; :-1; :1"),
        ] {
            redis.check(&sent.replace('k', key), expected).await;
        }
    }
    eventually("all keys have expired", async || {
        redis.say("EXISTS counter set hash").await == [":0"]
    })
    .await;

    for (sent, expected) in [
        (
            "DBSIZE; KEYS *; TTL set; EXPIRE set 9; DEL set",
            ":0; *0; :-2; :0; :0",
        ),
        ("INCR counter; TTL counter", ":1; :-1"),
        (
            "MULTI; INCR k; EXPIRE k 990; EXEC",
            "+OK; +QUEUED; +QUEUED; *2 :1 :1",
        ),
        ("INCR k; TTL k; EXPIREAT k 1; GET k", ":2; :9…; :1; $-1"),
        ("INCR k; TTL k; EXPIRE k -1; EXISTS k", ":1; :-1; :1; :0"),
    ] {
        redis.check(sent, expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn database_0_keeps_siblings_if_its_settings_say_so() {
    let nodes = cluster_with(3, |_, config| {
        config.redis_listen = Some("127.0.0.1:0".to_owned());
        memory()
    })
    .await;
    let mut early = at(&nodes[0]).await;
    eventually("the node serves", async || {
        early.say("GET k").await == ["$-1"]
    })
    .await;

    allow_nx(&nodes, "redis").await;
    early.check("SET k 1 NX", "+OK").await;

    // Any command may be the first of its connection.
    let gateway = gateway(&nodes).await;
    for address in [nodes[0].running().redis_address(), gateway.redis_address()] {
        for (sent, expected) in [
            ("KEYS *", "*1 $1 k"),
            ("MGET k l", "*2 $1 1 $-1"),
            (
                "MULTI; SET k 0; INCR k; EXEC",
                "+OK; +QUEUED; +QUEUED; *2 +OK :1",
            ),
        ] {
            Redis::connect(address).await.check(sent, expected).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_with_siblings_takes_writes_only_with_a_flag() {
    let nodes = cluster().await;
    let mut redis = at(&nodes[0]).await;
    redis.check("SELECT misspelt", "-…was not created").await;

    for (keyspace, flag) in [
        ("default", "redis-siblings"),
        ("nx", "non-exclusive-nx"),
        ("local", "read-quorum=local"),
    ] {
        set_keyspace(&nodes, keyspace, "").await;
        redis
            .check(&format!("SELECT {keyspace}; GET n"), "+OK; $-1")
            .await;
        for write in [
            "INCR n",
            "SET n 1",
            "SADD s m",
            "HSET h f v",
            "DEL n",
            "EXPIRE n 9",
        ] {
            redis.check(write, "-SIBLINGS…--redis-siblings").await;
        }
        eventually("it is reported", async || {
            nodes[1].client().has_problem("redis-refused").await
        })
        .await;

        let update = format!("update {flag}");
        nodes[0]
            .client()
            .order_keyspace(keyspace, Some(&update))
            .await
            .unwrap();
        redis.check("INCR n", ":1").await;
    }
}
