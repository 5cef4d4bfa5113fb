//! Processes that are suspended for a while and continue.

use std::time::Duration;

use dynamokv::rpc::pb::PutRequest;
use dynamokv_client::{Client, Context};
use futures_util::future::join_all;

use dynamokv_testkit::process::{Process, await_members, three};
use dynamokv_testkit::{bodies, eventually, http, reserved_address};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Time after which the client sends the request to another node.
const ATTEMPT: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn a_write_delayed_by_a_suspended_node_brings_no_deleted_key_back() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path(), &["--engine", "memory"]).await;
    let suspended = nodes[2].client();
    let other = nodes[0].client();
    suspended.put("before", "v", b"").await.unwrap();

    nodes[2].pause().await;
    let puts: Vec<PutRequest> = (0..12)
        .map(|n| PutRequest {
            key: format!("cart-{n}").into(),
            value: "v".into(),
            timeout_ms: Some(ATTEMPT.as_millis() as u32),
            idempotency_key: format!("write-{n}").into(),
            ..PutRequest::default()
        })
        .collect();
    let attempt =
        |put: &PutRequest| tokio::time::timeout(ATTEMPT, suspended.put_request(put.clone()));
    for unanswered in join_all(puts.iter().map(attempt)).await {
        unanswered.unwrap_err();
    }
    for put in &puts {
        let key = std::str::from_utf8(&put.key).unwrap();
        other.put_request(put.clone()).await.unwrap();
        let read = other.get(key).await.unwrap();
        assert_eq!(bodies(&read.values), ["v"]);
        other.delete(key, &read.context).await.unwrap();
    }

    nodes[2].go_on().await;
    let own = nodes[2].client();
    eventually("it takes requests again", async || {
        own.get("before").await.is_ok()
    })
    .await;
    for put in &puts {
        let key = std::str::from_utf8(&put.key).unwrap();
        // The node gets what it has missed. By then it would long have handled what was waiting in
        // its sockets.
        eventually("it knows of the delete", async || {
            own.own(key).await.context == other.own(key).await.context
        })
        .await;
        assert_eq!(bodies(&own.own(key).await.values), [""; 0], "{key}");
        assert_eq!(other.values(key).await, [""; 0], "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn after_a_pause_reads_are_served_and_late_writes_are_told_so() {
    let directory = tempfile::tempdir().unwrap();
    let [web, admin] = [(); 2].map(|()| reserved_address());
    let flags = ["--single", "--http-listen", &web, "--admin-listen", &admin];
    let nodes = [Process::start(directory.path(), &flags).await];
    await_members(&nodes).await;
    let [node] = &nodes;
    let grpc = node.client();
    grpc.put("before", "v", b"").await.unwrap();
    let mut kept = BufReader::new(TcpStream::connect(&web).await.unwrap());

    node.pause().await;
    let request = "PUT /v1/keyspaces/default/keys/late HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n";
    kept.write_all(request.as_bytes()).await.unwrap();
    let (read, written, web_read, ()) = tokio::join!(
        grpc.get("before"),
        grpc.put("late", "v", b""),
        http::get(&web, "/v1/keyspaces/default/keys/before"),
        async {
            tokio::time::sleep(ATTEMPT).await;
            node.go_on().await;
        }
    );

    assert_eq!(bodies(&read.unwrap().values), ["v"]);
    assert_eq!(web_read.0, 200);
    assert!(written.unwrap_err().message().contains("was paused"));
    let mut status = String::new();
    kept.read_line(&mut status).await.unwrap();
    assert!(status.starts_with("HTTP/1.1 503"), "{status}");

    eventually("it has settled", async || {
        grpc.put("after", "v", b"").await.is_ok()
    })
    .await;
    assert_eq!(grpc.values("late").await, [""; 0]);
    let (_, page) = http::get(&admin, "/metrics").await;
    assert!(http::sample(&page, "dynamokv_pauses_total") >= 1.0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn a_suspended_node_costs_the_client_no_request() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path(), &["--engine", "memory"]).await;
    let seeds = nodes.iter().map(|node| node.address.clone());
    let client = Client::connect(seeds).await.unwrap();
    let writing = {
        let client = client.clone();
        tokio::spawn(async move {
            for n in 0..200 {
                let key = format!("key-{n}");
                client
                    .put_with(key.clone(), "v", &Context::new())
                    .await
                    .unwrap();
                assert_eq!(client.get(key).await.unwrap().values.len(), 1);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
    };
    while !writing.is_finished() {
        nodes[1].pause().await;
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        nodes[1].go_on().await;
        tokio::time::sleep(Duration::from_millis(400)).await;
    }
    writing.await.unwrap();
}
