//! All kinds of membership changes, through real nodes over loopback.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dynamokv::rpc::pb::{
    GetRequest, PlannedNode, PreviewChangeRequest, PreviewChangeResponse, QuorumMode, RingResponse,
    SetPlaceRequest, TransfersRequest, TransfersResponse,
};
use futures_util::stream::{self, StreamExt};
use tonic::Code;

use dynamokv_testkit::{
    Client, TestNode, bodies, by_tier, cluster, cluster_with, config, eventually, memory,
    on_all_replicas, quiet_cluster, read_as, set_keyspace, setting_changes, settle,
};

pub(crate) async fn preview(
    client: &Client,
    request: PreviewChangeRequest,
) -> PreviewChangeResponse {
    let answer = client.admin().preview_change(request).await;
    answer.unwrap().into_inner()
}

pub(crate) async fn transfers(client: &Client) -> TransfersResponse {
    let answer = client.admin().transfers(TransfersRequest {}).await;
    answer.unwrap().into_inner()
}

pub(crate) async fn order(client: &Client, weight: Option<u32>, zone: Option<&str>) {
    let zone = zone.map(str::to_owned);
    let request = SetPlaceRequest { weight, zone };
    client.admin().set_place(request).await.unwrap();
}

fn held(ring: &RingResponse) -> BTreeMap<String, u32> {
    let share = |share: &dynamokv::rpc::pb::RingShare| (share.node.clone(), share.partitions);
    ring.shares.iter().map(share).collect()
}

pub(crate) fn joiner(name: &str, nodes: &[TestNode]) -> dynamokv::NodeConfig {
    let mut joiner = config(name);
    joiner.seeds = vec![nodes[0].address().to_owned()];
    joiner.gossip_interval_ms = nodes[0].config.gossip_interval_ms;
    joiner
}

pub(crate) async fn order_replicas(client: &Client, replicas: usize) -> Result<(), tonic::Status> {
    let request = setting_changes(&[("replicas", Some(&replicas.to_string()))]);
    client.admin().change_settings(request).await.map(drop)
}

/// As [`Client::fill_with`], but 16 keys at a time, which share their messages and round trips.
async fn fill_at_once(client: &Client, keys: usize, value: &str) {
    let put = |n: usize| async move {
        client.put(&format!("key-{n}"), value, b"").await.unwrap();
    };
    stream::iter(0..keys).for_each_concurrent(16, put).await;
}

/// Writes and reads with the usual R and W until it is told to stop. Returns the number of writes.
async fn write_and_read(client: Client, stop: Arc<AtomicBool>) -> u32 {
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        let key = format!("live-{written}");
        let value = written.to_string();
        client.put(&key, &value, b"").await.unwrap();
        let request = GetRequest {
            key: key.clone().into(),
            mode: QuorumMode::Strict.into(),
            ..GetRequest::default()
        };
        let read = client.get_request(request).await.unwrap();
        assert_eq!(bodies(&read.values), [value], "{key}");
        written += 1;
    }
    written
}

#[tokio::test(start_paused = true)]
async fn a_single_copy_becomes_three_under_load_once_there_are_three_nodes() {
    let mut founder = config("n1");
    founder.bootstrap = true;
    founder.replicas = 1;
    let mut nodes = vec![TestNode::start(founder).await];
    let client = nodes[0].client();
    client.fill(200).await;
    let refused = order_replicas(&client, 17).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    order_replicas(&client, 3).await.unwrap();
    let request = PreviewChangeRequest {
        replicas: Some(3),
        ..PreviewChangeRequest::default()
    };
    let warnings = preview(&client, request).await.warnings.join("; ");
    assert!(warnings.contains("3 copies need 3 members"), "{warnings}");
    assert_eq!(client.ring(None).await.replicas, 1, "alone");
    let stop = Arc::new(AtomicBool::new(false));
    let load = tokio::spawn(write_and_read(client.clone(), Arc::clone(&stop)));
    for name in ["n2", "n3"] {
        let joiner = joiner(name, &nodes);
        nodes.push(TestNode::start(joiner).await);
    }
    for node in &nodes {
        eventually("it keeps three copies", async || {
            let ring = node.client().ring(None).await;
            ring.replicas == 3 && ring.open.is_none()
        })
        .await;
    }
    stop.store(true, Ordering::Relaxed);
    let written = load.await.unwrap();
    assert!(written > 0);
    on_all_replicas(&nodes[1].client(), 200).await;
    // The founder held the only copies.
    nodes[0].kill().await;
    let client = nodes[2].client();
    for n in 0..written {
        assert_eq!(client.values(&format!("live-{n}")).await, [n.to_string()]);
    }
}

#[tokio::test(start_paused = true)]
async fn four_copies_become_two_under_load_and_nothing_is_lost() {
    let keys = by_tier(30, 200);
    let nodes = cluster(4).await;
    let client = nodes[0].client();
    client.fill(keys).await;
    let refused = order_replicas(&client, 1).await.unwrap_err();
    assert!(refused.message().contains("at least 2"), "{refused}");
    let stop = Arc::new(AtomicBool::new(false));
    let load = tokio::spawn(write_and_read(client.clone(), Arc::clone(&stop)));
    for replicas in [4, 2] {
        order_replicas(&client, replicas).await.unwrap();
        for node in &nodes {
            eventually("it keeps as many copies", async || {
                let ring = node.client().ring(None).await;
                ring.replicas as usize == replicas && ring.open.is_none()
            })
            .await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    let written = load.await.unwrap();
    assert!(written > 0);
    for n in 0..written {
        assert_eq!(client.values(&format!("live-{n}")).await, [n.to_string()]);
    }
    for n in 0..keys {
        assert_eq!(client.values(&format!("key-{n}")).await, ["v"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_node_replaces_a_dead_one_in_one_change() {
    let mut nodes = cluster(4).await;
    let client = nodes[0].client();
    fill_at_once(&client, 200, "v").await;
    let before = client.ring(None).await;
    let dead = nodes[3].id();
    let mut heir = joiner("heir", &nodes);
    heir.replace = Some(dead.clone());
    nodes.push(TestNode::start(heir).await);
    let heir = nodes[4].id();
    eventually("it waits for as long as the other one lives", async || {
        let pending = client.ring(None).await.pending;
        pending.iter().any(|wish| {
            wish.node == heir
                && wish.wish == format!("replace {dead}")
                && wish.waits_for.contains("is live")
        })
    })
    .await;
    assert_eq!(client.ring(None).await.change, before.change);

    nodes[3].kill().await;
    nodes.remove(3);
    eventually("it has its place", async || {
        let ring = client.ring(None).await;
        held(&ring).contains_key(&heir) && ring.open.is_none()
    })
    .await;
    settle(&nodes, 4).await;
    let after = client.ring(None).await;
    assert_eq!(after.change, before.change + 1, "one change");
    assert!(held(&after).contains_key(&heir) && !held(&after).contains_key(&dead));
    assert!(after.pending.is_empty(), "{:?}", after.pending);
    on_all_replicas(&client, 200).await;

    // The node that it has replaced does not matter any more.
    nodes[3].kill().await;
    nodes[3].restart().await.unwrap();
    settle(&nodes, 4).await;
    assert_eq!(client.ring(None).await.change, after.change);
}

#[tokio::test(start_paused = true)]
async fn replacing_an_unknown_member_waits_and_is_reported() {
    let mut nodes = cluster(3).await;
    let mut heir = joiner("heir", &nodes);
    heir.replace = Some("00000000000000ff".to_owned());
    nodes.push(TestNode::start(heir).await);
    let client = nodes[0].client();
    eventually("it is told", async || {
        let pending = client.ring(None).await.pending;
        pending
            .iter()
            .any(|wish| wish.waits_for.contains("is not a member"))
    })
    .await;
    assert_eq!(client.ring(None).await.shares.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_new_weight_and_zone_move_data_and_survive_a_restart() {
    let mut nodes = cluster(4).await;
    let client = nodes[0].client();
    fill_at_once(&client, 200, "v").await;
    let light = nodes[2].id();
    let before = client.ring(None).await;
    order(&nodes[2].client(), Some(50), None).await;
    let changed = async |number: u64| {
        eventually("the change is over", async || {
            let ring = client.ring(None).await;
            ring.change >= number && ring.open.is_none()
        })
        .await;
    };
    changed(before.change + 1).await;
    let after = client.ring(None).await;
    assert!(held(&after)[&light] < held(&before)[&light], "{after:?}");
    order(&nodes[2].client(), None, Some("east")).await;
    changed(after.change + 1).await;
    let after = client.ring(None).await;
    // The only node of its zone has a copy of every key.
    assert_eq!(held(&after)[&light], 64, "{after:?}");
    settle(&nodes, 4).await;
    on_all_replicas(&client, 200).await;

    nodes[2].kill().await;
    nodes[2].restart().await.unwrap();
    settle(&nodes, 4).await;
    eventually("the order holds", async || {
        let members = client.members().await;
        members.iter().any(|member| {
            member.node == light && member.live && member.weight == 50 && member.zone == "east"
        })
    })
    .await;
    assert_eq!(client.ring(None).await.change, after.change);

    // A changed configuration replaces an earlier order.
    nodes[2].kill().await;
    nodes[2].config.weight = 200.try_into().unwrap();
    nodes[2].restart().await.unwrap();
    changed(after.change + 1).await;
    assert!(held(&client.ring(None).await)[&light] > held(&before)[&light]);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_weight_or_zone_names_its_field() {
    let nodes = cluster(1).await;
    let refusal = async |weight: Option<u32>, zone: Option<String>| {
        let request = SetPlaceRequest { weight, zone };
        let refused = nodes[0].client().admin().set_place(request).await;
        let refused = refused.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        refused.message().to_owned()
    };
    assert!(refusal(Some(0), None).await.starts_with("weight: "));
    assert!(
        refusal(None, Some("a\nb".into()))
            .await
            .starts_with("zone: ")
    );
    assert!(
        refusal(None, Some("z".repeat(257)))
            .await
            .starts_with("zone: has 257 bytes")
    );
}

#[tokio::test(start_paused = true)]
async fn a_preview_matches_the_change() {
    let mut servers = cluster(4).await;
    let client = servers[0].client();
    fill_at_once(&client, 400, &"v".repeat(500)).await;
    let before = client.ring(None).await;
    let id = "00000000000000a1".to_owned();
    let request = PreviewChangeRequest {
        joining: vec![PlannedNode {
            node: id.clone(),
            ..PlannedNode::default()
        }],
        ..PreviewChangeRequest::default()
    };
    let said = preview(&client, request).await;
    assert_eq!(
        client.ring(None).await.change,
        before.change,
        "only looked at"
    );
    assert!(
        said.warnings
            .iter()
            .all(|warning| warning.starts_with("zone")),
        "{:?}",
        said.warnings
    );
    assert!(
        said.moves_least > 0 && said.moves <= said.moves_least * 2,
        "{said:?}"
    );

    let mut joiner = joiner("n5", &servers);
    joiner.id = Some(id.clone());
    servers.push(TestNode::start(joiner).await);
    settle(&servers, 5).await;
    let after = client.ring(None).await;
    assert_eq!(after.fingerprint, said.fingerprint);
    let was = held(&before);
    let is = held(&after);
    for node in &said.nodes {
        let of = |held: &BTreeMap<String, u32>| held.get(&node.node).copied().unwrap_or(0);
        assert_eq!(node.partitions, of(&was));
        assert_eq!(
            node.partitions + node.gains - node.losses,
            of(&is),
            "{node:?}"
        );
    }
    let gained: u32 = said.nodes.iter().map(|node| node.gains).sum();
    assert_eq!(gained, said.moves);
    // An estimate from samples, and records are somewhat larger than their values.
    let streamed = transfers(&servers[4].client()).await;
    let newcomer = said.nodes.iter().find(|node| node.node == id).unwrap();
    assert_eq!(streamed.partitions, newcomer.gains);
    let ratio = newcomer.bytes_in as f64 / streamed.bytes as f64;
    assert!((0.7..1.6).contains(&ratio), "{newcomer:?} for {streamed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_preview_warns_and_names_invalid_fields() {
    let servers = cluster(3).await;
    let client = servers[0].client();
    let leaving = PreviewChangeRequest {
        leaving: vec![servers[1].id(), servers[2].id()],
        ..PreviewChangeRequest::default()
    };
    let said = preview(&client, leaving).await;
    assert_eq!(said.partitions_short, 64);
    assert!(
        said.warnings[0].contains("cannot accept a write"),
        "{:?}",
        said.warnings
    );

    let stranger = "00000000000000ff".to_owned();
    let planned = |node: &str| PlannedNode {
        node: node.to_owned(),
        ..PlannedNode::default()
    };
    let wrong = [
        (
            "removing: 00000000000000ff is no member",
            PreviewChangeRequest {
                removing: vec![stranger.clone()],
                ..PreviewChangeRequest::default()
            },
        ),
        (
            "altered.node: ",
            PreviewChangeRequest {
                altered: vec![planned(&stranger)],
                ..PreviewChangeRequest::default()
            },
        ),
        (
            "joining.node: ",
            PreviewChangeRequest {
                joining: vec![planned(&servers[0].id())],
                ..PreviewChangeRequest::default()
            },
        ),
    ];
    for (field, request) in wrong {
        let refused = client.admin().preview_change(request).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(
            refused.message().starts_with(field),
            "{}",
            refused.message()
        );
    }
    let nothing = preview(&client, PreviewChangeRequest::default()).await;
    assert_eq!((nothing.moves, nothing.nodes.len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn requests_during_a_change_wait_and_show_the_reason() {
    let mut servers = cluster(5).await;
    let client = servers[0].client();
    let dead = servers[1].id();
    servers[1].kill().await;
    // One dead owner alone would not hold the join up.
    servers[3].kill().await;
    servers.push(TestNode::start(joiner("n6", &servers)).await);
    let open = async || client.ring(None).await.open;
    eventually("the join is blocked", async || {
        open()
            .await
            .is_some_and(|open| open.blocked_by.contains(&dead))
    })
    .await;
    let heavy = servers[2].id();
    order(&servers[2].client(), Some(400), None).await;
    eventually("the weight waits for it", async || {
        let pending = client.ring(None).await.pending;
        pending.iter().any(|wish| {
            wish.node == heavy
                && wish.wish.contains("weight")
                && wish.waits_for.ends_with("is open")
        })
    })
    .await;
    let coming = preview(&client, PreviewChangeRequest::default()).await;
    assert!(
        coming
            .nodes
            .iter()
            .any(|node| node.node == heavy && node.gains > 0)
    );

    client.remove(&dead).await;
    servers[3].restart().await.unwrap();
    settle(&servers, 5).await;
    eventually("nothing waits any more", async || {
        let ring = client.ring(None).await;
        ring.pending.is_empty() && ring.open.is_none()
    })
    .await;
    let members = client.members().await;
    let weights: Vec<u32> = members.iter().map(|member| member.weight).collect();
    assert!(weights.contains(&400), "{weights:?}");
}

#[tokio::test(start_paused = true)]
async fn a_transfer_resumes_after_a_restart_of_either_side() {
    let mut nodes = quiet_cluster(3).await;
    let client = nodes[0].client();
    // Three copies each: the new node gets about three quarters of 2.3 MiB.
    fill_at_once(&client, 600, &"v".repeat(4_000)).await;
    let mut slow = joiner("n4", &nodes);
    slow.transfer_mib_per_second = 1;
    slow.transfer_page_kib = 16;
    nodes.push(TestNode::start(slow).await);
    let newcomer = nodes[3].client();
    let some = |transfers: &TransfersResponse| transfers.partitions_complete > 4;
    eventually("some is here", async || some(&transfers(&newcomer).await)).await;
    let before = transfers(&newcomer).await;
    assert!(
        before.running && before.partitions_complete < before.partitions,
        "{before:?}"
    );
    assert_eq!(before.bytes_per_second_max, 1 << 20);

    nodes[1].kill().await;
    nodes[3].kill().await;
    nodes[1].restart().await.unwrap();
    nodes[3].restart().await.unwrap();
    settle(&nodes, 4).await;
    let after = transfers(&nodes[3].client()).await;
    assert_eq!(after.change, before.change);
    assert_eq!(
        (after.partitions, after.partitions_complete),
        (before.partitions, before.partitions)
    );
    assert!(!after.running && after.streams.is_empty());
    let again = before.items + after.items;
    let gained = nodes[3]
        .running()
        .parts()
        .store()
        .range_statistics(dynamokv::ring::TokenRange {
            first: dynamokv::ring::Token(0),
            last: dynamokv::ring::Token(u64::MAX),
        });
    let gained = gained.unwrap().keys;
    // Pages in progress at the kill, and those after the last check, are fetched twice.
    assert!(
        after.items < gained - before.items / 2,
        "{before:?} and {after:?} for {gained}"
    );
    assert!(again + 100 > gained, "{again} for {gained}");
    read_as(&client, by_tier(60, 600), &"v".repeat(4_000)).await;
}

#[tokio::test(start_paused = true)]
async fn a_join_a_leave_and_a_removal_are_one_change() {
    let keys = by_tier(30, 200);
    let mut nodes = cluster(5).await;
    let client = nodes[0].client();
    client.fill(keys).await;
    let dead = nodes[4].id();
    nodes[4].kill().await;
    nodes.pop();
    let leaver = nodes.remove(3);
    let (joins, leaves, removal) = tokio::join!(
        TestNode::start(joiner("n6", &nodes)),
        async {
            leaver
                .client()
                .admin()
                .leave(dynamokv::rpc::pb::LeaveRequest {})
                .await
        },
        client.try_remove(&dead, false),
    );
    nodes.push(joins);
    leaves.unwrap();
    removal.unwrap();
    assert!(matches!(*leaver.ended().await, dynamokv::Error::Left));
    settle(&nodes, 4).await;
    on_all_replicas(&client, keys).await;
    let ring = client.ring(None).await;
    assert!(!held(&ring).contains_key(&dead), "{ring:?}");
}

#[tokio::test(start_paused = true)]
async fn fewer_copies_than_a_keyspace_needs_are_refused_as_the_preview_says() {
    let nodes = cluster(3).await;
    set_keyspace(&nodes, "careful", "write-quorum=3").await;
    set_keyspace(&nodes, "usual", "read-quorum=2").await;
    let client = nodes[0].client();

    let request = PreviewChangeRequest {
        replicas: Some(2),
        ..PreviewChangeRequest::default()
    };
    let warnings = preview(&client, request).await.warnings.concat();
    assert!(warnings.ends_with("update` for careful"), "{warnings}");
    let refused = order_replicas(&client, 2).await.unwrap_err();
    assert!(refused.message().contains("careful"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn the_preview_of_a_join_warns_of_a_single_copy() {
    let nodes = cluster_with(1, |_, config| {
        config.replicas = 1;
        memory()
    })
    .await;

    let request = PreviewChangeRequest {
        joining: vec![PlannedNode::default()],
        ..PreviewChangeRequest::default()
    };
    let warnings = preview(&nodes[0].client(), request).await.warnings.concat();
    assert!(warnings.contains("set-replicas 3"), "{warnings}");
}
