//! What operators' tools get: liveness, readiness, metrics, and the logs of one request on all
//! nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use dynamokv::rpc::pb::PutRequest;
use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv_gateway::GatewayConfig;

use dynamokv_testkit::http::{self, sample};
use dynamokv_testkit::process::{Machine, three_on};
use dynamokv_testkit::{TestNode, config, eventually, grow, reserved_address, start_gateway};

fn watched(name: &str) -> dynamokv::NodeConfig {
    let mut config = config(name);
    config.admin_listen = Some("127.0.0.1:0".to_owned());
    config
}

async fn founder() -> TestNode {
    let mut config = watched("n1");
    config.bootstrap = true;
    TestNode::start(config).await
}

async fn page(node: &TestNode) -> String {
    let (status, page) = http::get(node.running().admin_address().unwrap(), "/metrics").await;
    assert_eq!(status, 200);
    page
}

/// Returns name, type and description of each metric of a page, in its order.
fn described(page: &str) -> Vec<(String, String, String)> {
    let kinds: BTreeMap<&str, &str> = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
        .collect();
    let helps = page
        .lines()
        .filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' '));
    helps
        .map(|(name, help)| (name.to_owned(), kinds[name].to_owned(), help.to_owned()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_node_is_live_before_it_is_ready() {
    let mut alone = watched("n2");
    // No node listens there, so this one waits to join.
    alone.seeds = vec![reserved_address()];
    let waiting = TestNode::start(alone).await;
    let address = waiting.running().admin_address().unwrap().to_owned();
    assert_eq!(http::get(&address, "/livez").await.0, 200);
    assert_eq!(http::get(&address, "/readyz").await.0, 503);
    assert_eq!(sample(&page(&waiting).await, "dynamokv_ready"), 0.0);
    assert_eq!(http::get(&address, "/elsewhere").await.0, 404);

    let member = founder().await;
    let address = member.running().admin_address().unwrap().to_owned();
    eventually("the founder is ready", async || {
        http::get(&address, "/readyz").await.0 == 200
    })
    .await;
    assert_eq!(sample(&page(&member).await, "dynamokv_ready"), 1.0);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_port_returns_the_same_metrics() {
    let mut servers = vec![founder().await];
    grow(&mut servers, 2).await;
    assert_eq!(servers[1].running().admin_address(), None);
    servers[1].client().put("milk", "2 l", &[]).await.unwrap();

    let metrics = servers[1].running().metrics();
    assert_eq!(described(&metrics), described(&page(&servers[0]).await));
    let puts = "dynamokv_requests_total{operation=\"put\",outcome=\"ok\"}";
    assert_eq!(sample(&metrics, puts), 1.0);
    assert!(metrics.ends_with("# EOF\n"));
}

#[tokio::test(start_paused = true)]
async fn client_requests_are_counted() {
    let mut servers = vec![founder().await];
    grow(&mut servers, 3).await;
    let client = servers[0].client();
    let written = client.put("milk", "2 l", &[]).await.unwrap();
    client.put("milk", "3 l", &[]).await.unwrap();
    client.get("milk").await.unwrap();
    client.delete("milk", &written.context).await.unwrap();
    client.delete("milk", &[]).await.unwrap_err();

    let before = page(&servers[0]).await;
    let count = |page: &str, operation, outcome| {
        let labels = format!("operation=\"{operation}\",outcome=\"{outcome}\"");
        sample(page, &format!("dynamokv_requests_total{{{labels}}}"))
    };
    assert_eq!(count(&before, "put", "ok"), 2.0);
    assert_eq!(count(&before, "get", "ok"), 1.0);
    assert_eq!(count(&before, "delete", "ok"), 1.0);
    assert_eq!(count(&before, "delete", "invalid"), 1.0);
    let of_puts = "dynamokv_request_duration_seconds_count{operation=\"put\"}";
    assert_eq!(sample(&before, of_puts), 2.0);
    // Two siblings were read.
    assert_eq!(sample(&before, "dynamokv_read_siblings_sum"), 2.0);
    assert_eq!(sample(&before, "dynamokv_siblings_max"), 2.0);
    assert_eq!(sample(&before, "dynamokv_nodes_live"), 3.0);
    assert_eq!(sample(&before, "dynamokv_partitions_owned"), 64.0);
    assert_eq!(sample(&before, "dynamokv_keys"), 1.0);

    // With two of three nodes down there is no quorum, whichever nodes count as live meanwhile.
    let gone = [servers[1].id(), servers[2].id()];
    for server in &mut servers[1..] {
        server.kill().await;
    }
    client.put("bread", "1", &[]).await.unwrap_err();
    client.get("milk").await.unwrap_err();
    let after = page(&servers[0]).await;
    let failed = |operation: &str| -> f64 {
        let begin = format!("dynamokv_quorum_failures_total{{operation=\"{operation}\"");
        let lines = after.lines().filter(|line| line.starts_with(&begin));
        lines
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    };
    assert_eq!((failed("put"), failed("get")), (1.0, 1.0));
    for node in gone {
        let phi = sample(&after, &format!("dynamokv_phi{{node=\"{node}\"}}"));
        assert!(phi >= 0.0);
    }
}

const METRICS_INTRODUCTION: &str = "\
# Metrics

Set `admin-listen` on a node or gateway, and let Prometheus scrape `/metrics` on that port. The
response is in the OpenMetrics text format. In queries, add `_total` to the name of a counter, and
`_bucket`, `_sum` or `_count` to the name of a histogram.

See [what to monitor](operations.md#what-to-monitor) for the most important metrics, and
[problems](problems.md) for the kinds of `dynamokv_problems`. You can import
`deploy/grafana/dynamokv.json` as a Grafana dashboard.

<!-- Generated by `UPDATE_DOCS=1 cargo test --test nodes operations`. -->

## A node

";
const GATEWAY_METRICS: &str = "\n## A gateway\n\n";
const HEADING: &str = "| metric | kind | meaning |\n|---|---|---|\n";

#[tokio::test(start_paused = true)]
async fn the_metrics_page_and_the_dashboard_match_the_metrics() {
    let server = founder().await;
    let of_node = described(&page(&server).await);
    let mut config = GatewayConfig::default();
    config.seeds = vec![server.address().to_owned()];
    config.http_listen = "127.0.0.1:0".to_owned();
    config.admin_listen = Some("127.0.0.1:0".to_owned());
    let gateway = start_gateway(config).await;
    let (_, page) = http::get(gateway.admin_address().unwrap(), "/metrics").await;
    let of_gateway = described(&page);
    let table = |metrics: &[(String, String, String)]| {
        let rows = metrics.iter();
        let rows = rows.map(|(name, kind, help)| format!("| `{name}` | {kind} | {help} |\n"));
        HEADING.to_owned() + &rows.collect::<String>()
    };
    let tables = table(&of_node) + GATEWAY_METRICS + &table(&of_gateway);
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = directory.join("../../../docs/reference/metrics.md");
    let expected = format!("{METRICS_INTRODUCTION}{tables}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    let kept = std::fs::read_to_string(&path).unwrap();
    assert!(
        kept == expected,
        "docs/reference/metrics.md is not what is told: UPDATE_DOCS=1 cargo test --test nodes operations"
    );

    let mut known = BTreeSet::new();
    for (name, kind, _) in of_node.iter().chain(&of_gateway) {
        let endings: &[&str] = match kind.as_str() {
            "counter" => &["_total"],
            "histogram" => &["_bucket", "_sum", "_count"],
            _ => &[""],
        };
        known.extend(endings.iter().map(|ending| format!("{name}{ending}")));
    }
    let dashboard =
        std::fs::read_to_string(directory.join("../../../deploy/grafana/dynamokv.json")).unwrap();
    let dashboard: serde_json::Value = serde_json::from_str(&dashboard).unwrap();
    let mut named = BTreeSet::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            named.extend(metrics_in(target["expr"].as_str().unwrap()));
        }
    }
    assert!(named.len() >= 20, "{named:?}");
    let unknown: Vec<_> = named.difference(&known).collect();
    assert!(unknown.is_empty(), "the dashboard asks for {unknown:?}");
}

fn metrics_in(expression: &str) -> Vec<String> {
    expression
        .split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
        .filter(|word| word.starts_with("dynamokv_"))
        .map(str::to_owned)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn a_request_id_is_in_the_logs_of_every_node_involved() {
    let directory = tempfile::tempdir().unwrap();
    let flags = [
        "--engine=memory",
        "--log=warn,dynamokv_rpc=debug",
        "--log-json",
    ];
    let nodes = three_on(Machine::with_log, directory.path(), &flags).await;

    let put = |id: Option<&'static str>| {
        let mut request = tonic::Request::new(PutRequest {
            key: "milk".into(),
            value: "2 l".into(),
            w: Some(3),
            ..PutRequest::default()
        });
        if let Some(id) = id {
            let id = id.parse().unwrap();
            request.metadata_mut().insert("x-request-id", id);
        }
        let address = format!("http://{}", nodes[0].address);
        async move {
            let mut client = KvClient::connect(address).await.unwrap();
            let answer = client.put(request).await.unwrap();
            let id = answer.metadata().get("x-request-id").unwrap();
            id.to_str().unwrap().to_owned()
        }
    };
    assert_eq!(put(Some("order-66")).await, "order-66");
    let drawn = put(None).await;
    // An id that does not belong into logs is replaced.
    assert_ne!(put(Some("two words")).await, "two words");
    for id in ["order-66", &drawn] {
        for node in &nodes {
            eventually(
                &format!("{id} is in the log of {}", node.address),
                async || {
                    node.log().lines().any(|line| {
                        let line: serde_json::Value = serde_json::from_str(line).unwrap();
                        line["span"]["id"] == id
                    })
                },
            )
            .await;
        }
    }
}
