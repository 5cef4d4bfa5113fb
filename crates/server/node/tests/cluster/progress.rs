//! A single key, or a great number of partitions, never blocks the rest. Whole nodes over loopback.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv::Restore;
use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::{
    ListKeysRequest, PutRequest, ReadLocalRequest, RingRequest, StatusRequest,
};
use dynamokv::storage::engine::{Entries, KeyRange};
use dynamokv::storage::{
    Batch, Engine, Error, Family, FaultEngine, MemoryEngine, ObjectKey, Snapshot,
};
use parking_lot::Mutex;
use tonic::Status;

use dynamokv_testkit::{
    Client, TestNode, bodies, by_tier, cluster, cluster_with, config, eventually, memory, network,
    now_ms, settle,
};

/// On a slow machine, this number of partitions keeps a node busy for long enough that connections
/// break. The check is skipped then.
async fn warnings(client: &Client) -> Option<Vec<String>> {
    let status = client.admin().status(StatusRequest {}).await;
    Some(status.ok()?.into_inner().warnings)
}

async fn listed(node: &TestNode) -> Result<BTreeSet<String>, Status> {
    let mut client = KvClient::new(network::channel(node.address()));
    let pages = client.list_keys(ListKeysRequest::default()).await;
    let mut pages = pages?.into_inner();
    let mut keys = BTreeSet::new();
    while let Some(page) = pages.message().await? {
        let page = page.keys.into_iter();
        keys.extend(page.map(|key| String::from_utf8(key.to_vec()).unwrap()));
    }
    Ok(keys)
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("key-{n}")).collect()
}

/// Checks that each node has `value` under all of the keys on its own disk.
async fn all_have(nodes: &[TestNode], keys: &[String], value: &str) {
    for node in nodes {
        for key in keys {
            let what = format!("{} has {key}", node.config.name);
            let request = ReadLocalRequest {
                key: key.clone().into(),
                ..ReadLocalRequest::default()
            };
            eventually(&what, async || {
                let own = node.client().admin().read_local(request.clone()).await;
                own.is_ok_and(|own| bodies(&own.get_ref().values) == [value])
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_works_with_thousands_of_partitions() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut nodes = cluster_with(3, |number, config| {
        config.partitions = by_tier(1_024, 16_384);
        config.exchange_interval_ms = 1_000;
        match number {
            3 => Arc::new(disk.clone()),
            _ => memory(),
        }
    })
    .await;
    nodes[0].config.bootstrap = false;
    for node in &nodes {
        eventually("all are members", async || {
            let ring = node.client().admin().ring(RingRequest::default()).await;
            ring.is_ok_and(|ring| {
                let ring = ring.into_inner();
                ring.shares.len() == 3 && ring.open.is_none()
            })
        })
        .await;
    }
    let keys = names(30);
    let client = nodes[0].client();
    for key in &keys {
        eventually("it is written", async || {
            client.put(key, "v", b"").await.is_ok()
        })
        .await;
    }
    all_have(&nodes, &keys, "v").await;
    let all: BTreeSet<String> = keys.iter().cloned().collect();
    eventually("all keys are listed", async || {
        listed(&nodes[1]).await.is_ok_and(|listed| listed == all)
    })
    .await;

    nodes[1].stop().await;
    nodes[1].tamper(|batch| {
        batch.delete_range(&Family::OBJECTS, vec![], vec![0xff; 9]);
    });
    nodes[1].restart().await.unwrap();
    all_have(&nodes, &keys, "v").await;

    nodes[2].kill().await;
    let restored = Arc::new(disk.image(0));
    let order = Restore::new("snapshot", "data", now_ms());
    dynamokv::restore_on(restored.clone(), &order).unwrap();
    nodes[2].replace_disk(restored);
    nodes[2].restart().await.unwrap();
    let restored = nodes[2].client();
    eventually("it counts in all reads again", async || {
        let warnings = warnings(&restored).await;
        warnings.is_some_and(|all| !all.iter().any(|warning| warning.contains("refilled")))
    })
    .await;
}

const VALUE_BYTES: usize = 1 << 20;
/// Together they are larger than a message between nodes.
const SIBLINGS: usize = 20;

/// Sets limits for which that is so.
fn narrow(config: &mut dynamokv::NodeConfig) {
    config.value_bytes_max = VALUE_BYTES;
    config.peer_message_mib_max = 1;
    config.siblings_bytes_max = 2 * SIBLINGS * VALUE_BYTES;
}

async fn put_siblings(client: &Client, key: &str) {
    for n in 0..SIBLINGS {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: vec![n as u8; VALUE_BYTES].into(),
            timeout_ms: Some(20_000),
            ..PutRequest::default()
        };
        client.put_request(request).await.unwrap();
    }
}

/// Returns whether the node has all siblings on its disk.
fn has_siblings(node: &TestNode, key: &str) -> bool {
    let record = node.record(key);
    record.is_some_and(|record| record.len() > SIBLINGS * VALUE_BYTES)
}

#[tokio::test(start_paused = true)]
async fn a_key_larger_than_a_message_reaches_every_owner_and_delays_no_other() {
    let mut nodes = cluster(4).await;
    for node in &mut nodes {
        node.stop().await;
        narrow(&mut node.config);
        node.restart().await.unwrap();
    }
    settle(&nodes, 4).await;
    let owners = nodes[0].client().owners("large").await;
    let away = nodes
        .iter()
        .position(|node| node.id() == owners[2])
        .unwrap();
    let here = nodes
        .iter()
        .position(|node| node.id() == owners[0])
        .unwrap();
    nodes[away].kill().await;
    let client = nodes[here].client();
    put_siblings(&client, "large").await;
    let keys = names(100);
    for key in &keys {
        client.put(key, "v", b"").await.unwrap();
    }
    nodes[away].restart().await.unwrap();
    eventually("the owner that was away has it", async || {
        has_siblings(&nodes[away], "large")
    })
    .await;
    for node in &nodes {
        eventually("no hint is left", async || node.client().hints().await == 0).await;
    }

    // Another node gains it from an owner that leaves.
    let heir = nodes
        .iter()
        .position(|node| !owners.contains(&node.id()))
        .unwrap();
    let leaving = nodes[away].client();
    leaving.leave().await;
    assert!(matches!(*nodes[away].ended().await, dynamokv::Error::Left));
    assert!(has_siblings(&nodes[heir], "large"));
}

#[tokio::test(start_paused = true)]
async fn anti_entropy_repairs_a_key_larger_than_a_message_in_both_directions() {
    let mut nodes = cluster_with(2, |id, config| {
        narrow(config);
        config.id = Some(format!("{id:016x}"));
        config.replicas = 2;
        config.exchange_interval_ms = 100;
        memory()
    })
    .await;
    nodes[0].config.bootstrap = false;
    put_siblings(&nodes[0].client(), "large").await;
    let both_have = async |nodes: &[TestNode]| {
        eventually("both have it", async || {
            nodes.iter().all(|node| has_siblings(node, "large"))
        })
        .await;
    };
    both_have(&nodes).await;
    // One of the two leads the exchange, so first the one lacks the key, and then the other.
    for lacking in 0..2 {
        nodes[lacking].stop().await;
        let key = ObjectKey::new("default", "large").unwrap().encode();
        nodes[lacking].tamper(|batch| {
            batch.delete(&Family::OBJECTS, key);
        });
        nodes[lacking].restart().await.unwrap();
        both_have(&nodes).await;
    }
}

/// An engine in memory that fails to read one record while that is set.
struct Rotten {
    disk: MemoryEngine,
    /// The key of the record.
    record: Mutex<Option<Bytes>>,
}

impl Rotten {
    fn is(&self, family: &Family, key: &[u8]) -> bool {
        *family == Family::OBJECTS && self.record.lock().as_deref() == Some(key)
    }
}

fn unreadable() -> Error {
    Error::Engine {
        engine: "rotten",
        reason: "this block cannot be read".into(),
    }
}

impl Engine for Rotten {
    fn name(&self) -> &'static str {
        "rotten"
    }

    fn families(&self) -> Vec<Family> {
        self.disk.families()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if self.is(family, key) {
            return Err(unreadable());
        }
        self.disk.get(family, key)
    }

    fn write(&self, batch: Batch) -> Result<(), Error> {
        self.disk.write(batch)
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(RottenSnapshot {
            disk: self,
            snapshot: self.disk.snapshot(),
        })
    }

    fn sync(&self) -> Result<(), Error> {
        self.disk.sync()
    }
}

struct RottenSnapshot<'a> {
    disk: &'a Rotten,
    snapshot: Box<dyn Snapshot + 'a>,
}

impl Snapshot for RottenSnapshot<'_> {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if self.disk.is(family, key) {
            return Err(unreadable());
        }
        self.snapshot.get(family, key)
    }

    /// A scan fails at the record.
    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>, Error> {
        let family = family.clone();
        let mut has_ended = false;
        let entries = self.snapshot.range(&family, range)?;
        Ok(Box::new(entries.map_while(move |entry| {
            let is_bad = entry
                .as_ref()
                .is_ok_and(|(key, _)| self.disk.is(&family, key));
            let entry = if is_bad { Err(unreadable()) } else { entry };
            (!std::mem::replace(&mut has_ended, is_bad)).then_some(entry)
        })))
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_record_delays_no_other_and_is_reported() {
    let disk = Arc::new(Rotten {
        disk: MemoryEngine::new(Family::CLUSTER),
        record: Mutex::default(),
    });
    let mut nodes = cluster(2).await;
    let mut third = config("n3");
    third.seeds = vec![nodes[0].address().to_owned()];
    // The greatest id leads the exchanges of the odd partitions.
    third.id = Some(format!("{:016x}", u64::MAX));
    nodes.push(TestNode::try_start(third, disk.clone()).await.unwrap());
    settle(&nodes, 3).await;
    let bad = "bad";
    let keys = names(100);
    let client = nodes[0].client();
    let mut contexts = Vec::new();
    for key in keys.iter().map(String::as_str).chain([bad]) {
        contexts.push(client.put(key, "old", b"").await.unwrap().context);
    }
    all_have(&nodes, &keys, "old").await;
    all_have(&nodes, &[bad.to_owned()], "old").await;

    // The node misses a write to each key, and has lost one that only anti-entropy can restore.
    let partition = async |key: &str| client.ring(Some(key)).await.location.unwrap().partition;
    let mut lost = String::new();
    let apart = partition(bad).await;
    for n in 0.. {
        lost = format!("lost-{n}");
        let partition = partition(&lost).await;
        if partition % 2 == 1 && partition != apart {
            break;
        }
    }
    client.put(&lost, "new", b"").await.unwrap();
    all_have(&nodes, std::slice::from_ref(&lost), "new").await;
    nodes[2].kill().await;
    nodes[2].config.exchange_interval_ms = 100;
    let record = |key: &str| ObjectKey::new("default", key.to_owned()).unwrap().encode();
    nodes[2].tamper(|batch| {
        batch.delete(&Family::OBJECTS, record(&lost));
    });
    *disk.record.lock() = Some(record(bad));
    let written = keys.iter().map(String::as_str).chain([bad]).zip(&contexts);
    for (key, context) in written {
        client.put(key, "new", context).await.unwrap();
    }
    nodes[2].restart().await.unwrap();
    all_have(&nodes[2..], &keys, "new").await;
    all_have(&nodes[2..], std::slice::from_ref(&lost), "new").await;
    eventually("the holder reports what does not get there", async || {
        // Only the log has the name of the key.
        let named =
            |warning: &String| warning.contains("a key") && warning.contains("cannot be read");
        let holders = [&nodes[0], &nodes[1]].map(|node| async {
            let warnings = warnings(&node.client()).await;
            warnings.is_some_and(|all| all.iter().any(named))
        });
        let [one, other] = holders;
        one.await || other.await
    })
    .await;

    *disk.record.lock() = None;
    all_have(&nodes[2..], &[bad.to_owned()], "new").await;
}
