//! Removals in difficult situations: after a restart of all nodes, without a majority, by mistake,
//! and while a change is open.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::rpc::pb::{PreviewChangeRequest, SetPlaceRequest};
use dynamokv::storage::{Family, FaultEngine};
use dynamokv::{Error, Rejoin, Restore};
use tonic::Code;

use super::changes::preview;
use dynamokv_testkit::{
    TestNode, bodies, by_tier, cluster, config, eventually, is_recovering, memory, now_ms,
    on_all_replicas, set_keyspace, settle,
};

/// All members stop, and all but the last restart.
async fn all_restart_and_the_last_never_returns(nodes: &mut Vec<TestNode>) -> String {
    let dead = nodes.last().unwrap().id();
    for node in nodes.iter_mut() {
        node.stop().await;
    }
    nodes.pop();
    for node in nodes {
        node.restart().await.unwrap();
    }
    dead
}

#[tokio::test(start_paused = true)]
async fn a_member_missing_after_a_restart_of_all_is_listed_and_can_be_removed() {
    let mut nodes = cluster(4).await;
    let client = nodes[0].client();
    client.fill(50).await;
    let dead = all_restart_and_the_last_never_returns(&mut nodes).await;
    let client = nodes[0].client();
    let known = client.members().await;
    let member = known.iter().find(|member| member.node == dead).unwrap();
    assert!(!member.live && member.in_ring, "{member:?}");
    assert_eq!(member.name, "n4");
    assert!(known.is_sorted_by(|one, other| one.node < other.node));
    eventually("it is removed", async || {
        client.try_remove(&dead, false).await.is_ok()
    })
    .await;
    settle(&nodes, 3).await;
    on_all_replicas(&client, 50).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_missing_after_a_restart_of_all_can_be_replaced() {
    let mut servers = cluster(4).await;
    let dead = all_restart_and_the_last_never_returns(&mut servers).await;
    let mut heir = config("heir");
    heir.seeds = vec![servers[0].address().to_owned()];
    heir.replace = Some(dead.clone());
    servers.push(TestNode::start(heir).await);
    let heir = servers[3].id();
    eventually("it has its place", async || {
        let shares = servers[0].client().ring(None).await.shares;
        let owns = |node: &str| shares.iter().any(|share| share.node == node);
        owns(&heir) && !owns(&dead)
    })
    .await;
    settle(&servers, 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_removal_without_a_majority_needs_an_explicit_order() {
    let mut nodes = cluster(3).await;
    let dead = [nodes[1].id(), nodes[2].id()];
    let client = nodes[0].client();
    nodes[1].kill().await;
    nodes[2].kill().await;
    client.try_remove(&dead[0], false).await.unwrap();
    let refused = client.try_remove(&dead[1], false).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let said = refused.message();
    for part in [
        "without n3",
        "(n1)",
        "1 of 3",
        "2 are needed",
        "--without-majority",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    let ring = client.ring(None).await;
    assert_eq!(
        ring.shares.len(),
        3,
        "the other one is waited for: {ring:?}"
    );
    client.try_remove(&dead[1], true).await.unwrap();
    nodes.truncate(1);
    settle(&nodes, 1).await;
    assert!(!client.has_problem("linearizable-loss").await);
}

#[tokio::test(start_paused = true)]
async fn a_forced_removal_names_earlier_ones_and_reports_the_lost_majority() {
    let mut nodes = cluster(3).await;
    set_keyspace(&nodes, "exact", "linearizable").await;
    let dead = [nodes[1].id(), nodes[2].id()];
    let client = nodes[0].client();
    nodes[1].kill().await;
    nodes[2].kill().await;
    client.try_remove(&dead[0], true).await.unwrap();
    assert!(!client.has_problem("linearizable-loss").await);

    let request = PreviewChangeRequest {
        removing: vec![dead[1].clone()],
        ..PreviewChangeRequest::default()
    };
    let warnings = preview(&client, request).await.warnings.concat();
    assert!(
        warnings.contains("removal of n2 is not finished"),
        "{warnings}"
    );

    client.try_remove(&dead[1], true).await.unwrap();
    nodes.truncate(1);
    settle(&nodes, 1).await;
    assert!(client.has_problem("linearizable-loss").await);
}

#[tokio::test(start_paused = true)]
async fn a_node_removed_by_mistake_rejoins_with_its_writes() {
    let mut servers = cluster(3).await;
    let removed = servers[2].id();
    // Cut off from the others, the node takes a write alone.
    servers[0].kill().await;
    servers[1].kill().await;
    servers[2].kill().await;
    servers[2].config.write_quorum = 1;
    servers[2].restart().await.unwrap();
    let alone = servers[2].client();
    eventually("it takes a write", async || {
        alone.put("late", "v", b"").await.is_ok()
    })
    .await;
    servers[2].kill().await;

    for server in &mut servers {
        server.config.exchange_interval_ms = 100;
    }
    servers[0].restart().await.unwrap();
    servers[1].restart().await.unwrap();
    let client = servers[0].client();
    eventually("it is removed", async || {
        client.try_remove(&removed, false).await.is_ok()
    })
    .await;
    settle(&servers, 2).await;
    assert!(client.get("late").await.unwrap().values.is_empty());

    servers[2].restart().await.unwrap();
    let reason = servers[2].ended().await;
    assert!(matches!(*reason, Error::Removed), "{reason}");
    assert!(reason.to_string().contains("dynamokv rejoin"), "{reason}");
    servers[2].stop().await;
    let again = servers[2].restart().await.unwrap_err();
    assert!(matches!(again, Error::Removed), "it remembers: {again}");

    let now_ms = now_ms();
    let year_ms = 365 * 24 * 3_600_000;
    let late = dynamokv::rejoin(servers[2].disk(), &Rejoin::new(now_ms + year_ms)).unwrap_err();
    assert!(late.to_string().contains("tombstone-grace-s"), "{late}");
    let node = dynamokv::rejoin(servers[2].disk(), &Rejoin::new(now_ms)).unwrap();
    servers[2].config.seeds = vec![servers[0].address().to_owned()];
    servers[2].restart().await.unwrap();
    assert_eq!(servers[2].id(), node.to_string());
    assert_ne!(servers[2].id(), removed);
    settle(&servers, 3).await;
    eventually("its write is everywhere", async || {
        let mut held = true;
        for server in &servers {
            held &= bodies(&server.client().own("late").await.values) == ["v"];
        }
        held
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_member_restored_during_a_change_does_not_block_it() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut nodes = cluster(3).await;
    let mut last = config("n4");
    last.seeds = vec![nodes[0].address().to_owned()];
    nodes.push(
        TestNode::try_start(last, Arc::new(disk.clone()))
            .await
            .unwrap(),
    );
    settle(&nodes, 4).await;
    for n in 0..50 {
        let client = nodes[0].client();
        client.put(&format!("key-{n}"), "v", b"").await.unwrap();
    }
    for node in &mut nodes {
        node.stop().await;
        node.config.bootstrap = false;
        node.config.exchange_interval_ms = 50;
    }
    let snapshot = disk.image(0);
    for node in &mut nodes {
        node.restart().await.unwrap();
    }
    settle(&nodes, 4).await;
    for attempt in 0..by_tier(2, 8) {
        let before = nodes[0].client().ring(None).await.change;
        let order = SetPlaceRequest {
            weight: Some(if attempt % 2 == 0 { 300 } else { 100 }),
            zone: None,
        };
        nodes[0].client().admin().set_place(order).await.unwrap();
        // A stage takes some milliseconds, so each attempt is made during another one.
        tokio::time::sleep(Duration::from_millis(8 * attempt)).await;
        nodes[3].kill().await;
        let restored = Arc::new(snapshot.image(0));
        let order = Restore::new("snapshot", "data", now_ms());
        dynamokv::restore_on(restored.clone(), &order).unwrap();
        nodes[3].replace_disk(restored);
        nodes[3].restart().await.unwrap();
        eventually("the change is over", async || {
            let ring = nodes[0].client().ring(None).await;
            ring.change > before && ring.open.is_none()
        })
        .await;
        settle(&nodes, 4).await;
    }
    eventually("the restored one counts in reads", async || {
        !is_recovering(&nodes[3]).await
    })
    .await;
    on_all_replicas(&nodes[0].client(), 50).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_removed_node_can_rejoin() {
    let mut nodes = cluster(2).await;
    nodes[1].stop().await;
    let refused = dynamokv::rejoin(nodes[1].disk(), &Rejoin::new(1)).unwrap_err();
    assert!(refused.to_string().contains("does not know"), "{refused}");
    nodes[1].restart().await.unwrap();
    settle(&nodes, 2).await;
    let empty = dynamokv::rejoin(memory(), &Rejoin::new(1)).unwrap_err();
    assert!(matches!(empty, Error::Rejoin { .. }), "{empty}");
}
