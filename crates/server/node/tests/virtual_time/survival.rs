//! What a cluster says about the loss of a zone.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv::Parts;
use dynamokv::rpc::pb::control_call::Operation;
use dynamokv::rpc::pb::control_reply::Outcome;
use dynamokv::rpc::pb::{ControlCall, PreviewChangeRequest, SurvivalRequest, SurvivalResponse};
use tokio::time::sleep;

use super::cluster::{Network, Node, members, order, start, until};

pub(crate) async fn survival(
    node: &Parts,
    after: Option<PreviewChangeRequest>,
) -> SurvivalResponse {
    let mut request = SurvivalRequest::default();
    request.after = after;
    let mut call = ControlCall::default();
    call.operation = Some(Operation::Survival(request));

    match node.service().control(call).await.unwrap().outcome {
        Some(Outcome::Survival(response)) => response,
        other => panic!("{other:?}"),
    }
}

fn with_replicas(replicas: u32) -> PreviewChangeRequest {
    PreviewChangeRequest {
        replicas: Some(replicas),
        ..PreviewChangeRequest::default()
    }
}

async fn warnings(node: &Node, replicas: u32) -> Vec<String> {
    let preview = node.service().preview_change(with_replicas(replicas)).await;
    preview.unwrap().warnings
}

#[tokio::test(start_paused = true)]
async fn two_sites_are_warned_of_three_replicas_and_told_what_four_survive() {
    let mut network = Network::with_majorities();
    network.has_sites = true;
    let nodes = members::<6>(3, &network).await;
    let node = &nodes[0];

    let now = survival(node, None).await;
    let risk = "64 of 64 partitions have most of their replicas in zone east or west";
    assert!(now.warnings[0].starts_with(risk), "{now:?}");
    assert_eq!(warnings(node, 5).await, now.warnings);
    assert_eq!(warnings(node, 4).await, [""; 0]);

    let local = "read-quorum=local write-quorum=local";
    until(async || order(node, "carts", local).await.is_ok()).await;
    order(node, "bills", "strict").await.unwrap();
    order(node, "orders", "write-quorum=each-zone")
        .await
        .unwrap();
    order(node, "visits", local).await.unwrap();

    let after = survival(node, Some(with_replicas(4))).await;
    assert_eq!(after.summary.len(), 2);
    assert_eq!(after.summary[0].heading, "if zone east or west is lost");
    assert_eq!(
        after.summary[0].lines,
        [
            "default quorums (R=3 W=3): reads are degraded, writes go on; writes to fallbacks can \
             be lost",
            "linearizable keys: reads and writes stop; no write is lost",
            "carts and visits (R=local W=local): reads and writes go on; the latest writes can be \
             lost",
            "bills (R=3 W=3 strict): reads and writes stop; no write is lost",
            "orders (R=3 W=each-zone): reads are degraded, writes stop; no write is lost",
            "admin commands: stop without west",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_preview_of_more_replicas_includes_the_nodes_that_wait_to_join() {
    let mut network = Network::with_majorities();
    network.has_sites = true;
    let mut nodes = Vec::from(members::<3>(3, &network).await);

    // The first joiner holds its change open, so the only further node of the east has to wait.
    network.stalls_transfers.store(true, Relaxed);
    nodes.push(start(5, 3, &network).await);
    until(async || nodes[0].view().next.is_some()).await;
    nodes.push(start(4, 3, &network).await);
    sleep(Duration::from_secs(3)).await;

    assert_eq!(warnings(&nodes[0], 4).await, [""; 0]);
    let after = survival(&nodes[0], Some(with_replicas(4))).await;
    let (_, zones) = after.summary.split_last().unwrap();
    assert!(zones.iter().all(|zone| {
        zone.lines[1] == "linearizable keys: reads and writes stop; no write is lost"
    }));
}

#[tokio::test(start_paused = true)]
async fn a_preview_of_more_replicas_says_that_a_down_member_blocks_the_change() {
    let network = Network::with_majorities();
    let nodes = members::<5>(3, &network).await;
    order(&nodes[0], "carts", "strict").await.unwrap();
    network.apart.lock().insert(nodes[4].id());
    until(async || nodes[0].view().live.len() == 4).await;

    let warnings = warnings(&nodes[0], 4).await;
    assert!(
        warnings[0].ends_with("would block the change"),
        "{warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_forecast_counts_a_node_that_is_down_and_names_what_one_more_would_stop() {
    let mut network = Network::with_majorities();
    network.has_sites = true;
    let nodes = members::<4>(4, &network).await;
    until(async || {
        order(&nodes[0], "orders", "write-quorum=each-zone")
            .await
            .is_ok()
    })
    .await;

    let text = async || {
        let summary = survival(&nodes[0], None).await.summary;
        let paragraphs = summary
            .iter()
            .map(|it| format!("{}: {}", it.heading, it.lines.join(" | ")));
        Vec::from_iter(paragraphs)
    };
    let stopped = "orders (R=3 W=each-zone): reads go on, writes stop";
    assert_eq!(text().await[1], format!("if one node stops: {stopped}"));

    network.apart.lock().insert(nodes[3].id());
    until(async || nodes[0].view().live.len() == 3).await;
    let text = text().await;
    assert!(text[0].starts_with("while ") && text[0].ends_with(&format!(" is down: {stopped}")));
    let next = text.last().unwrap();
    assert!(next.starts_with("if one more node stops: "), "{next}");
    assert!(
        next.contains("linearizable keys: reads and writes stop"),
        "{next}"
    );
}

#[tokio::test(start_paused = true)]
async fn quorums_that_overlap_in_each_site_get_no_warning() {
    let nodes = members::<4>(3, &Network::of_two_sites()).await;

    // R and W are 1.
    assert_eq!(warnings(&nodes[0], 2).await, [""; 0]);
    assert!(warnings(&nodes[0], 4).await[0].contains("reads may miss"));
}

#[tokio::test(start_paused = true)]
async fn the_report_does_not_grow_with_the_keyspaces() {
    let nodes = members::<3>(3, &Network::of_two_sites()).await;
    let node = &nodes[0];
    for read in 1..=3 {
        for write in 1..=3 {
            let settings = format!("read-quorum={read} strict write-quorum={write}");
            order(node, &format!("r{read}w{write}"), &settings)
                .await
                .unwrap();
        }
    }
    for tenant in 1..=5 {
        order(node, &format!("t{tenant}"), "write-quorum=2")
            .await
            .unwrap();
    }

    let report = survival(node, None).await;
    let rules = &report.zones[0].rules;
    assert_eq!(rules.len(), 10);
    assert_eq!(rules[2].keyspaces, ["t1", "t2", "t3"]);
    assert_eq!(rules[2].keyspace_count, 5);

    let lines = &report.summary[0].lines;
    assert!(lines[2].starts_with("t1, t2, t3 and 2 more (R=1 W=2): "));
    assert_eq!(lines[10], "keyspaces with other quorums: 2 not shown");
}

#[tokio::test(start_paused = true)]
async fn one_zone_gets_no_report() {
    let nodes = members::<3>(3, &Network::default()).await;

    assert_eq!(survival(&nodes[0], None).await, SurvivalResponse::default());
    assert!(warnings(&nodes[0], 2).await[0].contains("reads may miss"));
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_half_of_the_replicas_warns_of_the_latest_writes() {
    let nodes = members::<4>(4, &Network::of_two_sites()).await;
    let request = PreviewChangeRequest {
        removing: vec![nodes[1].id().to_string(), nodes[3].id().to_string()],
        ..PreviewChangeRequest::default()
    };

    let preview = nodes[0].service().preview_change(request).await.unwrap();
    assert!(
        preview
            .warnings
            .concat()
            .contains("latest writes may be lost")
    );
}
