//! Replicas converge without hints and reads, and a transfer survives a restart.

use std::time::Duration;

use dynamokv_compose::{Node, Result};
use dynamokv_coordinator::Bytes;
use dynamokv_gossip::Stage;
use dynamokv_ring::TokenRange;
use dynamokv_storage::{DEFAULT_KEYSPACE, ObjectKey, State, Value};
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
use tokio::time::{advance, timeout};

use crate::cluster::{Cluster, ensure, eventually, objects};
use crate::pipes::Pipes;
use crate::{next_change, reach, scenes};

const REPAIR_TIME: Duration = Duration::from_secs(30);

async fn three_nodes() -> Result<Cluster<Pipes>> {
    let mut cluster = Cluster::new(Pipes::default());
    scenes::replicate(&mut cluster).await?;
    Ok(cluster)
}

/// Stores a value on one node alone, as a coordinator does that crashes before it sends any copy.
fn write_only_to(node: &Node, key: &ObjectKey, value: Value) -> Result<()> {
    let dot = Dot::new(ActorId::new(node.view().me.0, Epoch(u32::MAX.into())), 1);
    let state = State::delta(dot, value, &CausalContext::new());
    objects(node).join(key, &state, |_| {})?;
    Ok(())
}

fn value(body: impl Into<Bytes>) -> Value {
    Value::new(HybridTime(1), body.into())
}

fn records(node: &Node) -> Result<Vec<(ObjectKey, State)>> {
    let store = objects(node);
    Ok(store
        .scan(TokenRange::ALL, None, 9_999, usize::MAX)?
        .entries)
}

/// Waits until each node has the same `count` records.
async fn converge(cluster: &Cluster<Pipes>, count: usize) -> Result<()> {
    let are_equal = async || {
        let expected = records(&cluster.nodes["oslo"])?;
        ensure(expected.len() == count, "oslo lacks records")?;
        for node in cluster.nodes.values() {
            ensure(records(node)? == expected, "the replicas differ")?;
        }
        Ok(())
    };
    timeout(REPAIR_TIME, eventually(are_equal)).await?
}

#[tokio::test(start_paused = true)]
async fn a_key_without_a_hint_or_a_read_is_repaired_in_30_s() -> Result<()> {
    let cluster = three_nodes().await?;
    for (name, node) in &cluster.nodes {
        write_only_to(
            node,
            &ObjectKey::new(DEFAULT_KEYSPACE, *name)?,
            value("tea"),
        )?;
    }

    assert_eq!(cluster.hints()?, 0);
    converge(&cluster, cluster.carts.len() + 3).await
}

#[tokio::test(start_paused = true)]
async fn items_and_large_values_are_repaired_too() -> Result<()> {
    let cluster = three_nodes().await?;
    let list = ObjectKey::new(DEFAULT_KEYSPACE, "list")?;

    // So many items are compared by the hashes of their ranges first.
    let nodes = cluster.nodes.values().cycle();
    for (number, node) in (0..300).zip(nodes) {
        write_only_to(node, &list.with_sort(format!("{number}"))?, value("tea"))?;
    }

    let large = ObjectKey::new(DEFAULT_KEYSPACE, "large")?;
    write_only_to(&cluster.nodes["lima"], &large, value(vec![7; 3 << 20]))?;
    converge(&cluster, cluster.carts.len() + 301).await
}

#[tokio::test(start_paused = true)]
async fn a_transfer_resumes_after_a_restart() -> Result<()> {
    let mut cluster = three_nodes().await?;
    let change = next_change(&cluster);
    cluster.start("cork").await?;

    let cork = &cluster.nodes["cork"];
    let arrival = async |count| -> Result<()> {
        while scenes::carts_on(cork)? < count {
            advance(Duration::from_millis(1)).await;
        }
        Ok(())
    };
    arrival(1).await?;
    let (first, _) = records(cork)?.remove(0);
    arrival(cluster.carts.len() / 3).await?;
    assert!(cluster.check_disk("cork").is_err(), "the transfer is over");

    // A transfer that starts over would fetch this cart again.
    let store = objects(cork);
    store.update_locked(&first, |_, update| update.drop_record())?;
    cluster.crash("cork");
    cluster.start("cork").await?;

    let cork = &cluster.nodes["cork"];
    reach(cork, change, Stage::Streamed).await?;
    assert_eq!(objects(cork).get(&first)?, None);

    let name = str::from_utf8(first.key())?;
    let (name, cart) = cluster.carts.remove_entry(name).unwrap();
    cluster.check_disk("cork")?;

    cluster.carts.insert(name, cart);
    cluster.settle().await
}
