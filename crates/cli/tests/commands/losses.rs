//! A disk loses data: the node says what, serves no older value, and the remedies work.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dynamokv::storage::{Engine, Family, LogEngine, LogOptions, RawOptions, RawStore};
use dynamokv::{EngineKind, Error, NodeConfig, Standalone};
use tempfile::TempDir;

use crate::program::{Dynamokv, exit};
use crate::support::{TestNode, cluster_with, config, eventually, http, memory, settle};

/// Begins each value that is going to be damaged.
pub(crate) const DOOMED: &str = "DOOMED";

pub(crate) fn open(directory: &Path) -> Arc<dyn Engine> {
    Arc::new(LogEngine::open(directory, Family::CLUSTER, &LogOptions::default()).unwrap())
}

fn logs(directory: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(directory).unwrap().map(|file| file.unwrap());
    let logs = files.filter(|file| file.file_name().to_string_lossy().starts_with("log-"));
    logs.map(|file| file.path()).collect()
}

/// Flips a bit in each doomed value.
pub(crate) fn damage(directory: &Path) {
    for log in logs(directory) {
        let mut bytes = fs::read(&log).unwrap();
        for at in 0..bytes.len() {
            if bytes[at..].starts_with(DOOMED.as_bytes()) {
                bytes[at] ^= 1;
            }
        }
        fs::write(log, bytes).unwrap();
    }
}

/// Cuts the log off at the first doomed value.
fn cut(directory: &Path) {
    for log in logs(directory) {
        let bytes = fs::read(&log).unwrap();
        if let Some(at) = (0..bytes.len()).find(|at| bytes[*at..].starts_with(DOOMED.as_bytes())) {
            fs::write(&log, &bytes[..at]).unwrap();
        }
    }
}

/// Also deletes the index files, which have the keys.
fn cut_without_keys(directory: &Path) {
    cut(directory);
    for file in fs::read_dir(directory).unwrap().map(|file| file.unwrap()) {
        if file.file_name().to_string_lossy().starts_with("index-") {
            fs::remove_file(file.path()).unwrap();
        }
    }
}

/// A node on real files, and the command line for it.
struct NodeOnDisk {
    node: TestNode,
    shell: Dynamokv,
    directory: TempDir,
}

impl NodeOnDisk {
    fn new(node: TestNode, directory: TempDir) -> Self {
        let shell = Dynamokv::through([node.address()]);
        Self {
            node,
            shell,
            directory,
        }
    }

    async fn single() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config("n1");
        config.single = true;
        config.exchange_interval_ms = 200;
        config.http_listen = Some("127.0.0.1:0".to_owned());
        config.admin_listen = Some("127.0.0.1:0".to_owned());
        let node = TestNode::try_start(config, open(directory.path())).await;
        Self::new(node.unwrap(), directory)
    }

    /// The first node of a cluster, and the others.
    async fn among(size: usize, replicas: usize) -> (Self, Vec<TestNode>) {
        let directory = tempfile::tempdir().unwrap();
        let mut nodes = cluster_with(size, |number, config| {
            config.replicas = replicas;
            config.exchange_interval_ms = 200;
            match number {
                1 => open(directory.path()),
                _ => memory(),
            }
        })
        .await;
        (Self::new(nodes.remove(0), directory), nodes)
    }

    async fn stop_and(&mut self, harm: fn(&Path)) {
        self.node.stop().await;
        let disk = Arc::downgrade(&self.node.disk());
        self.node.replace_disk(memory());
        eventually("the files are closed", async || disk.strong_count() == 0).await;
        harm(self.directory.path());
    }

    async fn start(&mut self) -> Result<(), Error> {
        self.node.replace_disk(open(self.directory.path()));
        let started = self.node.restart().await;
        match &started {
            Ok(()) => self.until("get absent", 3).await,
            Err(_) => self.node.replace_disk(memory()),
        }
        started
    }

    /// Returns the exit code and all output. `DIR` stands for the data directory.
    async fn run(&self, command: &str) -> (i32, String) {
        let command = command.replace("DIR", self.directory.path().to_str().unwrap());
        let output = self.shell.run(&Vec::from_iter(command.split(' '))).await;
        let printed = [&output.stdout[..], &output.stderr].concat();
        (exit(&output), String::from_utf8(printed).unwrap())
    }

    async fn expect(&self, command: &str, code: i32, words: &[&str]) {
        let (found, printed) = self.run(command).await;
        let has_words = words.iter().all(|word| printed.contains(word));
        assert!(found == code && has_words, "{command}: {found}: {printed}");
    }

    async fn until(&self, command: &str, code: i32) {
        eventually(command, async || self.run(command).await.0 == code).await;
    }

    async fn is_lost(&self, command: &str) {
        let is_read = command.starts_with("get") || command.starts_with("range");
        let code = if is_read { 1 } else { 6 };
        self.expect(command, code, &["no replica has a copy", "dynamokv put"])
            .await;
    }

    async fn has_no_problem(&self) {
        eventually("no damage is reported", async || {
            let (_, status) = self.run("status").await;
            !status.contains("are lost") && !status.contains("damage")
        })
        .await;
        let store = self.node.parts().store();
        assert!(store.engine().losses().is_empty());
        eventually("no key is incomplete", async || {
            store.incomplete_keys().is_empty()
        })
        .await;
    }

    async fn http(&self, method: &str, key: &str, context: Option<&str>) -> http::Answer {
        let address = self.node.running().http_address().unwrap();
        let path = format!("/v1/keyspaces/default/keys/{key}");
        let headers = Vec::from_iter(context.map(|context| ("dynamokv-context", context)));
        let body = if method == "PUT" { "new" } else { "" };
        http::send(address, method, &path, &headers, body).await
    }

    async fn create_exact(&self) {
        self.expect("keyspace create exact --kind linearizable", 0, &[])
            .await;
        self.until("put -k exact probe 1", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_values_are_named_until_any_interface_replaces_them() {
    let mut single = NodeOnDisk::single().await;
    let keys = ["a", "b", "c", "d", "e", "f", "g"];
    let mut stale = Vec::new();
    for key in keys {
        single.until(&format!("put {key} old"), 0).await;
        let read = single.http("GET", key, None).await;
        stale.push(read.header("dynamokv-context").to_owned());
        single.expect(&format!("put {key} DOOMED"), 0, &[]).await;
    }
    single.expect("put kept fine", 0, &[]).await;
    single.stop_and(damage).await;
    let words = ["record default/a is lost: log-", "put or delete each key"];
    single.expect("verify DIR", 1, &words).await;
    let words = ["\"lost_entries\": 7", "\"keys_unknown\": false"];
    single.expect("--output json verify DIR", 1, &words).await;

    single.start().await.unwrap();
    single.expect("get kept", 0, &["fine"]).await;
    single.is_lost("get a").await;
    single.is_lost("put a new --keep-ttl").await;
    let read = single.http("GET", "b", None).await;
    assert!(read.status == 500 && read.body.contains("replace"));
    assert_eq!(single.shell.text(&["keys"]).await.lines().count(), 8);
    let words = ["7 in all", "default/", "dynamokv put"];
    single.expect("status", 0, &words).await;
    let admin = single.node.running().admin_address().unwrap();
    let (_, metrics) = http::get(admin, "/metrics").await;
    assert!(metrics.contains("\ndynamokv_lost_entries 7\n"));

    single.expect("put a new", 0, &[]).await;
    single.expect("delete b", 0, &[]).await;
    for (method, key, context) in [
        ("PUT", "c", None),
        ("PUT", "d", Some(&*stale[3])),
        ("PUT", "e?replace=true", None),
        ("DELETE", "f", Some(&*stale[5])),
        ("DELETE", "g?replace=true", None),
    ] {
        let answer = single.http(method, key, context).await;
        assert_eq!(answer.status, 204, "{key}: {}", answer.body);
    }
    single.has_no_problem().await;
    for key in ["a", "c", "d", "e"] {
        assert_eq!(single.shell.text(&["get", key]).await, "new\n");
    }
    for key in ["b", "f", "g"] {
        single.expect(&format!("get {key}"), 3, &[]).await;
    }
    single.stop_and(|_| {}).await;
    single.expect("verify DIR", 0, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_items_fail_their_range_and_are_deleted_with_it() {
    let mut single = NodeOnDisk::single().await;
    single.until("keys --items", 0).await;
    for item in ["1 fine", "2 DOOMED", "3 fine", "4 DOOMED", "5 DOOMED"] {
        single.until(&format!("put ada --sort {item}"), 0).await;
    }
    single.expect("put bob --sort 1 DOOMED", 0, &[]).await;
    single.stop_and(damage).await;
    single.expect("verify DIR", 1, &["default/ada[2]"]).await;
    single.start().await.unwrap();
    single.is_lost("range ada").await;
    single.expect("range ada --reverse", 1, &["ada[5]"]).await;
    single.expect("range ada --limit 1", 0, &["fine"]).await;
    single.expect("keys --items", 0, &["ada", "bob"]).await;
    single.expect("put ada --sort 2 new", 0, &[]).await;
    single.expect("delete bob --sort 1", 0, &[]).await;
    single.until("delete ada --items --from 3", 0).await;
    single.has_no_problem().await;
    let left = single.shell.text(&["range", "ada"]).await;
    assert_eq!(left, "1  fine\n2  new\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_register_is_not_taken_for_an_absent_one() {
    let mut single = NodeOnDisk::single().await;
    single.create_exact().await;
    for key in ["a", "b"] {
        let put = format!("put -k exact {key} DOOMED");
        single.expect(&put, 0, &[]).await;
    }
    single.stop_and(damage).await;
    single.expect("verify DIR", 1, &["record exact/a"]).await;
    single.start().await.unwrap();
    single.until("get -k exact probe", 0).await;
    single.is_lost("get -k exact a").await;
    single.is_lost("put -k exact a new --if-absent").await;
    single.is_lost("increment -k exact b").await;
    single.expect("keys -k exact", 0, &["a\n", "b\n"]).await;
    single.expect("status", 0, &["2 in all", "exact/a"]).await;
    single.expect("put -k exact a new", 0, &[]).await;
    single.expect("delete -k exact b", 0, &[]).await;
    single.has_no_problem().await;
    single.expect("get -k exact a", 0, &["new"]).await;
    single.expect("get -k exact b", 3, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_waits_until_no_lost_key_would_move() {
    let mut single = NodeOnDisk::single().await;
    single.create_exact().await;
    single.expect("put a DOOMED", 0, &[]).await;
    single.expect("put -k exact b DOOMED", 0, &[]).await;
    single.stop_and(damage).await;
    single.start().await.unwrap();
    single.until("get -k exact probe", 0).await;

    // With this weight, the new node gains all partitions.
    let mut joiner = config("n2");
    joiner.seeds = vec![single.node.address().to_owned()];
    joiner.weight = 1_000_000.try_into().unwrap();
    let joiner = TestNode::start(joiner).await;
    eventually("the join tells why it waits", async || {
        let warnings = joiner.client().status().await.warnings;
        warnings.concat().contains("has lost keys")
    })
    .await;
    single.is_lost("get a").await;

    single.expect("delete a", 0, &[]).await;
    single.expect("put -k exact b new", 0, &[]).await;
    settle(std::slice::from_ref(&joiner), 2).await;
    single.expect("get a", 3, &[]).await;
    single.expect("get -k exact b", 0, &["new"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drop_deletes_lost_records() {
    let mut single = NodeOnDisk::single().await;
    single.create_exact().await;
    single.expect("keyspace create old", 0, &[]).await;
    for put in ["-k exact a", "-k old a", "-k old a --sort 1"] {
        single.until(&format!("put {put} DOOMED"), 0).await;
    }
    single.stop_and(damage).await;
    single.start().await.unwrap();
    for keyspace in ["exact", "old"] {
        let drop = format!("keyspace drop {keyspace} --yes --wait");
        single.expect(&drop, 0, &[]).await;
    }
    single.has_no_problem().await;
    single.stop_and(|_| {}).await;
    single.expect("verify DIR", 0, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_fetches_lost_records_without_a_restart() {
    let (mut member, _others) = NodeOnDisk::among(3, 3).await;
    member.create_exact().await;
    for put in ["a", "a --sort 1", "-k exact a"] {
        member.until(&format!("put {put} DOOMED"), 0).await;
    }
    eventually("the member has all three", async || {
        let files = logs(member.directory.path()).into_iter();
        let bytes: Vec<u8> = files.flat_map(|log| fs::read(log).unwrap()).collect();
        String::from_utf8_lossy(&bytes).matches(DOOMED).count() >= 3
    })
    .await;
    member.stop_and(damage).await;
    member.start().await.unwrap();
    let mended = async {
        for read in ["get a", "range a", "get -k exact a"] {
            member.expect(read, 0, &[DOOMED]).await;
        }
        member.until("range a --quorum 3", 0).await;
        member.until("get a --quorum 3", 0).await;
        member.has_no_problem().await;
    };
    tokio::select! {
        biased;
        reason = member.node.ended() => panic!("{reason}"),
        () = mended => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_tells_of_a_key_that_its_only_owner_has_lost() {
    let (mut owner, others) = NodeOnDisk::among(2, 1).await;
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let key = loop {
        let key = keys.next().unwrap();
        if owner.node.client().owners(&key).await == [owner.node.id()] {
            break key;
        }
    };
    owner.until(&format!("put {key} DOOMED"), 0).await;
    owner.stop_and(damage).await;
    owner.start().await.unwrap();
    eventually("the other node names the remedy", async || {
        let failure = others[0].client().get(&key).await.unwrap_err();
        failure.message().contains("no replica has a copy")
    })
    .await;
    owner.expect(&format!("delete {key}"), 0, &[]).await;
    owner.has_no_problem().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_unknown_losses_starts_only_once_they_are_accepted() {
    let mut single = NodeOnDisk::single().await;
    single.until("put a old", 0).await;
    single.expect("put a DOOMED", 0, &[]).await;
    single.stop_and(cut_without_keys).await;
    for _ in 0..2 {
        let refusal = single.start().await.unwrap_err().to_string();
        let words = ["log-", "older value", "restore", "--accept-loss"];
        assert!(words.iter().all(|word| refusal.contains(word)), "{refusal}");
        let words = ["log-", "are unknown", "is a snapshot", "--accept-loss"];
        single.expect("verify DIR", 1, &words).await;
    }
    let accept = "verify DIR --accept-loss";
    single.expect(accept, 0, &["the loss is accepted"]).await;
    single.expect(accept, 0, &["nothing damaged"]).await;
    single.start().await.unwrap();
    single.until("get a", 0).await;
    single.expect("put a new", 0, &[]).await;
    assert_eq!(single.shell.text(&["get", "a"]).await, "new\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_of_node_metadata_is_accepted_and_named_keys_stay_lost() {
    let mut single = NodeOnDisk::single().await;
    single.until("put a old", 0).await;
    single.expect("put a DOOMED", 0, &[]).await;
    single.stop_and(cut).await;
    let words = ["record default/a is lost", "--accept-loss"];
    single.expect("verify DIR", 1, &words).await;
    single.expect("verify DIR --accept-loss", 0, &[]).await;
    single.start().await.unwrap();
    single.is_lost("get a").await;
    single.expect("put a new", 0, &[]).await;
    single.has_no_problem().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_with_unknown_losses_starts_only_once_they_are_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let engine = LogEngine::open(directory.path(), Family::RAW, &LogOptions::default()).unwrap();
    let store = RawStore::open(Arc::new(engine), RawOptions::default()).unwrap();
    for value in ["old", DOOMED] {
        store.put(&Family::DEFAULT, "a", value).unwrap();
        store.sync().unwrap();
    }
    drop(store);
    cut_without_keys(directory.path());
    let mut config = NodeConfig::default();
    config.listen = "127.0.0.1:0".to_owned();
    config.standalone = true;
    config.engine = EngineKind::Log;
    config.data_dir = directory.path().to_owned();
    let refused = Standalone::start(config.clone()).await;
    assert!(matches!(refused, Err(Error::WritesLost { .. })));
    let accept = [
        "verify",
        directory.path().to_str().unwrap(),
        "--accept-loss",
    ];
    Dynamokv::through(["127.0.0.1:1"]).text(&accept).await;
    Standalone::start(config).await.unwrap().shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_caller_that_may_read_a_lost_key_learns_its_name() {
    let mut single = NodeOnDisk::single().await;
    single.create_exact().await;
    single.expect("keyspace create shop", 0, &[]).await;
    for key in ["secret-1 -k shop", "secret-2 -k exact", "eu-3 -k shop"] {
        single.until(&format!("put {key} DOOMED"), 0).await;
    }
    single.stop_and(damage).await;

    for issue in [
        "create",
        "node n1",
        "client eu --role read --keyspace shop --prefix eu-",
        "client duty --role maintain",
    ] {
        single
            .expect(&format!("certs {issue} --dir DIR/certs"), 0, &[])
            .await;
    }
    single.node.config.tls_cert = Some(single.directory.path().join("certs/n1.crt"));
    single.node.replace_disk(open(single.directory.path()));
    single.node.restart().await.unwrap();

    let by = |caller: &str, command: &str| format!("{command} --tls-cert DIR/certs/{caller}.crt");
    for keyspace in ["shop", "exact"] {
        single
            .until(&by("admin", &format!("keys -k {keyspace}")), 0)
            .await;
    }
    single
        .expect(
            &by("admin", "status"),
            0,
            &["shop/secret-1", "exact/secret-2"],
        )
        .await;
    single
        .expect(&by("eu", "status"), 0, &["(3 in all: shop/eu-3, ...)"])
        .await;
    single
        .expect(&by("duty", "status"), 0, &["(3 in all)"])
        .await;

    for command in [
        "status --all",
        "events",
        "top",
        "workers",
        "hints",
        "exchanges",
        "keyspace list --all",
        "keyspace show shop",
        "keys -k shop --prefix eu-",
        "export -k shop --prefix eu-",
    ] {
        for caller in ["eu", "duty"] {
            let (code, said) = single.run(&by(caller, command)).await;
            assert!(
                code != 2 && !said.contains("secret-1") && !said.contains("secret-2"),
                "{caller}, {command}: {said}"
            );
        }
    }

    let admin = single.node.running().admin_address().unwrap();
    eventually("the probe has only the count", async || {
        http::get(admin, "/readyz").await.1.contains("(3 in all)")
    })
    .await;
}
