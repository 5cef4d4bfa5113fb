//! Values expire on every node, whoever answers, and are then deleted.

use std::time::Duration;

use dynamokv::rpc::pb::workers_client::WorkersClient;
use dynamokv::rpc::pb::{DeleteRequest, GetRequest, ListWorkersRequest, PutRequest, PutResponse};
use dynamokv::storage::{Family, ObjectKey};
use dynamokv_testkit::from_earlier_release;
use tokio::time::Instant;
use tonic::Code;

use dynamokv_testkit::{
    Client, TestNode, bodies, cluster, cluster_with, eventually, memory, network, set_keyspace,
};

const TTL_MS: u64 = 5_000;

/// Retries while the cluster has not switched expiry on yet.
async fn put(client: &Client, request: PutRequest) -> PutResponse {
    let mut reply = client.put_request(request.clone()).await;
    eventually("expiry is on", async || {
        if reply.is_err() {
            reply = client.put_request(request.clone()).await;
        }
        reply.is_ok()
    })
    .await;
    reply.unwrap()
}

fn expiring(key: &str, value: &str, context: &[u8]) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        context: context.to_vec().into(),
        ttl_ms: Some(TTL_MS),
        ..PutRequest::default()
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_value_is_hidden_and_deleted_and_a_renewed_one_stays() {
    let nodes = cluster(3).await;
    let client = nodes[0].client();
    put(&client, expiring("session", "a", &[])).await;
    let first = put(&client, expiring("renewed", "a", &[])).await;
    let shown = nodes[1].client().get("session").await.unwrap();
    assert_eq!(bodies(&shown.values), ["a"]);
    assert!(shown.values[0].expires_ms.is_some());
    client.put("renewed", "b", &first.context).await.unwrap();

    for node in &nodes {
        eventually("the value is deleted", async || {
            let own = node.client().own("session").await;
            own.values.is_empty() && own.siblings == 1
        })
        .await;
        assert_eq!(node.client().values("renewed").await, ["b"]);
    }
    assert!(client.values("session").await.is_empty());
}

fn lasting(key: &str, ttl_ms: u64) -> PutRequest {
    PutRequest {
        ttl_ms: Some(ttl_ms),
        ..expiring(key, "a", &[])
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_lives_for_its_whole_ttl_on_a_node_whose_clock_is_wrong() {
    let nodes = cluster(3).await;
    let right = nodes[0].client();
    let wrong = nodes[2].client();
    put(&right, lasting("session", 600_000)).await;
    nodes[2].adjust_clock(Duration::from_secs(3_600));
    eventually("the node reports its correction", async || {
        let warnings = wrong.status().await.warnings.join("; ");
        warnings.contains("ahead of the others', and the node corrects it")
    })
    .await;
    assert_eq!(wrong.values("session").await, ["a"]);
    for (writer, reader, ttl_ms) in [(&right, &wrong, 1), (&wrong, &right, 300)] {
        let key = format!("key-{ttl_ms}");
        let sent = Instant::now();
        put(writer, lasting(&key, ttl_ms)).await;
        eventually("it expires", async || reader.values(&key).await.is_empty()).await;
        assert!(sent.elapsed() >= Duration::from_millis(ttl_ms));
    }
}

#[tokio::test(start_paused = true)]
async fn values_are_back_after_a_short_leap_of_the_clock_of_a_single_node() {
    let nodes = cluster_with(1, |_, config| {
        config.replicas = 1;
        memory()
    })
    .await;
    let client = nodes[0].client();
    put(&client, lasting("session", 3_600_000)).await;
    nodes[0].adjust_clock(Duration::from_secs(86_400));
    assert!(client.values("session").await.is_empty());
    let workers = WorkersClient::new(network::channel(nodes[0].running().address()));
    let rounds = async || {
        let workers = workers.clone().list_workers(ListWorkersRequest {}).await;
        let workers = workers.unwrap().into_inner().workers;
        let expiry = workers.iter().find(|worker| worker.name == "expiry");
        expiry.unwrap().rounds
    };
    let before = rounds().await;
    eventually("expiry has had its turn", async || {
        rounds().await > before + 1
    })
    .await;
    nodes[0].adjust_clock(Duration::ZERO);
    assert_eq!(client.values("session").await, ["a"]);
}

#[tokio::test(start_paused = true)]
async fn requests_follow_the_settings_of_their_keyspace() {
    let nodes = cluster(3).await;
    let client = nodes[0].client();
    let settings = "last-writer ttl-s=600 value-bytes-max=5";
    set_keyspace(&nodes, "sessions", settings).await;
    let refused = client.order_keyspace("sessions", Some("ttl-s=0")).await;
    assert!(
        refused
            .unwrap_err()
            .message()
            .contains("`ttl-s`: must be 1")
    );
    set_keyspace(&nodes, "brief", "ttl-s=1").await;

    let write = |value: &str| PutRequest {
        keyspace: "sessions".to_owned(),
        ttl_ms: None,
        ..expiring("k", value, &[])
    };
    let refused = client.put_request(write("too long")).await;
    assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    client.put_request(write("one")).await.unwrap();
    client.put_request(write("two")).await.unwrap();
    let read = GetRequest {
        keyspace: "sessions".to_owned(),
        key: "k".into(),
        ..GetRequest::default()
    };
    let read = client.get_request(read).await.unwrap();
    assert_eq!(bodies(&read.values), ["two"]);
    assert!(read.values[0].expires_ms.is_some());
}

fn session(ttl_ms: Option<u64>) -> PutRequest {
    PutRequest {
        keyspace: "sessions".to_owned(),
        ttl_ms,
        ..expiring("k", "v", &[])
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_longest_ttl_tombstones_go_early_and_an_old_disk_brings_nothing_back() {
    let mut nodes = cluster_with(3, |_, config| {
        config.tombstone_grace_s = 32;
        config.hint_age_max_s = 30;
        config.tombstone_interval_ms = 100;
        config.exchange_interval_ms = 100;
        memory()
    })
    .await;
    set_keyspace(&nodes, "sessions", "ttl-max-s=5").await;
    let client = nodes[0].client();
    for ttl_ms in [0, TTL_MS + 1] {
        let refused = client.put_request(session(Some(ttl_ms))).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains("within 5 s"), "{refused}");
    }
    client.put_request(expiring("k", "v", &[])).await.unwrap();
    client.put_request(session(None)).await.unwrap();
    let key = ObjectKey::new("sessions", "k").unwrap();
    let old = nodes[0].record_of(&key).unwrap();
    eventually("the value is deleted", async || {
        nodes[0].record_of(&key).as_ref() != Some(&old)
    })
    .await;
    let is_gone = |nodes: &[TestNode]| nodes.iter().all(|node| node.record_of(&key).is_none());
    eventually("the tombstone is gone", async || is_gone(&nodes)).await;
    assert!(nodes.iter().all(|node| node.record("k").is_some()));

    nodes[0].kill().await;
    nodes[0].tamper(|batch| {
        batch.put(&Family::OBJECTS, key.encode(), old);
    });
    nodes[0].restart().await.unwrap();
    let read = GetRequest {
        keyspace: "sessions".to_owned(),
        key: "k".into(),
        r: Some(3),
        ..GetRequest::default()
    };
    eventually("all replicas answer", async || {
        let reply = nodes[1].client().get_request(read.clone()).await;
        reply.map(|reply| assert_eq!(reply.values, [])).is_ok()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_that_has_had_a_lasting_value_gets_no_longest_ttl() {
    let mut nodes = cluster(3).await;
    from_earlier_release(&mut nodes).await;
    let client = nodes[0].client();
    let delete = DeleteRequest {
        keyspace: "sessions".to_owned(),
        key: "k".into(),
        context: client.put_request(session(None)).await.unwrap().context,
        ..DeleteRequest::default()
    };
    client.delete_request(delete).await.unwrap();
    let refused = client
        .order_keyspace("sessions", Some("ttl-max-s=5"))
        .await
        .unwrap_err();
    assert!(refused.message().contains("it has keys"), "{refused}");
    client.await_keyspace("sessions", None).await;
    client.put_request(session(Some(0))).await.unwrap();
}
