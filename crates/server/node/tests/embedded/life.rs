//! Waits for the probe, leaves, stops and recoveries.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::storage::Error as StorageError;
use dynamokv::{EngineKind, Error, Node, NodeBuilder, NodeConfig};
use dynamokv_testkit::{
    TIMEOUT, TestNode, cluster, cluster_with, config, eventually, http, memory, on_all_replicas,
    patient_clock, reserved_address, settle,
};
use futures_util::FutureExt;
use futures_util::future::join_all;

use super::client::assert_stopped;

const A_WHILE: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
async fn the_wait_for_the_probe_tells_why_it_fails() {
    let mut nodes = cluster(3).await;
    let mut joiner = config("n4");
    joiner.seeds = vec![nodes[0].address().to_owned()];
    nodes[0].stop().await;
    let joiner = TestNode::start(joiner).await;

    let waited = joiner.running().wait_until_next_may_go(A_WHILE).await;
    assert!(matches!(*waited.unwrap_err(), Error::NotReady { .. }));

    nodes[0].restart().await.unwrap();
    let joiner = joiner.running();
    joiner.wait_until_next_may_go(TIMEOUT).await.unwrap();
    assert!(joiner.parts().next_may_go());

    joiner.leave(TIMEOUT).await.unwrap();
    let waited = joiner.wait_until_next_may_go(TIMEOUT).await;
    assert!(matches!(*waited.unwrap_err(), Error::Left));
}

#[tokio::test(start_paused = true)]
async fn a_leave_hands_the_data_over_and_a_shutdown_does_not_leave() {
    let exchanging = |_, config: &mut NodeConfig| {
        config.exchange_interval_ms = 500;
        memory()
    };
    let mut nodes = cluster_with(4, exchanging).await;
    nodes[0].client().fill(20).await;
    nodes[2].stop().await;

    let left = nodes[3].running().leave(A_WHILE).await;
    assert!(matches!(*left.unwrap_err(), Error::StillLeaving { .. }));

    nodes[2].restart().await.unwrap();
    for _ in 0..2 {
        nodes[3].running().leave(TIMEOUT).await.unwrap();
    }
    nodes[3].stop().await;
    settle(&nodes, 3).await;
    let returned = nodes[2].running();
    returned.wait_until_next_may_go(TIMEOUT).await.unwrap();
    on_all_replicas(&nodes[0].client(), 20).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_member_cannot_leave() {
    let nodes = cluster(1).await;
    let refusal = nodes[0].running().leave(TIMEOUT).await.unwrap_err();
    assert!(matches!(*refusal, Error::CannotLeave { .. }));
    assert!(refusal.to_string().contains("only member"), "{refusal}");
}

fn single(directory: &Path) -> NodeBuilder {
    let mut config = config("n1");
    config.single = true;
    config.listen = reserved_address();
    config.engine = EngineKind::Log;
    config.data_dir = directory.to_owned();
    Node::builder(config).pause_clock(patient_clock())
}

#[tokio::test]
async fn no_caller_waits_for_a_node_that_is_loading_its_state() {
    let mut config = config("n1");
    config.single = true;
    config.listen = reserved_address();
    let address = config.listen.clone();

    let while_loading = move |peers| {
        std::net::TcpStream::connect(address).unwrap_err();
        peers
    };
    let builder = Node::builder(config).wrap_peers(while_loading);
    let node = builder.start().await.unwrap();
    std::net::TcpStream::connect(node.address()).unwrap();
}

async fn start(builder: NodeBuilder) -> Node {
    let node = builder.start().await.unwrap();
    node.wait_until_next_may_go(TIMEOUT).await.unwrap();
    node
}

fn damage() -> Arc<Error> {
    Arc::new(Error::Storage(StorageError::Corrupted {
        engine: "log",
        reason: "a checksum differs".into(),
    }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_frees_the_directory_whatever_its_clients_hold() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(single(directory.path())).await;
    let client = node.client();
    let put = async || client.put("key", "value").await.is_ok();
    eventually("it is written", put).await;

    // Neither of these is polled during the shutdown.
    let mut watch = client.watch("key");
    watch.next().await.unwrap().unwrap();
    assert!(watch.next().now_or_never().is_none());
    let mut abandoned = Box::pin(client.put("other", "value"));
    let _ = (&mut abandoned).now_or_never();
    node.shutdown().await.unwrap();

    let node = start(single(directory.path())).await;
    assert!(!node.client().get("key").await.unwrap().is_empty());
    assert_stopped(&client.get("key").await.unwrap_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_and_watches_go_on_after_a_recovery() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(single(directory.path())).await;
    let id = node.id();
    let client = node.client();
    let mut watch = client.watch("key");
    watch.next().await.unwrap().unwrap();

    let recovered = async {
        let node = node.recover(damage()).await.unwrap();
        let put = async || client.put("key", "value").await.is_ok();
        eventually("it is written", put).await;
        node
    };
    let (state, node) = tokio::join!(watch.next(), recovered);
    assert_eq!(state.unwrap().unwrap().values[0].bytes, "value");
    assert_eq!(node.id(), id);

    // Any other reason ends the node.
    let reason = node.recover(Arc::new(Error::Removed)).await.err().unwrap();
    assert!(matches!(*reason, Error::Removed));
    assert_stopped(&client.get("key").await.unwrap_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_id_is_destroyed_recovers_in_place_of_its_former_self() {
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let seeds = [(); 3].map(|()| reserved_address());
    let started = directories.iter().zip(&seeds).map(|(directory, address)| {
        let mut config = config(address);
        config.bootstrap = true;
        config.listen.clone_from(address);
        config.seeds = seeds.to_vec();
        config.engine = EngineKind::Log;
        config.data_dir = directory.path().to_owned();
        start(Node::builder(config).pause_clock(patient_clock()))
    });
    let mut nodes = join_all(started).await;
    let node = nodes.pop().unwrap();
    let id = node.id();
    let client = node.client();
    client.put("key", "value").await.unwrap();

    for file in directories[2].path().read_dir().unwrap() {
        let file = file.unwrap();
        let name = file.file_name().into_string().unwrap();
        if name.starts_with("log-") || name == "SYNCED" {
            let noise = vec![0x55; file.metadata().unwrap().len() as usize];
            std::fs::write(file.path(), noise).unwrap();
        }
    }

    let node = node.recover(damage()).await.unwrap();
    assert_ne!(node.id(), id);
    node.wait_until_next_may_go(TIMEOUT).await.unwrap();
    assert_eq!(client.get("key").await.unwrap().values[0].bytes, "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_recover_with_another_engine_than_it_was_given() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(single(directory.path()).engine(memory())).await;

    let reason = node.recover(damage()).await.err().unwrap();
    assert!(matches!(*reason, Error::Storage(_)));
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_in_a_local_set() {
    let directory = tempfile::tempdir().unwrap();
    let life = async {
        let node = single(directory.path()).start().await.unwrap();
        let created = node.create_linearizable_keyspace("locks", TIMEOUT);
        created.await.unwrap();
        node.wait_until_next_may_go(TIMEOUT).await.unwrap();
        node.client().put("tea", "green").await.unwrap();
        assert!(node.leave(TIMEOUT).await.is_err());
        node.shutdown().await.unwrap();
    };
    tokio::task::LocalSet::new().run_until(life).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probes_are_answered_while_the_store_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let address = reserved_address();
    let mut config = config("n1");
    config.single = true;
    config.engine = EngineKind::Log;
    config.data_dir = directory.path().to_owned();
    config.admin_listen = Some(address.clone());
    let node = Node::builder(config).start().await.unwrap();

    let failure = Arc::new(Error::Storage(StorageError::Closed));
    let probing = eventually("the process is alive, and not ready", async || {
        let get = async |path| http::try_send(&address, "GET", path, &[], "").await;
        let is_restarting = |answer: http::Answer| answer.body.contains("store is not open");
        get("/readyz").await.is_some_and(is_restarting)
            && get("/livez").await.is_some_and(|it| it.status == 200)
    });
    let (recovered, ()) = tokio::join!(node.recover(failure), probing);

    let node = recovered.unwrap();
    node.wait_until_next_may_go(TIMEOUT).await.unwrap();
    assert_eq!(http::get(&address, "/metrics").await.0, 200);
}
