//! Linearizable keys after starts on data directories that were copied, moved, or left alone.

use std::fs;
use std::time::Duration;

use dynamokv::EngineKind;
use dynamokv_client::Options;
use dynamokv_testkit::{TIMEOUT, TestNode, config, eventually, setting_changes, settle};
use tempfile::TempDir;

const LOSS: &str = "linearizable-loss";

async fn cluster_with_a_lock() -> (TempDir, Vec<TestNode>) {
    let root = tempfile::tempdir().unwrap();
    let mut nodes: Vec<TestNode> = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let mut config = config(name);
        config.engine = EngineKind::Log;
        config.data_dir = root.path().join(name);
        config.bootstrap = nodes.is_empty();
        config.seeds = Vec::from_iter(nodes.first().map(|it| it.address().to_owned()));
        nodes.push(TestNode::new(config, None));
        nodes.last_mut().unwrap().restart().await.unwrap();
    }
    settle(&nodes, 3).await;

    let first = nodes[0].running();
    let created = first.create_linearizable_keyspace("locks", TIMEOUT);
    created.await.unwrap();
    let locks = first.client().in_keyspace("locks");
    locks.put("lock", "ada").await.unwrap();
    for node in &nodes {
        let has_votes = async || node.running().parts().partitions_without_vote() == 0;
        eventually("it votes", has_votes).await;
    }
    (root, nodes)
}

async fn start_on_copies(nodes: &mut [TestNode]) {
    for node in nodes {
        let copy = node.config.data_dir.with_extension("copy");
        fs::create_dir(&copy).unwrap();
        for file in fs::read_dir(&node.config.data_dir).unwrap().flatten() {
            fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }
        node.config.data_dir = copy;
        node.restart().await.unwrap();
    }
}

async fn reads_the_lock(node: &TestNode) -> bool {
    let locks = node.running().client().in_keyspace("locks").with(Options {
        timeout: Some(Duration::from_millis(500)),
        ..Options::default()
    });
    locks.get("lock").await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_crashed_nodes_serve_it() {
    let (_root, mut nodes) = cluster_with_a_lock().await;
    for node in &mut nodes {
        node.kill().await;
    }
    for node in &mut nodes[..2] {
        node.restart().await.unwrap();
    }
    eventually("it is read", async || reads_the_lock(&nodes[0]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_stopped_and_moved_serves_it() {
    let (_root, mut nodes) = cluster_with_a_lock().await;
    futures_util::future::join_all(nodes.iter_mut().map(TestNode::stop)).await;

    start_on_copies(&mut nodes).await;
    eventually("it is read", async || reads_the_lock(&nodes[0]).await).await;
    assert!(!nodes[0].client().has_problem(LOSS).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_running_nodes_need_the_loss_accepted() {
    let (_root, mut nodes) = cluster_with_a_lock().await;
    for node in &mut nodes {
        node.kill().await;
    }

    start_on_copies(&mut nodes).await;
    let client = nodes[0].client();
    eventually("it is reported", async || client.has_problem(LOSS).await).await;
    assert!(!reads_the_lock(&nodes[0]).await);

    eventually("it is accepted, and the lock is read", async || {
        let accept = setting_changes(&[(LOSS, Some("accepted"))]);
        let _ = client.admin().change_settings(accept).await;
        reads_the_lock(&nodes[0]).await
    })
    .await;
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_others_could_read_becomes_private() {
    use std::os::unix::fs::PermissionsExt;

    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
    let mut config = config("n1");
    config.single = true;
    config.engine = EngineKind::Log;
    config.data_dir = directory.path().to_owned();

    TestNode::new(config, None).restart().await.unwrap();
    let mode = directory.path().metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o750);
}
