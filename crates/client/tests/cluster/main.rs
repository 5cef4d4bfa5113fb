//! The client before real nodes, in paused time.
#![allow(clippy::unwrap_used)]

mod crdts;
mod interruptions;
mod json;
mod late_answers;
mod linearizable;
mod lock;
mod lone_calls;
mod lossy;
mod slow_line;
mod updates;
mod watches;
mod whole_keys;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_client::{
    Change, Client, ClientConfig, Context, Error, LastWriter, NewValue, Operation, Options,
    Outcome, QuorumMode, Value,
};
use dynamokv_proto::pb::ListKeysRequest;
use dynamokv_proto::pb::kv_client::KvClient;
use dynamokv_testkit::{
    TIMEOUT, TestNode, await_count, by_tier, cluster, cluster_with, eventually, grow, memory,
    network,
};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt};

fn lines(values: &[Value]) -> BTreeSet<String> {
    let text = |value: &Value| String::from_utf8(value.bytes.to_vec()).unwrap();
    let texts: Vec<String> = values.iter().map(text).collect();
    let lines = texts.iter().flat_map(|text| text.lines());
    lines.map(str::to_owned).collect()
}

fn with_line(values: &[Value], line: &str) -> Change {
    let mut lines = lines(values);
    lines.insert(line.to_owned());
    Change::Put(Vec::from_iter(lines).join("\n").into())
}

async fn next_millisecond() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn values_are_written_read_merged_and_deleted() {
    let nodes = cluster(5).await;
    let client = network::connect([nodes[3].address()]).await.unwrap();
    client
        .create_keyspace("carts", Default::default())
        .await
        .unwrap();
    let carts = client.in_keyspace("carts");
    assert!(carts.get("ann").await.unwrap().is_empty());
    assert_eq!(carts.delete("ann").await.unwrap(), None);

    // Plain use has plain results, through whatever node.
    for value in ["one", "two", "three"] {
        let written = carts.put("ann", value).await.unwrap();
        assert!(carts.owners(b"ann").contains(&written.coordinator));
        assert_eq!(
            carts
                .get("ann")
                .await
                .unwrap()
                .value()
                .unwrap()
                .unwrap()
                .bytes,
            value
        );
    }
    assert!(
        client.get("ann").await.unwrap().is_empty(),
        "another keyspace"
    );

    // Two that did not know of each other are both kept.
    let seen = carts.get("ann").await.unwrap().context;
    for value in ["milk", "bread"] {
        let value = NewValue::new(value).with_content_type("text/plain");
        carts.put_with("ann", value, &seen).await.unwrap();
        // Nodes know who was last to a millisecond only, where neither heard of the other's write.
        next_millisecond().await;
    }
    let both = carts.get("ann").await.unwrap();
    assert_eq!((both.values.len(), both.siblings), (2, 2));
    assert_eq!(both.values[0].content_type.as_deref(), Some("text/plain"));
    let last = carts.resolving(LastWriter).get("ann").await.unwrap();
    assert_eq!(last.value().unwrap().unwrap().bytes, "bread");
    let updated = carts.modify("ann", |siblings| with_line(siblings, "eggs"));
    assert_eq!(updated.await.unwrap().rounds, 1);
    let merged = carts.get("ann").await.unwrap();
    assert_eq!(merged.value().unwrap().unwrap().bytes, "bread\neggs\nmilk");

    let strict = carts.with(Options {
        r: Some(3),
        w: Some(3),
        mode: QuorumMode::Strict,
        ..Options::default()
    });
    strict.delete_with("ann", &merged.context).await.unwrap();
    let gone = strict.get("ann").await.unwrap();
    assert!(gone.is_empty() && !gone.context.is_empty());
    assert_eq!(gone.answers.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn what_is_wrong_with_a_request_is_said_and_not_repeated() {
    let nodes = cluster(3).await;
    let client = network::connect([nodes[0].address()]).await.unwrap();
    let error = client.get("").await.unwrap_err();
    assert!(
        matches!(&error, Error::Invalid(details) if details.attempts == 1),
        "{error}"
    );
    assert!(error.to_string().contains("key of 0 bytes"), "{error}");
    let nothing = Context::new();
    let error = client.delete_with("k", &nothing).await.unwrap_err();
    assert!(error.to_string().contains("context"), "{error}");
    let seen = client.put("k", "v").await.unwrap().context;
    let error = client.put_with("other", "v", &seen).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotApplied);
    assert!(error.to_string().contains("another key"), "{error}");
    let error = client.in_keyspace("No Such").get("k").await.unwrap_err();
    assert!(error.to_string().contains("keyspace"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn concurrent_updates_lose_nothing() {
    let nodes = cluster(3).await;
    let writers = (0..6).map(|writer| {
        let seed = nodes[writer % 3].address().to_owned();
        tokio::spawn(async move {
            let client = network::connect([seed]).await.unwrap();
            for number in 0..5 {
                let line = format!("{writer}.{number}");
                let updated = client.modify("all", |siblings| with_line(siblings, &line));
                updated.await.unwrap();
            }
        })
    });
    for writer in Vec::from_iter(writers) {
        writer.await.unwrap();
    }
    let client = network::connect([nodes[0].address()]).await.unwrap();
    let all = client.get("all").await.unwrap();
    assert_eq!(lines(&all.values).len(), 30, "{:?}", lines(&all.values));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_dies_under_load_is_not_noticed_beyond_one_retry() {
    let mut nodes = cluster(5).await;
    let client = network::connect([nodes[0].address(), nodes[1].address()])
        .await
        .unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let done = Arc::new(AtomicUsize::new(0));
    let tasks = (0..4).map(|task| {
        let client = client.clone();
        let stop = Arc::clone(&stop);
        let done = Arc::clone(&done);
        tokio::spawn(async move {
            let mut number = 0;
            let mut most = 0;
            while !stop.load(Ordering::Relaxed) {
                let key = format!("{task}.{}", number % 50);
                let value = number.to_string();
                let seen = client.get(key.clone()).await.unwrap();
                let written = client.put_with(key.clone(), value.clone(), &seen.context);
                let written = written.await.unwrap();
                let read = client.get(key).await.unwrap();
                let stands = read.values.iter().any(|found| found.bytes == value);
                assert!(
                    stands,
                    "an acknowledged write is there: {value} in {read:?}"
                );
                // A hedge is no retry.
                most = most.max(written.attempts);
                number += 1;
                done.fetch_add(1, Ordering::Relaxed);
            }
            most
        })
    });
    let tasks = Vec::from_iter(tasks);
    await_count("rounds", &done, by_tier(20, 100)).await;
    drop(nodes.remove(2));
    let then = done.load(Ordering::Relaxed);
    await_count("rounds", &done, then + by_tier(60, 500)).await;
    stop.store(true, Ordering::Relaxed);
    for task in tasks {
        let most = task.await.unwrap();
        assert!(most <= 2, "{most} attempts");
    }
}

#[tokio::test(start_paused = true)]
async fn the_ring_is_followed_when_nodes_come_and_the_seed_goes() {
    let mut nodes = cluster(3).await;
    let client = network::connect([nodes[0].address()]).await.unwrap();
    grow(&mut nodes, 4).await;
    let id = nodes[3].running().id();
    client.put("k", "v").await.unwrap();
    eventually("the client knows the newcomer", async || {
        client.topology().node(id).is_some()
    })
    .await;
    // The version covers the status of the newcomer, which the others learn by gossip.
    eventually("the client has the newcomer's topology", async || {
        client.get("k").await.unwrap();
        let other = network::connect([nodes[3].address()]).await.unwrap();
        client.topology().version() == other.topology().version()
    })
    .await;
    drop(nodes.remove(0));
    for number in 0..30 {
        client.put(format!("key {number}"), "v").await.unwrap();
    }
    let mut through = BTreeSet::new();
    for number in 0..30 {
        let key = format!("key {number}");
        through.insert(client.get(key).await.unwrap().coordinator);
    }
    assert!(through.contains(&id));
}

/// A client for tests that are not about time: a busy machine is no failure.
async fn long_timeout_client<'a>(nodes: impl IntoIterator<Item = &'a TestNode>) -> Client {
    let config = ClientConfig {
        timeout: TIMEOUT,
        attempt_timeout: TIMEOUT / 4,
        ..ClientConfig::default()
    };
    let seeds = nodes.into_iter().map(TestNode::address);
    network::connect_with(config, seeds).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn all_keys_are_listed_once_whoever_is_asked_and_deleted_ones_are_not() {
    let nodes = cluster(5).await;
    let client = long_timeout_client([&nodes[0]]).await;
    let names: BTreeSet<String> = (0..300).map(|number| format!("key {number:03}")).collect();
    let put = |name: &String| Operation::put(name.clone(), "v", Context::new());
    for done in client.batch(names.iter().map(put)).await {
        done.unwrap();
    }
    // As many keys of another keyspace lie among them.
    client
        .create_keyspace("other", Default::default())
        .await
        .unwrap();
    let other = client.in_keyspace("other");
    for done in other.batch(names.iter().map(put)).await {
        done.unwrap();
    }
    client.put("gone", "v").await.unwrap();
    client.delete("gone").await.unwrap();
    for node in &nodes {
        let mut kv = KvClient::new(network::channel(node.address()));
        let mut pages = kv
            .list_keys(ListKeysRequest::default())
            .await
            .unwrap()
            .into_inner();
        let mut keys = Vec::new();
        while let Some(page) = pages.message().await.unwrap() {
            keys.extend(page.keys);
        }
        let found: BTreeSet<String> = keys.iter().map(text).collect();
        assert_eq!((found.len(), keys.len()), (300, 300));
        assert_eq!(found, names);
    }
    let listed: Vec<Bytes> = client.keys().try_collect().await.unwrap();
    assert_eq!(listed.len(), 300);
    // In small pages too, each behind the last.
    let mut cursor = None;
    let mut paged = Vec::new();
    loop {
        let page = client.keys_page(cursor.as_ref(), 7).await.unwrap();
        assert!(page.keys.len() <= 7);
        paged.extend(page.keys);
        cursor = page.cursor;
        if cursor.is_none() {
            break;
        }
    }
    assert_eq!(paged, listed);
    let some = client.keys_with_prefix("key 01");
    let some: BTreeSet<Bytes> = some.try_collect().await.unwrap();
    let wanted = names.iter().filter(|name| name.starts_with("key 01"));
    assert_eq!(some, wanted.cloned().map(Bytes::from).collect());
}

#[tokio::test(start_paused = true)]
async fn many_values_fit_into_a_message_however_small_the_limit_of_one_is() {
    let nodes = cluster_with(1, |_, config| {
        config.value_bytes_max = 16 << 10;
        config.replicas = 1;
        config.read_quorum = 1;
        config.write_quorum = 1;
        memory()
    })
    .await;
    let client = network::connect([nodes[0].address()]).await.unwrap();
    let value = vec![b'v'; 12 << 10];
    let put = |number: u32| Operation::put(format!("key {number}"), value.clone(), Context::new());
    for done in client.batch((0..100).map(put)).await {
        done.unwrap();
    }
    assert_eq!(client.stats().retries, 0);
}

/// As any client in another language: it reads messages of up to 4 MiB.
#[tokio::test(start_paused = true)]
async fn long_keys_are_listed_in_messages_that_every_client_reads() {
    let nodes = cluster(3).await;
    let client = network::connect([nodes[0].address()]).await.unwrap();
    for number in 0..100 {
        let key = format!("{number:060000}");
        client.put(key, "v").await.unwrap();
    }
    let mut kv = KvClient::new(network::channel(nodes[0].address()));
    let pages = kv.list_keys(ListKeysRequest::default()).await.unwrap();
    let pages: Vec<_> = pages.into_inner().try_collect().await.unwrap();
    let keys: BTreeSet<Bytes> = pages.into_iter().flat_map(|page| page.keys).collect();
    assert_eq!(keys.len(), 100);
}

#[tokio::test(start_paused = true)]
async fn keys_are_listed_while_a_node_is_down() {
    let mut nodes = cluster(4).await;
    let client = long_timeout_client(&nodes).await;
    for number in 0..50 {
        client.put(format!("before {number}"), "v").await.unwrap();
    }
    drop(nodes.remove(1));
    for number in 0..50 {
        client.put(format!("after {number}"), "v").await.unwrap();
        client.delete(format!("before {number}")).await.unwrap();
    }
    let listed: Vec<Bytes> = client.keys().try_collect().await.unwrap();
    let found: BTreeSet<String> = listed.iter().map(text).collect();
    let after: BTreeSet<String> = (0..50).map(|number| format!("after {number}")).collect();
    assert_eq!(found, after);
}

fn text(key: &Bytes) -> String {
    String::from_utf8(key.to_vec()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_survives_a_node_that_dies() {
    let keys = by_tier(160, 600);
    let mut nodes = cluster(4).await;
    let client = long_timeout_client(&nodes).await;
    let pipeline = client.pipeline(64);
    let mut results = FuturesUnordered::new();
    for number in 0..keys {
        if number == keys / 2 {
            drop(nodes.remove(2));
        }
        let put = Operation::put(format!("key {number}"), number.to_string(), Context::new());
        results.push(tokio::spawn(pipeline.submit(put).await));
    }
    while let Some(result) = results.next().await {
        result.unwrap().unwrap();
    }
    for number in 0..keys {
        let read = client.get(format!("key {number}")).await.unwrap();
        assert_eq!(read.value().unwrap().unwrap().bytes, number.to_string());
    }
}
