//! Snapshots of running nodes, and restores from them.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dynamokv::rpc::pb::{QuorumMode, SnapshotRequest};
use dynamokv::storage::{Engine, Family};
use dynamokv::vclock::Dot;
use dynamokv::{Error, Restore};
use tonic::{Code, Status};

use crate::support::process::{Process, await_members, three};
use crate::support::{Client, TestNode, bodies, cluster, config, eventually, now_ms};

async fn snapshot(client: &Client, name: &str) -> Result<PathBuf, Status> {
    let name = name.to_owned();
    let made = client.admin().snapshot(SnapshotRequest { name }).await?;
    Ok(made.into_inner().path.into())
}

fn restore(from: &Path, to: &Path, new_cluster: Option<u64>) -> Result<(), Error> {
    let mut order = Restore::new(from, to, now_ms());
    order.new_cluster = new_cluster.and_then(NonZeroU64::new);
    dynamokv::restore(&order)
}

/// Replaces the values of the key. Returns the dot of the write.
async fn put(client: &Client, key: &str, value: &str) -> Dot {
    let context = client.get(key).await.unwrap().context;
    client.put(key, value, &context).await.unwrap();
    client.own(key).await.values[0].clock.parse().unwrap()
}

fn snapshot_flag(directory: &Path) -> String {
    format!("--snapshot-dir={}", directory.join("snapshots").display())
}

fn keys() -> impl Iterator<Item = String> {
    (0..100).map(|n| format!("key-{n}"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn a_restored_node_uses_new_epochs_and_does_not_count_in_reads_until_refilled() {
    let directory = tempfile::tempdir().unwrap();
    let options = [&snapshot_flag(directory.path()), "--partitions=16"];
    let mut nodes = three(directory.path(), &options).await;
    let mut epochs = BTreeSet::new();
    for key in keys() {
        epochs.insert(put(&nodes[1].client(), &key, "old").await.actor.epoch);
    }
    let made = snapshot(&nodes[1].client(), "n2").await.unwrap();
    // The snapshot has none of these.
    for key in keys() {
        epochs.insert(put(&nodes[1].client(), &key, "new").await.actor.epoch);
    }
    put(&nodes[0].client(), "later", "new").await;
    let before = nodes[1].client().status().await.generation;

    let data = directory.path().join("n2");
    nodes[1].kill().await;
    std::fs::remove_dir_all(&data).unwrap();
    restore(&made, &data, None).unwrap();
    // The node does not compare its replicas for a minute, so the state right after the restore can
    // be checked.
    let idle = [&options[..], &["--exchange-interval-ms", "60000"]].concat();
    nodes[1].restart_with(&idle).await;
    let restored = nodes[1].client();
    let now = restored.status().await;
    assert!(now.generation > before, "the others must listen to it");
    assert!(
        now.warnings
            .iter()
            .any(|text| text.contains("not refilled") && text.contains("16 are left")),
        "{:?}",
        now.warnings
    );
    restored.await_quarantine_end().await;
    eventually("the others count it as live", async || {
        nodes[0].client().status().await.nodes_live == 3
    })
    .await;
    assert_eq!(
        bodies(&restored.own("key-1").await.values),
        ["old"],
        "it has forgotten"
    );
    for client in [&restored, &nodes[0].client()] {
        let refused = client
            .read("key-1", 3, QuorumMode::Strict)
            .await
            .unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable, "{refused}");
        assert!(refused.message().contains("may lack writes"), "{refused}");
        assert_eq!(
            client.values("key-1").await,
            ["new"],
            "two others are enough"
        );
        assert_eq!(client.values("later").await, ["new"]);
    }
    // It takes writes, and numbers them by a new epoch.
    let dot = put(&restored, "key-1", "newest").await;
    assert!(!epochs.contains(&dot.actor.epoch), "{dot}");

    // A restart does not change that.
    nodes[1].kill().await;
    let eager = [&options[..], &["--exchange-interval-ms", "100"]].concat();
    nodes[1].restart_with(&eager).await;
    let restored = nodes[1].client();
    for key in keys().chain(["later".to_owned()]) {
        let expected = if key == "key-1" { "newest" } else { "new" };
        eventually("it is refilled without being read", async || {
            bodies(&restored.own(&key).await.values) == [expected]
        })
        .await;
    }
    eventually("it counts again", async || {
        nodes[0]
            .client()
            .read("key-2", 3, QuorumMode::Strict)
            .await
            .is_ok_and(|values| values == ["new"])
    })
    .await;
    eventually("for all partitions", async || {
        let warnings = restored.status().await.warnings;
        !warnings.iter().any(|text| text.contains("not refilled"))
    })
    .await;
    // A finished refill stays finished.
    eventually("that is noted", async || {
        nodes[1].terminate().await;
        nodes[1].restart_with(&idle).await;
        let warnings = nodes[1].client().status().await.warnings;
        !warnings.iter().any(|text| text.contains("not refilled"))
    })
    .await;
}

/// Returns the engine that a new data directory gets.
fn usual_engine(path: &Path) -> Arc<dyn Engine> {
    #[cfg(feature = "rocksdb")]
    use dynamokv::storage::RocksEngine as Usual;

    #[cfg(not(feature = "rocksdb"))]
    use dynamokv::storage::LogEngine as Usual;

    Arc::new(Usual::open(path, Family::CLUSTER, &Default::default()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_is_refused_if_its_snapshot_has_expired_meanwhile() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let open = |name: &str| usual_engine(&path(name));
    let nodes = cluster(3).await;
    let mut fourth = config("n4");
    fourth.seeds = vec![nodes[0].address().to_owned()];
    let disk = open("n4");
    let mut node = TestNode::try_start(fourth, Arc::clone(&disk))
        .await
        .unwrap();
    let id = node.id();
    eventually("it is a member", async || {
        nodes[0].client().ring(None).await.shares.len() == 4
    })
    .await;
    disk.checkpoint(&path("snapshot")).unwrap();
    node.kill().await;

    let restored_at = now_ms();
    for name in ["late", "soon"] {
        restore(&path("snapshot"), &path(name), None).unwrap();
    }
    node.replace_disk(open("late"));
    node.ahead = Duration::from_secs(11 * 24 * 60 * 60);
    let refused = node.restart().await.unwrap_err();
    assert!(refused.to_string().contains("it was restored"), "{refused}");

    node.replace_disk(open("soon"));
    node.ahead = Duration::ZERO;
    node.restart().await.unwrap();
    eventually("it counts on from beyond what was heard", async || {
        let members = nodes[0].client().members().await;
        let found = members.iter().find(|member| member.node == id);
        found.is_some_and(|member| member.live && member.heartbeat > restored_at)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn restoring_all_members_makes_a_new_cluster_with_the_same_data() {
    let directory = tempfile::tempdir().unwrap();
    let options = [&snapshot_flag(directory.path()), "--partitions=16"];
    let mut nodes = three(directory.path(), &options).await;
    let mut made = Vec::new();
    for key in keys() {
        put(&nodes[0].client(), &key, "kept").await;
    }
    let old_id = nodes[0].client().status().await.cluster_id;
    for (n, node) in nodes.iter().enumerate() {
        made.push(
            snapshot(&node.client(), &format!("n{}", n + 1))
                .await
                .unwrap(),
        );
    }
    put(&nodes[0].client(), "key-0", "after the snapshots").await;
    for node in &mut nodes[1..] {
        node.kill().await;
    }
    // The first node of the old cluster continues to run, and must not join the new one.
    let mut restored: Vec<Process> = Vec::new();
    for (n, from) in made.iter().enumerate() {
        let to = directory.path().join(format!("restored-{n}"));
        restore(from, &to, Some(0xc0_ffee)).unwrap();
        let seed = restored
            .first()
            .map_or(String::new(), |first| first.address.clone());
        let join: &[&str] = if n == 0 { &[] } else { &["--seed", &seed] };
        restored.push(Process::start(&to, join).await);
    }
    await_members(&restored).await;
    for node in &restored {
        assert_eq!(node.client().status().await.cluster_id, "0000000000c0ffee");
    }
    for key in keys() {
        eventually("all three have it", async || {
            restored[2]
                .client()
                .read(&key, 3, QuorumMode::Strict)
                .await
                .is_ok_and(|values| values == ["kept"])
        })
        .await;
    }
    put(&restored[1].client(), "key-0", "of the new cluster").await;
    let first = nodes[0].client();
    assert_eq!(first.status().await.cluster_id, old_id);
    assert_eq!(
        bodies(&first.own("key-0").await.values),
        ["after the snapshots"]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn errors_of_snapshots_and_restores_name_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("n1");
    let snapshots = directory.path().join("snapshots");
    let mut node = Process::start(&data, &["--bootstrap"]).await;
    let refused = snapshot(&node.client(), "a").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("snapshot-dir"), "{refused}");
    node.kill().await;
    let options = ["--snapshot-dir", snapshots.to_str().unwrap()];
    let node = Process::start(&data, &options).await;
    let client = node.client();
    for name in ["", "..", "a/b", "/etc", "Upper", &"x".repeat(65)] {
        let refused = snapshot(&client, name).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{name:?}");
        assert!(refused.message().contains("1..=64 of a-z"), "{refused}");
    }
    let made = snapshot(&client, "monday").await.unwrap();
    assert_eq!(made, snapshots.join("monday"));
    let refused = snapshot(&client, "monday").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("exists already"), "{refused}");

    let to = directory.path().join("to");
    let own = client.status().await.cluster_id;
    let own = u64::from_str_radix(&own, 16).unwrap();
    for (from, to, new_cluster, reasons) in [
        (&snapshots, &to, None, ["it contains no store", "snapshots"]),
        (&made, &data, None, ["not empty", "n1"]),
        (&made, &to, Some(own), ["give a new id", "to"]),
    ] {
        let refused = restore(from, to, new_cluster).unwrap_err().to_string();
        for reason in reasons {
            assert!(refused.contains(reason), "{refused}");
        }
    }
    assert!(!to.exists(), "what was refused leaves nothing");
    restore(&made, &to, None).unwrap();
    let again = Process::start(&to, &[]).await;
    eventually("there is nobody to be refilled from", async || {
        let warnings = again.client().status().await.warnings;
        !warnings.iter().any(|text| text.contains("not refilled"))
    })
    .await;
}
