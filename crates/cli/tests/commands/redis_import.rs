//! Imports of a real `redis-server`.

use std::fs;
use std::pin::pin;
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::Barrier;

use crate::backups::run;
use crate::program::{Dynamokv, exit};
use crate::support::proxy::{Direction, Line, Proxy};
use crate::support::{
    Redis, TestNode, cluster_with, eventually, memory, reserved_address, set_keyspace,
};

/// A Redis, and a cluster to import it into.
struct Scene {
    source: Redis,
    source_address: String,
    target: Redis,
    nodes: Vec<TestNode>,
    shell: Dynamokv,
    _server: Child,
    directory: TempDir,
}

impl Scene {
    async fn new(nodes: usize, redis_options: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let source_address = reserved_address();
        let server = Command::new("redis-server")
            .args(["--bind", "127.0.0.1", "--port", port_of(&source_address)])
            .args(redis_options.split_whitespace())
            .current_dir(&directory)
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("redis-server does not start; run `scripts/setup.sh redis-server`");
        let listens = async || TcpStream::connect(&source_address).await.is_ok();
        eventually("Redis listens", listens).await;

        let nodes = cluster_with(nodes, |_, config| {
            config.redis_listen = Some("127.0.0.1:0".to_owned());
            config.single = nodes == 1;
            config.bootstrap &= !config.single;
            memory()
        })
        .await;
        Self {
            source: Redis::connect(Some(&source_address)).await,
            source_address,
            target: Redis::connect(nodes[0].running().redis_address()).await,
            shell: Dynamokv::through(nodes.iter().map(TestNode::address)),
            nodes,
            _server: server,
            directory,
        }
    }

    async fn fill(&mut self, commands: &str) {
        let replies = self.source.say(commands).await;
        assert!(!replies.iter().any(|it| it.starts_with('-')), "{replies:?}");
    }

    /// Runs a command for each `i` from 1 to `count`. Its words are expressions of Lua.
    async fn repeat(&mut self, count: usize, words: &str) {
        let script = format!("for i = 1, {count} do redis.call({words}) end");
        self.fill(&format!("EVAL \"{script}\" 0")).await;
    }

    /// `SOURCE` in the arguments stands for the address of Redis.
    fn command(&self, arguments: &str) -> Command {
        let arguments = arguments.replace("SOURCE", &self.source_address);
        let mut command = self.shell.command(&["-o", "json", "import"]);
        command
            .args(arguments.split(' '))
            .current_dir(&self.directory);
        command.env_remove("REDISCLI_AUTH");
        command
    }

    async fn import(&self, arguments: &str, code: i32) -> Output {
        let output = self.command(arguments).output().await.unwrap();
        assert_eq!(exit(&output), code, "{arguments}: {output:?}");
        output
    }

    async fn assert_same(&mut self, commands: &str) {
        for command in commands.split(';') {
            let expected = self.source.say(command).await;
            assert_eq!(self.target.say(command).await, expected, "{command}");
        }
    }

    /// Imports through a proxy, and runs `change` just before Redis gets the word `trigger`.
    async fn import_with_change(&mut self, trigger: &str, change: &str, code: i32) -> Output {
        let barrier = Arc::new(Barrier::new(2));
        let line = Breakpoint {
            word: Some(format!("\n{trigger}\r")),
            seen: Vec::new(),
            barrier: Arc::clone(&barrier),
        };
        let proxy = Proxy::to(&self.source_address).for_one_connection();
        let address = proxy.start(line).await;

        let import = self.command(&format!("redis://{address}")).spawn().unwrap();
        let mut output = pin!(import.wait_with_output());
        tokio::select! {
            _ = barrier.wait() => {}
            output = &mut output => panic!("the import has not sent {trigger}: {output:?}"),
        }

        self.fill(change).await;
        barrier.wait().await;

        let output = output.await.unwrap();
        assert_eq!(exit(&output), code, "{output:?}");
        output
    }
}

/// Holds the first request that has a word, between two meetings with the test at the barrier.
#[derive(Clone)]
struct Breakpoint {
    word: Option<String>,
    seen: Vec<u8>,
    barrier: Arc<Barrier>,
}

impl Line for Breakpoint {
    async fn before_write(&mut self, direction: Direction, piece: &[u8]) {
        if direction == Direction::ToClient {
            return;
        }

        self.seen.extend(piece);
        let seen = String::from_utf8_lossy(&self.seen);
        if self.word.take_if(|word| seen.contains(&**word)).is_some() {
            self.barrier.wait().await;
            self.barrier.wait().await;
        }
    }
}

fn port_of(address: &str) -> &str {
    address.rsplit_once(':').unwrap().1
}

fn result(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap()
}

fn count(output: &Output, what: &str) -> Value {
    result(output)["databases"][0]["records"][what].clone()
}

fn assert_says(output: &Output, part: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains(part), "{part}\n{said}");
}

async fn number(redis: &mut Redis, command: &str) -> i64 {
    redis.say(command).await[0][1..].parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn five_types_arrive_and_again_with_a_node_down() {
    let mut scene = Scene::new(3, "").await;
    scene
        .fill(r#"SET "\xff\x00\r\n" "\x00\r\n"; SET empty """#)
        .await;
    scene
        .fill("HSET h b 1 a 2; SADD s 3 1; RPUSH l b a b")
        .await;
    scene.fill("ZADD z -inf a 0.1 b 1e300 c inf d").await;
    scene.repeat(1_200, "'SET', i, i").await;
    let reads = r#"GET "\xff\x00\r\n"; GET empty; HGETALL h; SMEMBERS s; LRANGE l 0 -1; TTL l;
        ZRANGE z 0 -1; ZCOUNT z 0.1 0.1; ZSCORE z d; GET 1200; DBSIZE"#;

    let output = scene.import("redis://SOURCE", 0).await;
    assert_eq!(count(&output, "written"), 1_206);
    scene.assert_same(&reads.replace('\n', "")).await;

    scene.nodes[2].kill().await;
    scene.fill("HDEL h b; RPUSH l c").await;
    let output = scene.import("redis://SOURCE", 0).await;
    assert!(count(&output, "unchanged").as_u64() >= Some(1_204));
    scene.assert_same("HGETALL h; LRANGE l 0 -1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ttl_does_not_grow_whatever_the_clock_of_the_cluster_says() {
    let mut scene = Scene::new(1, "").await;
    scene.nodes[0].adjust_clock(Duration::from_secs(86_400));
    scene.repeat(2_000, "'SADD', 'large', i").await;
    scene
        .fill("EXPIRE large 900; SETEX small 900 v; SET plain v")
        .await;
    scene.fill("SET far v PXAT 9000000000000000000").await;

    // The rate makes the records wait between their read and their write.
    scene.import("redis://SOURCE --ttl 1h --rate 0.01", 0).await;
    for command in ["PTTL small", "PTTL large"] {
        let there = number(&mut scene.source, command).await;
        let here = number(&mut scene.target, command).await;
        // Both sides round to milliseconds.
        assert!((800_000..=there + 2).contains(&here), "{here} of {there}");
    }
    assert!((3_500..=3_600).contains(&number(&mut scene.target, "TTL plain").await));
    assert!(number(&mut scene.target, "TTL far").await > 1 << 34);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_collections_are_read_in_pages_and_up_to_the_limit() {
    let mut scene = Scene::new(1, "").await;
    scene.repeat(5_000, "'HSET', 'h', i, -i").await;
    scene.repeat(5_000, "'SADD', 's', i").await;
    scene.repeat(5_000, "'ZADD', 'z', -i, i").await;
    scene.repeat(5_000, "'RPUSH', 'l', i").await;
    scene.repeat(300, "'RPUSH', 'giant', ('x'):rep(1e5)").await;
    scene
        .fill("SETRANGE full 4194303 x; CONFIG RESETSTAT")
        .await;

    let output = scene.import("redis://SOURCE", 2).await;
    assert_says(&output, "\"giant\": the value exceeds the limit of 4194304");
    let info = scene.source.say("INFO all").await.remove(0);
    for whole in ["cmdstat_hgetall", "cmdstat_smembers", "cmdstat_zrange"] {
        assert!(!info.contains(whole), "{info}");
    }
    let mut fields = info.split(' ');
    let sent = fields.find_map(|field| field.strip_prefix("total_net_output_bytes:"));
    assert!(sent.unwrap().parse::<u64>().unwrap() < 12 << 20, "{sent:?}");

    scene
        .assert_same("HLEN h; HGET h 77; SCARD s; STRLEN full")
        .await;
    scene
        .assert_same("ZRANGE z 0 -1 WITHSCORES; LRANGE l 0 -1")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_are_left_are_named() {
    let mut scene = Scene::new(1, "").await;
    scene
        .fill(r#"XADD "a\x1b\n" * f v; SET "" v; SETRANGE big 4194304 x"#)
        .await;
    scene.repeat(1, "'SET', ('k'):rep(70000), 'v'").await;
    scene.fill("HSET kept f v; HSET fields f v g w").await;
    // Fields have a ttl since Redis 7.4.
    let has_field_ttls = scene.source.say("HEXPIRE fields 900 FIELDS 1 g").await == ["*1 :1"];

    let output = scene.import("redis://SOURCE", 2).await;
    assert_says(&output, r#"key "a\u{1b}\n": the type stream"#);
    for key in ["key \"\": ", "key \"big\": ", "kkk...\": "] {
        assert_says(&output, key);
    }
    if has_field_ttls {
        assert_says(&output, "key \"fields\": a field of the hash has a TTL");
    }

    let listed = fs::read_to_string(scene.directory.path().join("import.rejected.jsonl")).unwrap();
    assert_eq!(listed.lines().count(), 4 + usize::from(has_field_ttls));
    assert_eq!(count(&output, "rejected"), listed.lines().count());
    scene.assert_same("HGETALL kept").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_may_change_between_any_two_reads() {
    let mut scene = Scene::new(1, "").await;
    for trigger in ["TYPE", "STRLEN", "GET"] {
        scene.fill("SET gone v; SET other v").await;
        let change = format!("DEL gone other; RPUSH other {trigger}");
        let output = scene.import_with_change(trigger, &change, 0).await;
        assert_eq!(count(&output, "expired"), 1);
        scene.assert_same("EXISTS gone; LRANGE other 0 -1").await;
    }

    // The second page of a list begins at this index.
    for change in ["LPOP l 10", "SET l v"] {
        scene.repeat(3_000, "'RPUSH', 'l', i").await;
        scene.import_with_change("1024", change, 0).await;
        scene.assert_same("TYPE l; LRANGE l 0 -1").await;
    }

    scene.repeat(20, "'SET', i, i").await;
    let output = scene
        .import_with_change("GET", "SETRANGE 7 30000000 x", 2)
        .await;
    assert_eq!(count(&output, "rejected"), 1);
    assert_eq!(count(&output, "written"), 19);

    let output = scene
        .import_with_change("GET", "CLIENT KILL TYPE normal", 4)
        .await;
    assert_says(&output, "retry the import");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_database_goes_into_its_own_or_is_named() {
    let mut scene = Scene::new(1, "--databases 17").await;
    scene.import("redis://SOURCE", 0).await;
    set_keyspace(&scene.nodes, "redis-db-2", "strict").await;
    for database in [0, 2, 3, 16] {
        scene
            .fill(&format!("SELECT {database}; SET k {database}"))
            .await;
    }

    let output = scene.import("redis://SOURCE", 2).await;
    assert_says(&output, "redis-db-2 has another use");
    assert_says(&output, "database 16 with 1 key is not imported");
    scene.assert_same("SELECT 0; GET k; SELECT 3; GET k").await;
    assert_says(
        &scene.import("redis://SOURCE/17 -k redis", 6).await,
        "SELECT 17",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_keyspace_takes_one_database() {
    let mut scene = Scene::new(1, "").await;
    scene.fill("SET k 0; SELECT 3; SETEX k 900 3").await;
    let output = scene.import("redis://SOURCE/3 -k cache", 6).await;
    assert_says(&output, "dynamokv keyspace create");

    set_keyspace(&scene.nodes, "cache", "last-writer").await;
    let output = scene.import("redis://SOURCE -k cache", 2).await;
    assert_says(&output, "database 3 with 1 key is not imported");
    scene.target.check("SELECT cache; GET k", "+OK; $1 0").await;

    let output = scene.import("redis://SOURCE/3 -k cache", 0).await;
    assert_eq!(result(&output)["gaps"], json!([]));
    scene.assert_same("GET k; DBSIZE").await;
    assert!((800..=900).contains(&number(&mut scene.target, "TTL k").await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_is_used_and_never_printed() {
    let mut scene = Scene::new(1, "--requirepass secret").await;
    scene.fill("AUTH secret; HSET k f v").await;
    let rights = "~* +@read +@transaction +@connection +info";
    scene
        .fill(&format!(
            "ACL SETUSER reader on >secret@/% {rights} -memory"
        ))
        .await;
    scene.fill("ACL SETUSER weak on >secret ~* +@read").await;

    for (arguments, code, part) in [
        ("redis://reader:secret%40%2F%25@SOURCE", 0, ""),
        ("redis://:secret@SOURCE", 0, ""),
        ("redis://SOURCE", 6, "REDISCLI_AUTH"),
        ("redis://:secrets@SOURCE", 6, "does not accept"),
        ("redis://weak:secret@SOURCE", 6, "+@transaction"),
        ("redis://:secret@SOURCE/one", 2, "database"),
        ("redis://SOURCE?password=secret", 2, "options"),
        ("rdis://:secret@SOURCE", 2, "redis://"),
        ("from redis://:secret@SOURCE", 2, "the only source"),
        ("redis://:secret@SOURCE --key id", 2, "--key"),
    ] {
        let output = scene.import(arguments, code).await;
        assert_says(&output, part);
        assert!(!format!("{output:?}").contains("secret"), "{output:?}");
    }

    let mut command = scene.command("redis://reader:@SOURCE");
    let output = command.env("REDISCLI_AUTH", "secret@/%").output().await;
    assert_eq!(count(&output.unwrap(), "unchanged"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_needs_a_trusted_authority() {
    let mut scene = Scene::new(1, "--tls-auth-clients no").await;
    let certs = scene.directory.path().join("certs");
    let dir = certs.to_str().unwrap();
    scene.shell.text(&["certs", "create", "--dir", dir]).await;
    let issue = ["certs", "node", "r", "--host", "127.0.0.1", "--dir", dir];
    scene.shell.text(&issue).await;

    let address = reserved_address();
    let port = port_of(&address);
    let files = "tls-cert-file certs/r.crt tls-key-file certs/r.key";
    scene
        .fill(&format!("CONFIG SET {files} tls-port {port}; SET k v"))
        .await;

    let url = format!("rediss://{address}");
    assert_says(&scene.import(&url, 4).await, "SSL_CERT_FILE");
    assert_says(
        &scene.import(&format!("redis://{address}"), 4).await,
        "rediss://",
    );

    let mut command = scene.command(&url);
    let output = command.env("SSL_CERT_FILE", "certs/ca.crt").output().await;
    assert_eq!(count(&output.unwrap(), "written"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_redis_cluster_is_named_as_a_part() {
    let bus = reserved_address();
    let options = format!("--cluster-enabled yes --cluster-port {}", port_of(&bus));
    let mut scene = Scene::new(1, &options).await;
    scene.fill("CLUSTER ADDSLOTSRANGE 0 16383").await;
    let serves = async || scene.source.say("SET a 1; SET b 2").await == ["+OK"; 2];
    eventually("the Redis Cluster serves", serves).await;

    assert_says(&scene.import("redis://SOURCE", 2).await, "only a part");
    scene.assert_same("GET a; GET b").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_sources_get_advice() {
    let mut scene = Scene::new(1, "").await;
    scene.fill("SET k v; SAVE").await;
    assert_says(&scene.import("dump.rdb", 2).await, "import redis://");

    let closed = reserved_address();
    scene.import(&format!("redis://{closed}"), 4).await;
    scene
        .fill(&format!("REPLICAOF 127.0.0.1 {}", port_of(&closed)))
        .await;
    assert_says(&scene.import("redis://SOURCE", 2).await, "no link");

    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let arguments = format!("redis://{} --wait-ms 50", silent.local_addr().unwrap());
    assert_says(&scene.import(&arguments, 4).await, "no answer within 50 ms");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_with_siblings_gets_counters_sets_and_maps() {
    let mut scene = Scene::new(1, "").await;
    scene.nodes[0]
        .client()
        .await_setting("format-9", Some("on"))
        .await;
    scene
        .fill("SETEX n 900 7; SET m 1; SET text 007; HSET h a 2 b x; EXPIRE h 900; RPUSH l a")
        .await;
    scene.repeat(1_100, "'SADD', 's', i").await;
    scene.target.check("SELECT default", "+OK").await;
    let commands = "GET m; GET text; HGETALL h; SCARD s; TTL s; INCR n; HINCRBY h a 1";

    let output = scene.import("redis://SOURCE -k default", 2).await;
    assert_says(&output, "key \"l\": lists and sorted sets need");
    let allow = ["keyspace", "update", "default", "--redis-siblings"];
    scene.shell.text(&allow).await;
    scene.assert_same(commands).await;
    for command in ["TTL n", "TTL h"] {
        assert!((800..=900).contains(&number(&mut scene.target, command).await));
    }

    scene
        .fill("DEL l; SET m word; HDEL h b; PERSIST h; SREM s 1 500")
        .await;
    let forbid = ["keyspace", "update", "default", "--unset", "redis-siblings"];
    scene.shell.text(&forbid).await;
    scene.import("redis://SOURCE -k default", 0).await;
    scene.shell.text(&allow).await;
    scene.assert_same(commands).await;
    scene.assert_same("TTL h").await;
    assert!(scene.shell.text(&["get", "text"]).await.contains("007"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_for_strings_gets_them_with_its_ttl() {
    let mut scene = Scene::new(1, "").await;
    let client = scene.nodes[0].client();
    client.await_setting("format-9", Some("on")).await;
    run(
        &scene.shell,
        "keyspace create app --non-exclusive-nx --ttl-max 590s",
    )
    .await;
    scene.fill("SET text a; SET n 7; SETEX short 290 b").await;

    scene.import("redis://SOURCE -k app", 0).await;
    let sent = "SELECT app; TTL text; TTL n; TTL short; SET text b";
    scene.target.check(sent, "+OK; :5…; :5…; :2…; +OK").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_redis_is_imported() {
    let mut scene = Scene::new(1, "").await;
    scene.repeat(2_000, "'SADD', 'large', i").await;
    scene
        .fill("SETEX small 900 v; CONFIG SET maxmemory 1")
        .await;
    assert!(scene.source.say("SET more v").await[0].starts_with("-OOM"));

    scene.import("redis://SOURCE", 0).await;
    scene.assert_same("GET small; SCARD large").await;
    assert!((800..=900).contains(&number(&mut scene.target, "TTL small").await));
}
