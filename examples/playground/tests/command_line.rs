//! A few commands, called in this process. `make test` runs all of them as a program.
#![allow(clippy::unwrap_used)]

use std::ffi::OsString;
use std::process::ExitCode;

use dynamokv_testkit::{TestNode, config};

const WRONG_USAGE: u8 = 2;
const NOT_FOUND: u8 = 3;

async fn single() -> TestNode {
    let mut config = config("n1");
    config.single = true;

    let node = TestNode::start(config).await;
    node.client().await_quarantine_end().await;
    node
}

async fn run(node: &TestNode, words: &[&str]) -> ExitCode {
    let connection = ["--node", node.address(), "--wait-ms", "60000"];
    let line = [&["dynamokv"], words, &connection].concat();
    dynamokv_cli::run(line.into_iter().map(OsString::from)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_written_read_and_deleted() {
    let node = single().await;

    assert_eq!(
        run(&node, &["put", "cart", "milk"]).await,
        ExitCode::SUCCESS
    );
    assert_eq!(node.client().values("cart").await, ["milk"]);
    assert_eq!(run(&node, &["get", "cart"]).await, ExitCode::SUCCESS);

    assert_eq!(run(&node, &["delete", "cart"]).await, ExitCode::SUCCESS);
    assert_eq!(run(&node, &["get", "cart"]).await, NOT_FOUND.into());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_is_imported_into_another_cluster() {
    let source = single().await;
    let target = single().await;
    source.client().put("cart", "milk", b"").await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys.jsonl");
    let file = file.to_str().unwrap();
    assert_eq!(
        run(&source, &["export", "--to", file]).await,
        ExitCode::SUCCESS
    );
    assert_eq!(run(&target, &["import", file]).await, ExitCode::SUCCESS);

    assert_eq!(target.client().values("cart").await, ["milk"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_with_a_wrong_option_writes_nothing() {
    let node = single().await;

    let exit = run(&node, &["put", "cart", "milk", "--ttl", "soon"]).await;
    assert_eq!(exit, WRONG_USAGE.into());
    assert!(node.client().values("cart").await.is_empty());
}
