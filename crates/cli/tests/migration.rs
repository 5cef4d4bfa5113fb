//! Clusters that a preview has left in the middle of their work migrate, and finish that work.
//!
//! `tests/release/unfinished.py` describes the archives in `tests/data/unfinished`. Preview 2 has
//! no catalog, so its clusters need all members to migrate.
#![allow(clippy::unwrap_used)]

mod program;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::{Output, Stdio};

use dynamokv_testkit::process::Process;
use dynamokv_testkit::{eventually, reserved_address};
use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

use crate::program::{Dynamokv, exit};

const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];
const OLD_SWITCHES: [&str; 13] = [
    "expiry",
    "items",
    "keyspace-drops",
    "linearizable",
    "keyspace-limits",
    "named-messages",
    "catalog",
    "write-order",
    "receipts",
    "absent-members",
    "crdts",
    "format-9",
    "format-10",
];
const NOT_FOUND: i32 = 3;
const REFUSED: i32 = 6;

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_settings_hold_although_a_majority_has_older_ones() {
    let mut cluster = Cluster::unpack("40162e1-records").await;

    cluster.start(&["n2", "n3"]).await;
    cluster.check_values("").await;
    cluster.check_that_it_waits_for("n1").await;

    cluster.start(&["n1"]).await;
    cluster.check_migration().await;
    cluster.check_drop().await;

    for node in cluster.nodes.values() {
        let sessions = node.keyspace("sessions").await;
        assert_eq!(sessions["ttl_s"], Value::Null, "{sessions}");
        assert_eq!(sessions["keys_max"], 1000, "{sessions}");

        node.succeed("put -k sessions user ada").await;
        let session = node.json("get -k sessions user").await;
        assert_eq!(session["values"][0]["expires_ms"], Value::Null, "{session}");
    }

    cluster.check_token("late", 0).await;
    cluster.check_token("leaked", REFUSED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_drop_ends() {
    let mut cluster = Cluster::unpack("40162e1-drop").await;

    cluster.start(&MEMBERS).await;
    cluster.check_migration().await;
    cluster.check_drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_creation_ends() {
    let mut cluster = Cluster::unpack("40162e1-creation").await;

    cluster.start(&MEMBERS).await;
    cluster.check_migration().await;

    for node in cluster.nodes.values() {
        eventually("the keyspace is created", async || {
            let leases = node.keyspace("leases").await;
            leases["linearizable"] == true && leases["pending"] == false
        })
        .await;
    }

    let acquire = "put -k leases leader ada --if-absent";
    cluster.nodes["n1"].succeed(acquire).await;
    let second = cluster.nodes["n3"].run(acquire).await;
    assert_eq!(exit(&second), REFUSED, "{second:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_without_a_catalog_ends() {
    check_join("40162e1-join").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_with_a_catalog_ends() {
    check_join("1502b5c-join").await;
}

async fn check_join(archive: &str) {
    let members = ["n1", "n2", "n3", "n4"];
    let mut cluster = Cluster::unpack(archive).await;

    cluster.start(&members).await;
    cluster.await_ring(&members).await;
    cluster.check_migration().await;

    // The newcomer is now the only live owner of some keys.
    for name in ["n1", "n2"] {
        cluster.nodes.remove(name).unwrap().process.kill().await;
    }
    cluster.values.retain(|key, _| !key.starts_with("-k locks"));
    cluster.check_values("--quorum 1 --strict").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_a_lost_member_lets_the_others_migrate() {
    let survivors = ["n1", "n2"];
    let mut cluster = Cluster::unpack("40162e1-lost-member").await;

    cluster.start(&survivors).await;
    cluster.put("written-before-the-removal", "value").await;
    cluster.check_values("").await;
    cluster.check_token("shop", 0).await;
    cluster.check_that_it_waits_for("n3").await;

    cluster.nodes["n1"].succeed("remove n3 --yes").await;
    cluster.await_ring(&survivors).await;
    cluster.check_migration().await;
}

/// The file `answers.json` of an archive.
#[derive(Deserialize)]
struct Answers {
    values: BTreeMap<String, String>,
    tokens: BTreeMap<String, String>,
}

/// An unpacked archive, and those of its nodes that run. They use TLS, which tokens need.
struct Cluster {
    nodes: BTreeMap<&'static str, Node>,
    /// The values, by the arguments of `get`.
    values: BTreeMap<String, String>,
    /// The secrets of the access tokens, by their names.
    tokens: BTreeMap<String, String>,
    directory: TempDir,
}

impl Cluster {
    async fn unpack(name: &str) -> Self {
        let archives = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/unfinished");
        let directory = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xmzf")
            .arg(archives.join(format!("{name}.tar.gz")))
            .current_dir(&directory);
        assert!(tar.status().await.unwrap().success());

        let answers = std::fs::read(directory.path().join("answers.json")).unwrap();
        let Answers { values, tokens } = serde_json::from_slice(&answers).unwrap();
        let cluster = Self {
            nodes: BTreeMap::new(),
            values,
            tokens,
            directory,
        };

        let shell = Dynamokv::through([reserved_address().as_str()]);
        let certs = cluster.path("certs");
        shell.text(&["certs", "create", "--dir", &certs]).await;
        let issue = ["certs", "node", "n1", "n2", "n3", "n4", "--dir", &certs];
        shell.text(&issue).await;
        cluster
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    async fn start(&mut self, names: &[&'static str]) {
        for name in names {
            let address = reserved_address();
            let mut serve = Dynamokv::through([address.as_str()]).command(&["serve"]);
            serve
                .args(["--name", name, "--data-dir", &self.path(name)])
                .args(["--tls-cert", &self.path(&format!("certs/{name}.crt"))])
                .args(["--listen", &address])
                .args(["--gossip-interval-ms", "100", "--timeout-ms", "20000"])
                .stderr(Stdio::inherit());
            if let Some(seed) = self.nodes.values().next() {
                serve.args(["--seed", &seed.process.address]);
            }

            let node = Node {
                process: Process::run(&mut serve).await,
                admin_certificate: self.path("certs/admin.crt"),
            };
            self.nodes.insert(name, node);
        }
    }

    /// Returns the running node with the highest number.
    fn last(&self) -> &Node {
        self.nodes.values().next_back().unwrap()
    }

    async fn put(&mut self, key: &str, value: &str) {
        self.last().succeed(&format!("put {key} {value}")).await;
        self.values.insert(key.to_owned(), value.to_owned());
    }

    async fn await_ring(&self, members: &[&str]) {
        for node in self.nodes.values() {
            eventually("the membership change has ended", async || {
                let ring = node.json("ring").await;
                let names = elements(&ring["members"]).filter_map(|member| member["name"].as_str());
                ring["open"].is_null() && BTreeSet::from_iter(names).iter().eq(members)
            })
            .await;
        }
    }

    async fn check_values(&self, flags: &str) {
        for (key, value) in &self.values {
            let read = self
                .last()
                .succeed(&format!("get {key} --raw {flags}"))
                .await;
            assert!(read == *value, "{key} is {read:.40}, not {value:.40}");
        }
    }

    /// Checks that each node answers a read by this token with this exit code.
    async fn check_token(&self, name: &str, code: i32) {
        let read = ["get", "key-0", "--tls-ca", &self.path("certs/ca.crt")];
        for node in self.nodes.values() {
            eventually(&format!("the token {name} gets {code}"), async || {
                let mut command = node.shell().command(&read);
                command.env("DYNAMOKV_TOKEN", &self.tokens[name]);
                exit(&command.output().await.unwrap()) == code
            })
            .await;
        }
    }

    async fn check_that_it_waits_for(&self, member: &str) {
        for node in self.nodes.values() {
            eventually("the problem names the member and the remedy", async || {
                let problems = node.migration_problems().await;
                problems.contains(member) && problems.contains("remove")
            })
            .await;

            for line in ["keyspace create new", "token create new --role read"] {
                let refused = node.run(line).await;
                assert!(!refused.status.success(), "{line}: {refused:?}");
            }
        }
    }

    /// Checks what every cluster must do once it has all its members.
    async fn check_migration(&self) {
        for node in self.nodes.values() {
            eventually("the node has migrated", async || {
                node.has_old_switches_on().await && node.migration_problems().await.is_empty()
            })
            .await;
        }

        self.check_values("").await;
        self.check_token("shop", 0).await;

        self.last().succeed("keyspace create new").await;
        self.last().succeed("counter add -k new likes 1").await;
    }

    async fn check_drop(&self) {
        for node in self.nodes.values() {
            eventually("the drop has ended", async || {
                node.keyspace("dropped").await["dropped"].is_null()
            })
            .await;
        }
        self.last().succeed("put -k dropped new value").await;

        for node in self.nodes.values() {
            let old = node.run("get -k dropped old --quorum 3").await;
            assert_eq!(exit(&old), NOT_FOUND, "{old:?}");
            assert_eq!(node.succeed("keys -k dropped").await, "new\n");
            assert_eq!(node.succeed("get -k dropped new --raw").await, "value");
        }
    }
}

struct Node {
    process: Process,
    admin_certificate: String,
}

impl Node {
    fn shell(&self) -> Dynamokv {
        Dynamokv::through([self.process.address.as_str()])
    }

    async fn run(&self, line: &str) -> Output {
        let mut args = Vec::from_iter(line.split_whitespace());
        args.extend(["--tls-cert", &self.admin_certificate]);
        self.shell().run(&args).await
    }

    /// Returns the output of a command. A node that has just started may refuse it at first, but a
    /// key that is not found is lost.
    async fn succeed(&self, line: &str) -> String {
        let mut printed = None;
        eventually(line, async || {
            let output = self.run(line).await;
            match exit(&output) {
                0 => printed = Some(String::from_utf8(output.stdout).unwrap()),
                NOT_FOUND => panic!("{line}: {output:?}"),
                _ => println!("{line}: {output:?}"),
            }
            printed.is_some()
        })
        .await;
        printed.unwrap()
    }

    async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.succeed(&format!("{line} --output json")).await).unwrap()
    }

    /// Returns the settings of a keyspace; `null` if it has none.
    async fn keyspace(&self, name: &str) -> Value {
        let list = self.json("keyspace list").await;
        let found = elements(&list["keyspaces"]).find(|keyspace| keyspace["name"] == name);
        found.cloned().unwrap_or_default()
    }

    async fn has_old_switches_on(&self) -> bool {
        let settings = self.json("settings").await;
        OLD_SWITCHES.into_iter().all(|name| {
            elements(&settings["settings"])
                .any(|setting| setting["name"] == name && setting["value"] == "on")
        })
    }

    /// Returns what the node says about a migration that waits; nothing if it does not wait.
    async fn migration_problems(&self) -> String {
        let status = self.json("status").await;
        let problems = elements(&status["nodes"][0]["problems"])
            .filter(|problem| problem["kind"] == "migration-waits")
            .map(|problem| format!("{}: {}", problem["what"], problem["help"]));
        Vec::from_iter(problems).join("\n")
    }
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().unwrap().iter()
}
