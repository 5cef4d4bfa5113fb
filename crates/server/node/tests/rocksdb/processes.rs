//! Real processes on loopback, with data directories, signals and `kill -9`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use dynamokv::rpc::pb::raw_kv_client::RawKvClient;
use dynamokv::rpc::pb::{RawDeleteRequest, RawGetRequest, RawPutRequest, RawScanRequest};
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::Channel;

use crate::support::process::{Process, refusal, three};
use crate::support::{Client, TIMEOUT, await_count, bodies, eventually, holds_within};

/// Clients that write new keys until they are stopped.
struct Writers {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    tasks: JoinSet<Vec<String>>,
}

impl Writers {
    /// Starts so many writers, through the nodes in turn.
    fn start(nodes: &[Process], writers: usize) -> Self {
        let stop = Arc::default();
        let acknowledged = Arc::default();
        let through = nodes.iter().cycle().take(writers).enumerate();
        let tasks = through.map(|(name, node)| {
            write(
                node.client(),
                name,
                Arc::clone(&stop),
                Arc::clone(&acknowledged),
            )
        });
        Self {
            tasks: tasks.collect(),
            stop,
            acknowledged,
        }
    }

    /// Lets them write for this time, and on until so many further writes are acknowledged.
    async fn go_on(&self, seconds: u64, writes: usize) {
        let amount = self.acknowledged.load(Ordering::Relaxed) + writes;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        await_count("acknowledged writes", &self.acknowledged, amount).await;
    }

    /// Returns the keys that were acknowledged.
    async fn stop(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await.concat()
    }
}

async fn write(
    client: Client,
    name: usize,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for n in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{name}-{n}");
        if client.put(&key, &key, b"").await.is_ok() {
            acknowledged.push(key);
            count.fetch_add(1, Ordering::Relaxed);
        } else {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_killed_under_load_gets_every_acknowledged_write_without_reads() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path(), &[]).await;
    let writers = Writers::start(&nodes, 6);
    writers.go_on(1, 150).await;
    nodes[1].kill().await;
    writers.go_on(2, 300).await;
    nodes[1].restart().await;
    writers.go_on(1, 150).await;
    let acknowledged = writers.stop().await;
    // The killed node's own copies: no client has read the keys.
    let own = nodes[1].client();
    let mut lacking = acknowledged.clone();
    let arrived = holds_within(TIMEOUT, async || {
        while let Some(key) = lacking.last() {
            if bodies(&own.own(key).await.values) != [key.as_str()] {
                return false;
            }
            lacking.pop();
        }
        true
    });
    assert!(arrived.await, "{:?} is missing", lacking.last());
    for key in acknowledged.iter().step_by(37) {
        assert_eq!(nodes[2].client().values(key).await, [key.as_str()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_killed_at_once_restart_with_every_acknowledged_write() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path(), &[]).await;
    let writers = Writers::start(&nodes, 3);
    writers.go_on(1, 150).await;
    for node in &mut nodes {
        node.child.start_kill().unwrap();
    }
    let acknowledged = writers.stop().await;
    for node in &mut nodes {
        node.child.wait().await.unwrap();
        node.restart().await;
    }
    let client = nodes[2].client();
    for key in &acknowledged {
        eventually(key, async || {
            client
                .get(key)
                .await
                .is_ok_and(|reply| bodies(&reply.values) == [key.clone()])
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_stops_a_node_cleanly() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path(), &[]).await;
    nodes[0].client().put("k", "v", b"").await.unwrap();
    for node in &mut nodes {
        assert!(node.terminate().await.success());
    }
    nodes[0].restart().await;
    nodes[1].restart().await;
    let client = nodes[0].client();
    let status = client.status().await;
    assert!(status.opened_clean, "the stop was marked as clean");
    assert_eq!(status.generation, 2);
    eventually("two of three serve reads", async || {
        client
            .get("k")
            .await
            .is_ok_and(|reply| bodies(&reply.values) == ["v"])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_wrong_options_files_and_directories() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("node.toml");
    std::fs::write(&file, "listen = \"127.0.0.1:0\"\nreplicaz = 3\n").unwrap();
    let said = refusal(&["--config", file.to_str().unwrap()]).await;
    assert!(
        said.contains("replicaz") && said.contains("node.toml"),
        "{said}"
    );
    let said = refusal(&["--config", "nowhere.toml"]).await;
    assert!(said.contains("nowhere.toml"), "{said}");
    let said = refusal(&["--replicas", "40"]).await;
    assert!(
        said.contains("replicas") && said.contains("from 1 to 16"),
        "{said}"
    );
    let said = refusal(&["--no-such-option"]).await;
    assert!(said.contains("--no-such-option"), "{said}");

    let used = directory.path().join("used");
    let node = Process::start(&used, &["--bootstrap"]).await;
    let said = refusal(&[
        "--data-dir",
        used.to_str().unwrap(),
        "--listen",
        "127.0.0.1:0",
    ])
    .await;
    assert!(said.contains("in use"), "{said}");
    let other = directory.path().join("other");
    let said = refusal(&[
        "--data-dir",
        other.to_str().unwrap(),
        "--listen",
        &node.address,
    ])
    .await;
    assert!(said.contains("cannot listen"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_raw_service_separates_column_families_and_survives_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let options = ["--standalone", "--families", "users,orders"];
    let mut node = Process::start(directory.path(), &options).await;
    let connect = |address: &str| {
        RawKvClient::new(
            Channel::from_shared(format!("http://{address}"))
                .unwrap()
                .connect_lazy(),
        )
    };
    let mut raw = connect(&node.address);
    for n in 0..10 {
        let put = RawPutRequest {
            family: "users".into(),
            key: format!("u{n}").into(),
            value: format!("name {n}").into(),
        };
        raw.raw_put(put).await.unwrap();
    }
    let get = |family: &str, key: &str| RawGetRequest {
        family: family.into(),
        key: key.to_owned().into(),
    };
    assert!(
        !raw.raw_get(get("orders", "u1"))
            .await
            .unwrap()
            .into_inner()
            .found
    );
    raw.raw_delete(RawDeleteRequest {
        family: "users".into(),
        key: "u5".into(),
    })
    .await
    .unwrap();

    node.kill().await;
    node.restart_with(&options).await;
    let mut raw = connect(&node.address);
    let scan = RawScanRequest {
        family: "users".into(),
        start: "u3".into(),
        end: "u8".into(),
        ..RawScanRequest::default()
    };
    let mut pages = None;
    eventually("the node is back", async || {
        pages = raw.raw_scan(scan.clone()).await.ok();
        pages.is_some()
    })
    .await;
    let page = pages
        .unwrap()
        .into_inner()
        .message()
        .await
        .unwrap()
        .unwrap();
    let keys: Vec<String> = page
        .pairs
        .iter()
        .map(|pair| String::from_utf8_lossy(&pair.key).into_owned())
        .collect();
    assert_eq!(keys, ["u3", "u4", "u6", "u7"]);
    let error = raw.raw_get(get("nothing", "k")).await.unwrap_err();
    assert!(
        matches!(error.code(), Code::InvalidArgument | Code::NotFound),
        "{error}"
    );
    assert!(error.message().contains("nothing"), "{error}");
}
