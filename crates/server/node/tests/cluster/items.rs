//! The items of a partition key are read in order, whichever nodes wrote them, and are repaired like
//! other objects.

use dynamokv::rpc::pb::{
    DeleteRequest, GetRequest, Item, ItemKey, PutRequest, PutResponse, RangeRequest,
};
use dynamokv::storage::{Family, ObjectKey};
use tonic::{Code, Status};

use dynamokv_testkit::{Client, TestNode, bodies, by_tier, cluster, eventually};

const ROOM: &str = "room:42";

fn item(sort: &str) -> Option<ItemKey> {
    let key = ROOM.into();
    let sort = sort.to_owned().into();
    Some(ItemKey { key, sort })
}

async fn put(
    client: &Client,
    sort: &str,
    value: &str,
    context: &[u8],
) -> Result<PutResponse, Status> {
    let request = PutRequest {
        item: item(sort),
        value: value.to_owned().into(),
        context: context.to_vec().into(),
        ..PutRequest::default()
    };
    client.put_request(request).await
}

/// Starts a cluster and waits until it has switched items on.
async fn cluster_with_items() -> Vec<TestNode> {
    let nodes = cluster(3).await;
    for node in &nodes {
        let client = node.client();
        eventually("items are on", async || client.range(range()).await.is_ok()).await;
    }
    nodes
}

fn range() -> RangeRequest {
    RangeRequest {
        key: ROOM.into(),
        ..RangeRequest::default()
    }
}

/// Reads all pages of a range, with two items each.
async fn pages(client: &Client, mut request: RangeRequest) -> Vec<Item> {
    let mut items = Vec::new();
    request.limit = Some(2);
    loop {
        let page = client.range(request.clone()).await.unwrap();
        assert!(page.items.len() <= 2);
        items.extend(page.items);
        match page.next {
            next if next.is_empty() => return items,
            next if request.reverse => request.to = next,
            next => request.from = next,
        }
    }
}

fn sorts(items: &[Item]) -> Vec<&str> {
    let sorts = items.iter().map(|item| std::str::from_utf8(&item.sort));
    sorts.map(Result::unwrap).collect()
}

#[tokio::test(start_paused = true)]
async fn a_range_has_all_items_in_order_with_siblings_and_without_deleted_ones() {
    let nodes = cluster_with_items().await;
    let [writer, reader, other] = [0, 1, 2].map(|node| nodes[node].client());
    writer.put(ROOM, "an ordinary key", b"").await.unwrap();
    for sort in ["c", "a", "e", "b", "d"] {
        put(&writer, sort, sort, b"").await.unwrap();
    }
    put(&other, "b", "concurrent", b"").await.unwrap();

    let items = pages(&reader, range()).await;
    assert_eq!(sorts(&items), ["a", "b", "c", "d", "e"]);
    assert_eq!(bodies(&items[1].values), ["b", "concurrent"]);
    // The context of an item covers its siblings, and belongs to no other item.
    put(&reader, "b", "merged", &items[1].context)
        .await
        .unwrap();
    let error = put(&reader, "a", "x", &items[1].context).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument, "{error}");
    let delete = DeleteRequest {
        item: item("c"),
        context: items[2].context.clone(),
        ..DeleteRequest::default()
    };
    writer.delete_request(delete).await.unwrap();

    let reversed = RangeRequest {
        from: "b".into(),
        to: "e".into(),
        reverse: true,
        ..range()
    };
    let items = pages(&other, reversed).await;
    assert_eq!(sorts(&items), ["d", "b"]);
    assert_eq!(bodies(&items[1].values), ["merged"]);
    let one = GetRequest {
        item: item("b"),
        ..GetRequest::default()
    };
    let one = other.get_request(one).await.unwrap();
    assert_eq!(bodies(&one.values), ["merged"]);
    assert_eq!(reader.values(ROOM).await, ["an ordinary key"]);
}

#[tokio::test(start_paused = true)]
async fn limits_are_named() {
    let nodes = cluster_with_items().await;
    let client = nodes[0].client();
    let refused = |error: Status, name: &str| {
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
        assert!(error.message().contains(name), "{error}");
    };
    let empty = put(&client, "", "v", b"").await;
    refused(empty.unwrap_err(), "sort key of 0 bytes");
    let long = put(&client, &"s".repeat(65_536), "v", b"").await;
    refused(long.unwrap_err(), "1..=65529");
    let both = GetRequest {
        key: ROOM.into(),
        item: item("a"),
        ..GetRequest::default()
    };
    refused(client.get_request(both).await.unwrap_err(), "item");
    for limit in [0, 1_001] {
        let limit = Some(limit);
        let asked = client.range(RangeRequest { limit, ..range() }).await;
        refused(asked.unwrap_err(), "1 to 1000");
    }
    let r = Some(4);
    let asked = client.range(RangeRequest { r, ..range() }).await;
    refused(asked.unwrap_err(), "1..=3");
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_lacks_some_of_many_items_is_repaired() {
    let items = by_tier(100, 1_200); // The second is more than a page.
    let mut nodes = cluster_with_items().await;
    let client = nodes[0].client();
    let key = |n: usize| ObjectKey::item("default", ROOM, format!("{n:04}")).unwrap();
    for n in 0..items {
        put(&client, &format!("{n:04}"), "v", b"").await.unwrap();
    }
    let has = |node: &TestNode, n| node.record_of(&key(n)).is_some();
    for node in &nodes {
        eventually("every replica has all items", async || {
            (0..items).all(|n| has(node, n)) && node.client().hints().await == 0
        })
        .await;
    }
    for node in &mut nodes {
        node.stop().await;
        node.config.exchange_interval_ms = 50;
    }
    // Two replicas lack different items.
    let lacking = |node: usize| (0..items).filter(move |n| n % 7 == node);
    for node in [1, 2] {
        nodes[node].tamper(|batch| {
            for n in lacking(node) {
                batch.delete(&Family::OBJECTS, key(n).encode());
            }
        });
    }
    for node in &mut nodes {
        node.restart().await.unwrap();
    }
    for node in [1, 2] {
        eventually("the missing items are back", async || {
            lacking(node).all(|n| has(&nodes[node], n))
        })
        .await;
    }
}
