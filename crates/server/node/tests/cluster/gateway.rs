//! Keys by HTTP and gRPC through a gateway whose nodes fail, and by HTTP through a node itself.

use std::collections::BTreeSet;

use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::{GetRequest, PutRequest};
use dynamokv_client::{Context, Operation};
use dynamokv_gateway::{Gateway, GatewayConfig};
use futures_util::TryStreamExt;

use dynamokv_testkit::http::{self, Answer, sample};
use dynamokv_testkit::{
    Redis, TestNode, bodies, cluster, config, eventually, gateway_config, grow, network,
    reserved_address, set_keyspace, start_gateway,
};

pub(crate) async fn gateway(nodes: &[TestNode]) -> Gateway {
    let mut config = gateway_config(nodes.iter().map(TestNode::address));
    config.admin_listen = Some("127.0.0.1:0".to_owned());
    config.redis_listen = Some("127.0.0.1:0".to_owned());
    let gateway = start_gateway(config).await;
    eventually("the gateway is ready", async || {
        http::get(gateway.http_address(), "/readyz").await.0 == 200
    })
    .await;
    gateway
}

fn path(key: &str) -> String {
    format!("/v1/keyspaces/default/keys/{key}")
}

async fn put(address: &str, key: &str, value: &str, context: Option<&str>) -> Answer {
    let headers: Vec<_> = context
        .map(|context| ("dynamokv-context", context))
        .into_iter()
        .collect();
    http::send(address, "PUT", &path(key), &headers, value).await
}

async fn get(address: &str, key: &str) -> Answer {
    http::send(address, "GET", &path(key), &[], "").await
}

/// The same steps on one key for any server.
async fn one_story(address: &str) {
    assert_eq!(get(address, "cart").await.status, 404);
    let first = put(address, "cart", "milk", None).await;
    assert_eq!(first.status, 204);
    put(address, "cart", "bread", None).await;
    let both = get(address, "cart").await;
    assert_eq!(both.status, 300);
    assert!(both.body.contains("\r\nmilk\r\n") && both.body.contains("\r\nbread\r\n"));
    let merged = put(
        address,
        "cart",
        "milk, bread",
        Some(both.header("dynamokv-context")),
    )
    .await;
    assert_eq!(merged.status, 204);
    let read = get(address, "cart").await;
    assert_eq!((read.status, read.body.as_str()), (200, "milk, bread"));
    let other = put(address, "tea", "x", Some(read.header("dynamokv-context"))).await;
    assert_eq!(
        other.status, 400,
        "the context of another key: {}",
        other.body
    );
    let context = [("dynamokv-context", read.header("dynamokv-context"))];
    let deleted = http::send(address, "DELETE", &path("cart"), &context, "").await;
    assert_eq!(deleted.status, 204);
    assert_eq!(get(address, "cart").await.status, 404);
    the_keys(address).await;
    a_session(address).await;
    let wrong = http::send(address, "GET", &(path("cart") + "?r=9"), &[], "").await;
    assert!(
        wrong.status == 400 && wrong.body.contains("1..="),
        "{}",
        wrong.body
    );
    let never = http::send(address, "GET", &(path("cart") + "?timeout_ms=0"), &[], "").await;
    assert_eq!(never.status, 400, "{}", never.body);
}

/// Writes, renews and deletes a key and an item without a context.
async fn a_session(address: &str) {
    for name in ["session?", "session?sort=1&"] {
        let send = async |method: &str, query: &str, body: &str| {
            http::send(address, method, &(path(name) + query), &[], body).await
        };
        let shown = async || {
            let read = send("GET", "", "").await;
            let expires_ms: u64 = read.header("dynamokv-expires-ms").parse().unwrap();
            (read.body, expires_ms)
        };
        assert_eq!(send("PUT", "keep_ttl=true", "a").await.status, 404);
        send("PUT", "", "a").await;
        assert_eq!(
            send("PUT", "replace=true&ttl_ms=60000", "b").await.status,
            204
        );
        let (_, first) = shown().await;
        let touch = send("PATCH", "ttl_ms=3600000", "").await;
        assert!(touch.status == 400 && touch.body.contains("last-writer"));
        assert_eq!(send("PUT", "keep_ttl=true", "c").await.status, 204);
        assert_eq!(shown().await, ("c".to_owned(), first));
        for _ in 0..2 {
            assert_eq!(send("DELETE", "replace=true", "").await.status, 204);
            assert_eq!(send("GET", "", "").await.status, 404);
        }
    }
}

/// Writes keys, and lists them page by page.
async fn the_keys(address: &str) {
    let written: BTreeSet<String> = (0..20).map(|number| format!("list-{number}")).collect();
    for key in &written {
        assert_eq!(put(address, key, "v", None).await.status, 204);
    }
    let mut after = String::new();
    let mut listed = Vec::new();
    loop {
        let page = format!("/v1/keyspaces/default/keys?prefix=list-&limit=3&after={after}");
        let page = http::send(address, "GET", &page, &[], "").await;
        assert_eq!(page.status, 200, "{}", page.body);
        let page: serde_json::Value = serde_json::from_str(&page.body).unwrap();
        let keys = page["keys"].as_array().unwrap();
        assert!(keys.len() <= 3);
        listed.extend(keys.iter().map(|key| key.as_str().unwrap().to_owned()));
        match page["next"].as_str() {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    assert_eq!(listed.len(), 20);
    assert_eq!(BTreeSet::from_iter(listed), written);
    let nowhere = "/v1/keyspaces/No%20Such/keys";
    let wrong = http::send(address, "GET", nowhere, &[], "").await;
    assert!(wrong.status == 400 && wrong.body.contains("keyspace"));
}

#[tokio::test(start_paused = true)]
async fn a_node_can_serve_keys_by_http_itself() {
    let mut founder = config("n1");
    founder.bootstrap = true;
    founder.http_listen = Some("127.0.0.1:0".to_owned());
    let mut nodes = vec![TestNode::start(founder).await];
    grow(&mut nodes, 3).await;
    let address = nodes[0].running().http_address().unwrap().to_owned();
    one_story(&address).await;
}

#[tokio::test(start_paused = true)]
async fn a_gateway_answers_http_and_grpc_as_a_node_does() {
    let nodes = cluster(3).await;
    let gateway = gateway(&nodes).await;
    one_story(gateway.http_address()).await;

    let mut kv = KvClient::new(network::channel(gateway.grpc_address().unwrap()));
    let request = PutRequest {
        key: "milk".into(),
        value: "2 l".into(),
        return_values: true,
        ..PutRequest::default()
    };
    let written = kv.put(request).await.unwrap().into_inner();
    assert_eq!(bodies(&written.values), ["2 l"]);
    let request = GetRequest {
        key: "milk".into(),
        r: Some(9),
        ..GetRequest::default()
    };
    let refused = kv.get(request).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    let request = GetRequest {
        key: "milk".into(),
        timeout_ms: Some(0),
        ..GetRequest::default()
    };
    let refused = kv.get(request).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    gateway.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_client_sends_all_requests_through_the_gateway() {
    let servers = cluster(3).await;
    let gateway = gateway(&servers).await;
    let address = gateway.grpc_address().unwrap();
    let client = network::connect([address]).await.unwrap();
    let topology = client.topology();
    let direct = network::connect([servers[0].address()]).await.unwrap();
    assert_eq!(topology.cluster_id(), direct.topology().cluster_id());
    let asked = topology.nodes().iter().map(|node| node.address.as_str());
    assert_eq!(Vec::from_iter(asked), [address]);

    let names: BTreeSet<String> = (0..30).map(|number| format!("key {number}")).collect();
    let put = |name: &String| Operation::put(name.clone(), "v", Context::new());
    for done in client.batch(names.iter().map(put)).await {
        done.unwrap();
    }
    let pipeline = client.pipeline(8);
    for name in &names {
        pipeline
            .submit(Operation::get(name.clone()))
            .await
            .await
            .unwrap();
    }
    client.delete("key 7").await.unwrap();
    let listed: Vec<_> = client.keys().try_collect().await.unwrap();
    assert_eq!(listed.len(), 29);
    let few: Vec<_> = client
        .keys_with_prefix("key 2")
        .try_collect()
        .await
        .unwrap();
    assert_eq!(few.len(), 11);
    gateway.stop().await;
    client.get("key 1").await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_gateway_hides_the_failure_of_a_node() {
    let mut nodes = cluster(4).await;
    let gateway = gateway(&nodes).await;
    let address = gateway.http_address();
    for n in 0..40 {
        assert_eq!(
            put(address, &format!("key-{n}"), "v", None).await.status,
            204
        );
    }
    nodes[1].kill().await;
    for n in 0..40 {
        let key = format!("key-{n}");
        let read = get(address, &key).await;
        assert_eq!((read.status, read.body.as_str()), (200, "v"), "{key}");
        let context = Some(read.header("dynamokv-context"));
        let written = put(address, &key, "w", context).await;
        assert_eq!(written.status, 204, "{key}: {}", written.body);
    }
    for n in 0..40 {
        let read = get(address, &format!("key-{n}")).await;
        assert_eq!((read.status, read.body.as_str()), (200, "w"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_reads_many_keys_at_once_also_without_a_node() {
    let mut nodes = cluster(4).await;
    let gateway = gateway(&nodes).await;
    let mut redis = Redis::connect(gateway.redis_address()).await;

    let mut sent = "MGET".to_owned();
    let mut expected = "*30".to_owned();
    for n in 10..40 {
        redis.check(&format!("SET key-{n} {n}"), "+OK").await;
        sent += &format!(" key-{n}");
        expected += &format!(" $2 {n}");
    }

    // The first reply tells that the values are small.
    for _ in 0..2 {
        redis.check(&sent, &expected).await;
    }
    nodes[1].kill().await;
    redis.check(&sent, &expected).await;
}

#[tokio::test(start_paused = true)]
async fn a_gateway_has_metrics_and_is_ready_while_a_node_answers() {
    let mut nodes = cluster(3).await;
    let gateway = gateway(&nodes).await;
    let address = gateway.http_address();
    let admin = gateway.admin_address().unwrap();
    for n in 0..10 {
        let written = put(address, &format!("key-{n}"), "v", None).await;
        assert_eq!(written.status, 204);
    }
    assert_eq!(get(address, "key-1").await.status, 200);
    let wrong = http::send(address, "GET", &(path("a") + "?r=9"), &[], "").await;
    assert_eq!(wrong.status, 400);
    let page = http::get(admin, "/metrics").await.1;
    let of = |operation, outcome| {
        let labels = format!("operation=\"{operation}\",outcome=\"{outcome}\"");
        sample(
            &page,
            &format!("dynamokv_gateway_requests_total{{{labels}}}"),
        )
    };
    assert_eq!((of("put", "ok"), of("get", "ok")), (10.0, 1.0));
    assert_eq!((of("get", "invalid"), of("delete", "ok")), (1.0, 0.0));
    assert_eq!(sample(&page, "dynamokv_gateway_nodes"), 3.0);
    assert_eq!(sample(&page, "dynamokv_gateway_retries_total"), 0.0);

    nodes[1].kill().await;
    for n in 0..30 {
        assert!(get(address, &format!("key-{n}")).await.status < 500);
    }
    let page = http::get(admin, "/metrics").await.1;
    assert!(
        sample(&page, "dynamokv_gateway_retries_total") >= 1.0,
        "{page}"
    );
    for port in [address, admin] {
        assert_eq!(http::get(port, "/readyz").await.0, 200, "two nodes answer");
    }
    for node in [0, 2] {
        nodes[node].kill().await;
    }
    for port in [address, admin] {
        assert_eq!(http::get(port, "/readyz").await.0, 503, "no node answers");
        assert_eq!(http::get(port, "/livez").await.0, 200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_can_start_before_the_cluster() {
    let seed = reserved_address();
    let mut settings = GatewayConfig::default();
    settings.seeds = vec![seed.clone()];
    settings.http_listen = "127.0.0.1:0".to_owned();
    settings.timeout_ms = 200;
    let gateway = start_gateway(settings).await;
    let address = gateway.http_address();
    assert_eq!(http::get(address, "/livez").await.0, 200);
    assert_eq!(http::get(address, "/readyz").await.0, 503);
    assert_eq!(get(address, "milk").await.status, 503);

    let mut founder = config("n1");
    founder.bootstrap = true;
    founder.listen = seed;
    founder.replicas = 1;
    founder.read_quorum = 1;
    founder.write_quorum = 1;
    let _cell = TestNode::start(founder).await;
    eventually("the cluster is found", async || {
        put(address, "milk", "2 l", None).await.status == 204
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_a_last_writer_keyspace_refuses_a_write_after_its_deadline() {
    let nodes = cluster(3).await;
    set_keyspace(&nodes, "sessions", "last-writer").await;
    let gateway = gateway(&nodes).await;
    let address = gateway.http_address();
    let session = "/v1/keyspaces/sessions/keys/ada";
    let send = async |method, path: &str, deadline: &str, body| {
        http::send(
            address,
            method,
            path,
            &[("dynamokv-deadline-ms", deadline)],
            body,
        )
        .await
    };

    assert_eq!(send("PUT", &path("cart"), "0", "tea").await.status, 204);
    assert_eq!(send("PUT", session, "soon", "1").await.status, 400);

    let absent = http::send(address, "GET", session, &[], "").await;
    let clock_ms: u64 = absent.header("dynamokv-clock-ms").parse().unwrap();
    let written = send("PUT", session, &(clock_ms + 60_000).to_string(), "1").await;
    assert_eq!(written.header("dynamokv-last-writer"), "true");

    let batch = r#"{"operations": [{"op": "put", "key": "ada", "text": "2"}]}"#;
    for (method, path, body) in [
        ("PUT", session, "2"),
        ("DELETE", session, ""),
        ("POST", "/v1/keyspaces/sessions/batch", batch),
    ] {
        let late = send(method, path, &(clock_ms - 1_000).to_string(), body)
            .await
            .body;
        assert!(
            late.contains(r#""reason":"too_late","clock_ms":"#),
            "{late}"
        );
    }
    assert_eq!(http::get(address, session).await.1, "1");
}

#[tokio::test(start_paused = true)]
async fn the_context_of_a_linearizable_key_is_a_condition_in_each_route() {
    let mut founder = config("n1");
    founder.bootstrap = true;
    founder.http_listen = Some("127.0.0.1:0".to_owned());
    let mut nodes = vec![TestNode::start(founder).await];
    grow(&mut nodes, 3).await;
    set_keyspace(&nodes, "exact", "linearizable").await;

    a_balance(nodes[0].running().http_address().unwrap()).await;
    a_balance(gateway(&nodes).await.http_address()).await;
}

/// Changes a linearizable key that is missing, and leaves it so.
async fn a_balance(address: &str) {
    let send = async |method: &str, rest: &str, headers: &[(&str, &str)], body: &str| {
        let path = format!("/v1/keyspaces/exact/{rest}");
        http::send(address, method, &path, headers, body).await
    };

    let missing = send("GET", "keys/a", &[], "").await;
    let unwritten = [("dynamokv-context", missing.header("dynamokv-context"))];
    assert_eq!(send("PUT", "keys/a", &unwritten, "100").await.status, 204);
    assert_eq!(send("PUT", "keys/a", &unwritten, "100").await.status, 412);

    for (method, rest, body, op) in [
        ("PUT", "keys/a", "90", r#""put", "text": "90""#),
        (
            "PUT",
            "keys/a?replace=true",
            "90",
            r#""put", "text": "90", "replace": true"#,
        ),
        ("PATCH", "keys/a?ttl_ms=0", "", r#""touch", "ttl_ms": 0"#),
        ("POST", "keys/a?increment=1", "", r#""increment""#),
        ("DELETE", "keys/a", "", r#""delete""#),
    ] {
        let read = send("GET", "keys/a", &[], "").await;
        let context = read.header("dynamokv-context");
        let written = send("PUT", "keys/a", &[], "150").await;

        let stale = ("dynamokv-context", context);
        for headers in [&[stale][..], &[stale, ("if-match", "*")]] {
            assert_eq!(send(method, rest, headers, body).await.status, 412, "{op}");
        }
        let one = format!(r#"{{"op": {op}, "key": "a", "context": "{context}"}}"#);
        let all = format!(r#"{{"operations": [{one}]}}"#);
        let batch = send("POST", "batch", &[], &all).await;
        assert!(batch.body.contains("version_differs"), "{}", batch.body);

        let fresh = [("dynamokv-context", written.header("dynamokv-context"))];
        assert!(send(method, rest, &fresh, body).await.status < 300, "{op}");
    }
}
