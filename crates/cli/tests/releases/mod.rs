//! Data that a release has written opens, and gives the answers that the release gave.
//!
//! `tests/release/make_data.py` writes the archives in `tests/data`. In each, `n2` was killed, and
//! `n1` then took a few more writes and deletes, and stopped cleanly.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::UNIX_EPOCH;

use dynamokv_testkit::process::Process;
use dynamokv_testkit::{Redis, eventually, reserved_address};
use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;

use crate::program::{Dynamokv, exit};

/// Answers by their command lines; `null` where the key was not found.
type Answers = BTreeMap<String, Value>;

/// The file `answers.json` of an archive.
#[derive(Deserialize)]
struct Expected {
    /// The answers before `n2` was killed, which are those of the backup too.
    before: Answers,
    /// The answers that have changed since.
    after: Answers,
    redis: BTreeMap<String, String>,
    /// The weights and zones in the answer to `ring`, if they were changed.
    ring: Option<Value>,
    /// The commands whose answers end at `expiry_s`, since no ttl exceeds ten years.
    expiring: Vec<String>,
    expiry_s: u64,
}

/// Checks the archives of all releases for one engine.
pub(crate) async fn check_all(engine: &str) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data");
    let suffix = format!("-{engine}.tar.gz");
    let archives: Vec<PathBuf> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.to_string_lossy().ends_with(&suffix))
        .collect();
    assert!(!archives.is_empty());

    for archive in archives {
        println!("checking {}", archive.display());
        check_killed_node(&Data::unpack(&archive)).await;

        let data = Data::unpack(&archive);
        check_cluster(&data).await;
        if Path::new(&data.path("backups")).exists() {
            check_backup(&data).await;
        }
    }
}

/// The node runs alone, since repairs by its peer would hide a loss.
async fn check_killed_node(data: &Data) {
    let n2 = data.start("n2", &[]).await;

    for line in data.expected.after.keys() {
        let old = &data.expected.before[line];
        n2.check(&format!("{line} --quorum 1"), old, &[]).await;
    }
}

async fn check_cluster(data: &Data) {
    let expected = &data.expected;
    for name in ["n1", "n2"] {
        let shell = Dynamokv::through([reserved_address().as_str()]);
        let report = shell.json(&["verify", &data.path(name)]).await;
        assert_eq!(report["intact"], true, "{name}: {report}");
    }

    let n1 = data.start("n1", &[]).await;
    assert_eq!(n1.hints().await, expected.after.len() as u64);

    let n2 = data.start("n2", &["--seed", &n1.process.address]).await;
    eventually("the hints are delivered", async || n1.hints().await == 0).await;

    for node in [&n1, &n2] {
        eventually("format 10 is on", async || node.is_on("format-10").await).await;
        for (line, before) in &expected.before {
            let latest = expected.after.get(line).unwrap_or(before);
            node.check(line, latest, &[]).await;
        }
        node.check_redis(expected).await;
        if let Some(ring) = &expected.ring {
            node.check("ring", ring, &[]).await;
        }
    }

    // No data is hidden once the names that were never created are refused.
    n1.ask("settings format-11=on").await;
    eventually("it is adopted", async || {
        n2.is_on("require-keyspaces").await
    })
    .await;
    for (line, before) in &expected.before {
        let latest = expected.after.get(line).unwrap_or(before);
        n2.check(line, latest, &[]).await;
    }

    // A new write supersedes the stored siblings.
    n2.ask("put -k carts cart merged").await;
    let cart = n1.ask("get -k carts cart").await;
    assert_eq!(cart["siblings"], 1);
    assert_eq!(cart["values"][0]["value"]["text"], "merged");
}

/// Restores the differential backup, and with it the full one, into a new node.
async fn check_backup(data: &Data) {
    let node = data.start("restored", &["--single"]).await;
    let backups = data.path("backups");
    let restore = ["backup", "restore", "--yes", "--from", &backups];
    node.shell().text(&restore).await;

    // A restore writes registers anew, and begins new incarnations of the keyspaces.
    let renewed = ["version", "clock", "incarnation"];
    for (line, answer) in &data.expected.before {
        node.check(line, answer, &renewed).await;
    }
    node.check_redis(&data.expected).await;
}

/// An unpacked archive.
struct Data {
    directory: TempDir,
    expected: Expected,
}

impl Data {
    fn unpack(archive: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut tar = std::process::Command::new("tar");
        tar.arg("-xmzf").arg(archive).current_dir(&directory);
        assert!(tar.status().unwrap().success());

        let answers = std::fs::read(directory.path().join("answers.json")).unwrap();
        let mut expected: Expected = serde_json::from_slice(&answers).unwrap();
        if UNIX_EPOCH.elapsed().unwrap().as_secs() >= expected.expiry_s {
            for line in &expected.expiring {
                expected.before.remove(line);
            }
        }
        Self {
            directory,
            expected,
        }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    async fn start(&self, name: &str, flags: &[&str]) -> Node {
        let directory = self.path(name);
        let address = reserved_address();
        let redis_address = reserved_address();

        let mut serve = Dynamokv::through([address.as_str()]).command(&["serve"]);
        serve
            .args(["--name", name, "--data-dir", &directory])
            .args(["--listen", &address, "--redis-listen", &redis_address])
            .args(["--gossip-interval-ms", "100", "--timeout-ms", "20000"])
            .args(flags)
            .stderr(Stdio::inherit());
        Node {
            process: Process::run(&mut serve).await,
            redis_address,
        }
    }
}

struct Node {
    process: Process,
    redis_address: String,
}

impl Node {
    fn shell(&self) -> Dynamokv {
        Dynamokv::through([self.process.address.as_str()])
    }

    /// Returns the first answer to a command. A node that has just started may refuse it.
    async fn ask(&self, line: &str) -> Value {
        const NOT_FOUND: i32 = 3;
        let args: Vec<&str> = line.split(' ').chain(["--output", "json"]).collect();

        let mut answer = None;
        eventually(line, async || {
            let output = self.shell().run(&args).await;
            match exit(&output) {
                0 => answer = Some(serde_json::from_slice(&output.stdout).unwrap()),
                NOT_FOUND => answer = Some(Value::Null),
                _ if String::from_utf8_lossy(&output.stderr).contains("was not created") => {
                    answer = Some(Value::Null);
                }
                _ => println!("{line}: {output:?}"),
            }
            answer.is_some()
        })
        .await;
        answer.unwrap()
    }

    async fn check(&self, line: &str, released: &Value, ignored: &[&str]) {
        let mut answer = self.ask(line).await;

        // A release that has used `carts` without creating it has not listed it.
        let listed = answer.get_mut("keyspaces").and_then(Value::as_array_mut);
        if let Some(listed) = listed.filter(|_| !released.to_string().contains("\"carts\"")) {
            listed.retain(|keyspace| keyspace["name"] != "carts");
        }
        assert!(
            contains(&answer, released, ignored),
            "{line}\n     now: {answer}\nreleased: {released}"
        );
    }

    async fn check_redis(&self, expected: &Expected) {
        let mut redis = Redis::connect(Some(&self.redis_address)).await;
        for (command, reply) in &expected.redis {
            redis.check(command, reply).await;
        }
    }

    async fn is_on(&self, switch: &str) -> bool {
        let answer = self.ask("settings").await;
        let mut settings = answer["settings"].as_array().unwrap().iter();
        settings.any(|setting| setting["name"] == switch && setting["value"] == "on")
    }

    /// Returns the number of keys that the node holds for its peer.
    async fn hints(&self) -> u64 {
        let hints = self.ask("hints").await;
        let objects = &hints["nodes"][0]["targets"][0]["objects"];
        objects.as_u64().unwrap_or_default()
    }
}

/// Returns whether an answer has all fields of the released one. Later releases may add fields.
fn contains(answer: &Value, released: &Value, ignored: &[&str]) -> bool {
    match (answer, released) {
        (Value::Object(_), Value::Object(fields)) => fields
            .iter()
            .filter(|(name, _)| !ignored.contains(&name.as_str()))
            .all(|(name, field)| contains(&answer[name], field, ignored)),
        (Value::Array(new), Value::Array(old)) if new.len() == old.len() => {
            std::iter::zip(new, old).all(|(new, old)| contains(new, old, ignored))
        }
        // `true` stands for a TTL, which has counted down since.
        (Value::Number(_), Value::Bool(true)) => true,
        _ => answer == released,
    }
}
