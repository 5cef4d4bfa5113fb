//! Damage that no request meets is found and repaired while the node runs.

use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use dynamokv::storage::bytes::Bytes;
use dynamokv::storage::engine::EVERYTHING;
use dynamokv::storage::{Batch, Engine, Family, LogEngine, LogOptions, ObjectStore};

use dynamokv_testkit::{TestNode, bodies, cluster_with, eventually, memory, network, set_keyspace};

fn records(disk: &dyn Engine) -> Vec<(Bytes, Bytes)> {
    let snapshot = disk.snapshot();
    let entries = snapshot.range(&Family::OBJECTS, EVERYTHING).unwrap();
    entries.filter_map(Result::ok).collect()
}

/// Damages an object and a register of the third node, which has this disk.
async fn damage_is_repaired(disk: Arc<dyn Engine>, cache_mib: usize) {
    let nodes = cluster_with(3, |number, config| {
        config.exchange_interval_ms = 50;
        config.cache_mib = cache_mib;
        match number {
            3 => Arc::clone(&disk),
            _ => memory(),
        }
    })
    .await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    let client = network::connect(nodes.iter().map(TestNode::address));
    let client = client.await.unwrap();
    nodes[0].client().put("key", "object", b"").await.unwrap();
    let locks = client.in_keyspace("locks");
    locks.create("key", "register").await.unwrap();

    let has_both = async || {
        let readable = records(disk.as_ref()).into_iter();
        let readable = readable.filter(|(key, record)| ObjectStore::is_readable(key, record));
        let has_value = |(_, record): &(Bytes, Bytes)| {
            let text = String::from_utf8_lossy(record);
            text.contains("object") || text.contains("register")
        };
        readable.filter(has_value).count() == 2
    };
    // Twice, since a first reading of the partition might find the first damage.
    for _ in 0..2 {
        eventually("the disk has both records", has_both).await;
        let mut batch = Batch::new();
        for (key, _) in records(disk.as_ref()) {
            batch.put(&Family::OBJECTS, key, "damaged");
        }
        disk.write(batch).unwrap();
        disk.sync().unwrap();
    }
    eventually("the disk has both records", has_both).await;
}

#[tokio::test(start_paused = true)]
async fn a_scrub_in_the_order_of_the_keys_leads_to_a_repair() {
    for cache_mib in [0, 8] {
        damage_is_repaired(memory(), cache_mib).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_in_the_order_of_the_files_leads_to_a_repair() {
    for cache_mib in [0, 8] {
        let directory = tempfile::tempdir().unwrap();
        let disk = LogEngine::open(directory.path(), Family::CLUSTER, &LogOptions::default());
        damage_is_repaired(Arc::new(disk.unwrap()), cache_mib).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_bit_in_the_log_is_mended_from_the_cache_without_another_replica() {
    let directory = tempfile::tempdir().unwrap();
    let disk = LogEngine::open(directory.path(), Family::CLUSTER, &LogOptions::default());
    let disk: Arc<dyn Engine> = Arc::new(disk.unwrap());
    let nodes = cluster_with(1, |_, config| {
        config.exchange_interval_ms = 50;
        config.replicas = 1;
        Arc::clone(&disk)
    })
    .await;
    let client = nodes[0].client();
    let value = "the only copy";
    client.put("key", value, b"").await.unwrap();
    let places = || {
        let mut places = Vec::new();
        for entry in fs::read_dir(directory.path()).unwrap() {
            let path = entry.unwrap().path();
            let content = fs::read(&path).unwrap_or_default();
            let mut windows = content.windows(value.len());
            places.extend(
                windows
                    .position(|at| at == value.as_bytes())
                    .map(|at| (path, at)),
            );
        }
        places
    };
    let (path, at) = places().pop().unwrap();
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_at(b"T", at as u64).unwrap();

    eventually("the value is written again", async || {
        disk.sync().unwrap();
        !places().is_empty() && disk.losses().is_empty()
    })
    .await;
    assert!(nodes[0].record("key").is_some());
    assert_eq!(bodies(&client.get("key").await.unwrap().values), [value]);
}
