//! Ranges are paged and deleted, and partition keys are listed: by HTTP through a node and a
//! gateway, and by the Rust client.

use dynamokv_client::{Client, ItemRange};
use futures_util::TryStreamExt;
use serde_json::{Value as Json, json};

use super::gateway::gateway;
use dynamokv_testkit::{TestNode, by_tier, cluster_with, eventually, http, memory, network};

async fn cluster() -> (Vec<TestNode>, Client) {
    let nodes = cluster_with(3, |_, config| {
        config.http_listen = Some("127.0.0.1:0".to_owned());
        memory()
    });
    let nodes = nodes.await;
    for node in &nodes {
        let address = node.running().http_address().unwrap();
        let lists = async || send(address, "GET", "items").await.0 == 200;
        eventually("partition keys are listed", lists).await;
    }
    let client = network::connect([nodes[0].address()]).await.unwrap();
    (nodes, client)
}

async fn send(address: &str, method: &str, path: &str) -> (u16, Json) {
    let path = format!("/v1/keyspaces/default/{path}");
    let answer = http::send(address, method, &path, &[], "").await;
    (answer.status, serde_json::from_str(&answer.body).unwrap())
}

/// Sends a request again with each cursor, and returns all responses.
async fn pages(address: &str, method: &str, path: &str) -> Vec<Json> {
    let mut pages = Vec::new();
    let mut cursor = String::new();
    loop {
        let path = format!("{path}&timeout_ms=60000&cursor={cursor}");
        let (status, page) = send(address, method, &path).await;
        assert_eq!(status, 200, "{path}: {page}");
        cursor = page["cursor"].as_str().unwrap_or_default().to_owned();
        assert!(
            cursor
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        );
        pages.push(page);
        if cursor.is_empty() {
            return pages;
        }
    }
}

/// The entries of a list in all pages.
fn all(pages: &[Json], list: &str) -> Vec<Json> {
    let lists = pages.iter().map(|page| page[list].as_array().unwrap());
    lists.flatten().cloned().collect()
}

async fn sorts(address: &str, path: &str) -> Vec<Json> {
    let items = all(&pages(address, "GET", path).await, "items");
    items.iter().map(|item| item["sort_text"].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_room_is_paged_trimmed_and_deleted_by_http() {
    let (nodes, client) = cluster().await;
    let gateway = gateway(&nodes).await;
    let times: Vec<String> = (0..25).map(|minute| format!("10:{minute:02}")).collect();
    client.put("room:1", "its topic").await.unwrap();
    for address in [
        nodes[1].running().http_address().unwrap(),
        gateway.http_address(),
    ] {
        for time in &times {
            client
                .items_of("room:1")
                .put(time.clone(), "hello")
                .await
                .unwrap();
        }
        assert_eq!(sorts(address, "items/room:1?limit=10").await, times);
        let mut backwards = sorts(address, "items/room:1?limit=10&reverse=true").await;
        backwards.reverse();
        assert_eq!(backwards, times);

        for wrong in [
            "to=",
            "from=",
            "sort=10:00",
            "reverse=true",
            "cursor=AAAA",
            "r=4",
            "w=4",
        ] {
            let (status, problem) = send(address, "DELETE", &format!("items/room:1?{wrong}")).await;
            assert_eq!(status, 400, "{wrong}: {problem}");
        }
        let path = "/v1/keyspaces/default/items/room:1";
        for header in [("dynamokv-context", "AAAA"), ("if-match", "\"1\"")] {
            let refused = http::send(address, "DELETE", path, &[header], "").await;
            assert_eq!(refused.status, 400, "{header:?}");
        }

        let trimmed = pages(address, "DELETE", "items/room:1?from=10:01&to=10:24").await;
        assert_eq!(trimmed, [json!({"deleted": 23})]);
        assert_eq!(
            sorts(address, "items/room:1?limit=1").await,
            ["10:00", "10:24"]
        );
        let rooms = pages(address, "GET", "items?limit=1").await;
        assert_eq!(all(&rooms, "keys"), ["room%3A1"]);
        assert_eq!(all(&rooms, "keys_text"), ["room:1"]);

        assert_eq!(
            pages(address, "DELETE", "items/room:1?").await,
            [json!({"deleted": 2})]
        );
        assert_eq!(
            pages(address, "GET", "items/room:1?").await,
            [json!({"items": []})]
        );
        assert!(all(&pages(address, "GET", "items?").await, "keys").is_empty());
        assert_eq!(
            all(&pages(address, "GET", "keys?").await, "keys_text"),
            ["room:1"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_client_trims_a_queue_and_finds_each_partition_key_once() {
    let (_nodes, client) = cluster().await;
    let queue = client.items_of("queue");
    let jobs = by_tier(60, 1_100);
    for job in 0..jobs {
        queue.put(format!("{job:04}"), "job").await.unwrap();
    }
    let last = format!("{:04}", jobs - 1);
    let done = ItemRange {
        to: last.clone().into(),
        ..ItemRange::default()
    };
    queue.delete_range(done.clone()).await.unwrap();
    assert_eq!(queue.delete_range(done).await.unwrap(), 0);
    let page = queue.range_page(&ItemRange::default(), 1).await.unwrap();
    assert_eq!((&page.items[0].sort, page.rest), (&last.into(), None));

    let mut rooms: Vec<String> = (0..30).map(|room| format!("room:{room:02}")).collect();
    for room in &rooms {
        client.put(format!("{room}:topic"), "tea").await.unwrap();
        for sort in ["a", "b"] {
            client
                .items_of(room.clone())
                .put(sort, "hello")
                .await
                .unwrap();
        }
    }
    let emptied = client.items_of(rooms.remove(7));
    emptied.delete_range(ItemRange::default()).await.unwrap();
    let mut listed: Vec<_> = client.partition_keys("room:").try_collect().await.unwrap();
    listed.sort();
    assert_eq!(listed, rooms);
    let mut cursor = None;
    let mut count = 0;
    loop {
        let page = client
            .partition_keys_page(cursor.as_ref(), 4)
            .await
            .unwrap();
        cursor = page.cursor;
        count += page.keys.len();
        if cursor.is_none() {
            break;
        }
    }
    assert_eq!(count, rooms.len() + 1);
}

#[tokio::test(start_paused = true)]
async fn a_delete_with_swapped_bounds_is_refused() {
    let (nodes, _) = cluster().await;
    let address = nodes[0].running().http_address().unwrap();
    let (status, problem) = send(address, "DELETE", "items/room?from=3&to=1").await;
    assert_eq!(status, 400);
    assert!(problem["detail"].as_str().unwrap().starts_with("from:"));
}
