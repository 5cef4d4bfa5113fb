//! Without the catalog, a dropped keyspace is deleted on all members, and its name is free again only
//! then.

use std::sync::Arc;

use dynamokv::Error;
use dynamokv::rpc::pb::{
    ClusterSetting, ExchangesRequest, GetRequest, KeyspaceSizeRequest, ListKeysRequest, PutRequest,
    RangeRequest,
};
use dynamokv::storage::{Family, FaultEngine};
use tonic::{Code, Status};

use dynamokv_testkit::{
    Client, TestNode, bodies, cluster_with, eventually, memory, network, upgraded,
};

const KEYS: usize = 50;

async fn put(client: &Client, key: &str, value: &str) -> Result<(), Status> {
    let request = PutRequest {
        keyspace: "sessions".to_owned(),
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ttl_ms: Some(600_000),
        ..PutRequest::default()
    };
    client.put_request(request).await.map(drop)
}

async fn get(client: &Client, key: &str, r: u32) -> Result<Vec<String>, Status> {
    let request = GetRequest {
        keyspace: "sessions".to_owned(),
        key: key.to_owned().into(),
        r: Some(r),
        ..GetRequest::default()
    };
    Ok(bodies(&client.get_request(request).await?.values))
}

async fn order_drop(client: &Client) -> Result<(), Status> {
    client.order_keyspace("sessions", Some("drop")).await
}

/// Returns the setting of the keyspace that the node knows.
async fn setting(node: &TestNode) -> Option<ClusterSetting> {
    node.client().setting("keyspace/sessions").await
}

/// Starts three members with data. Also returns the disk of the third.
async fn filled_cluster() -> (Vec<TestNode>, FaultEngine) {
    let disk = FaultEngine::new(Family::CLUSTER);
    let nodes = cluster_with(3, |number, config| {
        config.exchange_interval_ms = 50;
        // A drop waits for a quarter of the grace time.
        config.tombstone_grace_s = 4;
        config.hint_age_max_s = 1;
        match number {
            1 => upgraded(memory()),
            3 => Arc::new(disk.clone()),
            _ => memory(),
        }
    })
    .await;
    let client = nodes[0].client();
    eventually("values can expire", async || {
        put(&client, "key-0", "old").await.is_ok()
    })
    .await;
    for n in 1..KEYS {
        put(&client, &format!("key-{n}"), "old").await.unwrap();
    }
    client.fill(5).await;
    (nodes, disk)
}

#[tokio::test(start_paused = true)]
async fn a_drop_waits_for_a_member_that_is_down_and_then_frees_the_name() {
    let (mut nodes, _) = filled_cluster().await;
    let client = nodes[0].client();
    let size = client
        .admin()
        .keyspace_size(KeyspaceSizeRequest {
            keyspace: "sessions".to_owned(),
        })
        .await
        .unwrap()
        .into_inner();
    assert_eq!((size.keys, size.estimated), (KEYS as u64, false));
    assert!(size.bytes > 0);

    let away = nodes[2].id();
    nodes[2].kill().await;
    order_drop(&client).await.unwrap();
    let refused = put(&client, "key-0", "new").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("keyspace sessions"), "{refused}");
    let range = RangeRequest {
        keyspace: "sessions".to_owned(),
        key: "key-0".into(),
        ..RangeRequest::default()
    };
    let refused = client.range(range).await.unwrap_err();
    assert!(refused.message().contains("being dropped"), "{refused}");
    let refused = order_drop(&client).await.unwrap_err();
    assert!(refused.message().contains("being dropped"), "{refused}");
    eventually("the other live member refuses requests too", async || {
        get(&nodes[1].client(), "key-0", 1).await.is_err()
    })
    .await;
    let listing = ListKeysRequest {
        keyspace: "sessions".to_owned(),
        ..ListKeysRequest::default()
    };
    let mut kv = dynamokv::rpc::pb::kv_client::KvClient::new(network::channel(nodes[1].address()));
    let listed = match kv.list_keys(listing).await {
        Ok(pages) => pages.into_inner().message().await.map(drop),
        Err(refused) => Err(refused),
    };
    assert_eq!(listed.unwrap_err().code(), Code::FailedPrecondition);
    eventually("the drop waits for the third member alone", async || {
        setting(&nodes[0]).await.unwrap().unaware == [away.as_str()]
    })
    .await;

    nodes[2].restart().await.unwrap();
    for node in &nodes {
        eventually("the name is free", async || setting(node).await.is_none()).await;
    }
    for node in &nodes {
        let shown = async || {
            let shown = node.client().admin().exchanges(ExchangesRequest {}).await;
            shown.unwrap().into_inner()
        };
        eventually(
            "only the other keyspace is left, and all agree",
            async || {
                let shown = shown().await;
                shown.buckets_counted == shown.buckets
                    && shown.keys == 5
                    && shown.oldest_difference_ms.is_none()
            },
        )
        .await;
        let expiring = node
            .running()
            .parts()
            .store()
            .expired(u64::MAX - 1, None, 9, |_, _| true);
        assert_eq!(expiring.unwrap().0, [], "the index has no entries left");
    }
    assert_eq!(get(&client, "key-0", 3).await.unwrap(), [""; 0]);

    put(&nodes[1].client(), "key-0", "new").await.unwrap();
    for node in &mut nodes {
        node.stop().await;
        node.restart().await.unwrap();
        eventually("the new value stays", async || {
            get(&node.client(), "key-0", 3)
                .await
                .is_ok_and(|read| read == ["new"])
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_drop_does_not_wait_for_a_removed_member() {
    let (mut nodes, _) = filled_cluster().await;
    let away = nodes[2].id();
    nodes[2].kill().await;
    order_drop(&nodes[0].client()).await.unwrap();
    nodes[0].client().remove(&away).await;
    for node in &nodes[..2] {
        eventually("the name is free", async || setting(node).await.is_none()).await;
        assert_eq!(get(&node.client(), "key-1", 2).await.unwrap(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_copy_of_a_member_does_not_bring_a_dropped_keyspace_back() {
    let (mut nodes, disk) = filled_cluster().await;
    nodes[2].stop().await;
    let copy = disk.image(0);
    nodes[2].restart().await.unwrap();
    let client = nodes[0].client();
    eventually("the drop is ordered", async || {
        order_drop(&client).await.is_ok()
    })
    .await;
    for node in &nodes {
        eventually("the name is free", async || setting(node).await.is_none()).await;
    }

    nodes[2].kill().await;
    nodes[2].replace_disk(Arc::new(copy));
    nodes[2].restart().await.unwrap();
    let ended = nodes[2].ended().await;
    assert!(matches!(*ended, Error::OlderDisk { .. }), "{ended}");
    nodes[2].kill().await;
    assert_eq!(get(&client, "key-0", 2).await.unwrap(), [""; 0]);
}
