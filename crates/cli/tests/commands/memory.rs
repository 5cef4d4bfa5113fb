//! A node whose process has a memory limit.

use std::path::Path;

use crate::program::{Dynamokv, limited};
use crate::support::process::Process;
use crate::support::{Client, eventually};

/// Starts a node with 256 MiB of `RLIMIT_DATA`.
async fn start(directory: &Path) -> (Process, Client) {
    let mut serve = limited("-d 262144");
    serve
        .args(["serve", "--single", "--engine=log", "--listen=127.0.0.1:0"])
        .args(["--gossip-interval-ms=100", "--data-dir"])
        .arg(directory);
    let node = Process::run(&mut serve).await;
    let client = node.client();
    eventually("the node is ready", async || client.get("k").await.is_ok()).await;
    (node, client)
}

/// Long keys reach the limit with few requests.
fn key(number: usize) -> String {
    format!("{number}{}", "k".repeat(60_000))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_refuses_new_keys_before_its_memory_ends_and_lives() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, client) = start(directory.path()).await;
    let mut written = 0;
    let refused = loop {
        match client.put(&key(written), "v", &[]).await {
            Ok(_) => written += 1,
            Err(refused) => break refused,
        }
    };
    let message = refused.message();
    assert!(message.contains("RLIMIT_DATA allows 256 MiB"), "{message}");
    assert!(written > 100, "{written}");
    assert!(client.values(&key(written)).await.is_empty());
    let shell = Dynamokv::through([node.address.as_str()]);
    let status = shell.run(&["--output", "json", "status"]).await.stdout;
    assert!(String::from_utf8(status).unwrap().contains("memory-"));

    let context = async |number| client.get(&key(number)).await.unwrap().context;
    client.put(&key(0), "w", &context(0).await).await.unwrap();
    client.delete(&key(1), &context(1).await).await.unwrap();

    node.kill().await;
    let (node, client) = start(directory.path()).await;
    assert_eq!(client.values(&key(0)).await, ["w"]);
    while client.put(&key(written), "v", &[]).await.is_ok() {
        written += 1;
    }
    let shell = Dynamokv::through([node.address.as_str()]);
    shell.text(&["keyspace", "clear", "default", "--yes"]).await;
    for number in 0..10 {
        let put = async || client.put(&key(number), "v", &[]).await.is_ok();
        eventually("a new key is taken", put).await;
    }
}
