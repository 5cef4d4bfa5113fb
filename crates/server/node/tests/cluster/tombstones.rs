//! Deleted keys stay deleted, whichever node was down and whatever the clocks say, and their
//! tombstones are deleted in the end.

use std::time::Duration;

use dynamokv::rpc::pb::HintsRequest;

use dynamokv_testkit::{TestNode, bodies, cluster, eventually, forgetful, gossip_slowly, settle};

/// Longer than tombstones are kept.
const LONG: Duration = Duration::from_secs(4);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);

async fn warnings(node: &TestNode) -> Vec<String> {
    node.client().status().await.warnings
}

/// Returns how many of the nodes have a state of the key, even if only a tombstone.
async fn remember(nodes: &[&TestNode], key: &str) -> usize {
    let mut remember = 0;
    for node in nodes {
        remember += usize::from(!node.client().own(key).await.state_hash.is_empty());
    }
    remember
}

#[tokio::test(start_paused = true)]
async fn a_tombstone_is_kept_until_a_fallback_that_was_down_confirms_it() {
    let mut nodes = forgetful(4).await;
    let owners = nodes[0].client().owners("k").await;
    let is_owner = |node: &TestNode| owners.contains(&node.id());
    let fallback = nodes.iter().position(|node| !is_owner(node)).unwrap();
    let fallback = nodes.remove(fallback);
    let [mut first, mut second, mut third] = <[TestNode; 3]>::try_from(nodes).ok().unwrap();
    let mut away = fallback;

    // An owner misses the write, and another node keeps a hint for it, which must not reach the
    // other owners early.
    away.stop().await;
    away.config.hint_age_max_s = 3_600;
    away.config.tombstone_grace_s = 7_200;
    away.restart().await.unwrap();
    third.kill().await;
    let client = first.client();
    eventually("the fallback has a write", async || {
        let _ = client.put("k", "v", b"").await;
        !away.client().own("k").await.values.is_empty()
    })
    .await;
    let name = away.config.name.clone();
    away.kill().await;
    third.restart().await.unwrap();
    eventually("every owner has the value", async || {
        !bodies(&third.client().own("k").await.values).is_empty()
    })
    .await;
    eventually("the delete is acknowledged", async || {
        let read = client.get("k").await;
        match read {
            Ok(read) => client.delete("k", &read.context).await.is_ok(),
            Err(_) => false,
        }
    })
    .await;

    // The owners agree at once, but no node knows what the fallback still has.
    tokio::time::sleep(LONG).await;
    let owners = [&first, &second, &third];
    assert_eq!(remember(&owners, "k").await, 3);
    eventually("whoever collects names the fallback", async || {
        let mut named = 0;
        for owner in owners {
            let said = warnings(owner).await.join("; ");
            named += usize::from(said.contains(&format!("until {name} confirms")));
        }
        named == 1
    })
    .await;

    away.restart().await.unwrap();
    eventually("nobody remembers the key", async || {
        remember(&[&first, &second, &third, &away], "k").await == 0
    })
    .await;
    for node in [&mut first, &mut second, &mut third, &mut away] {
        assert!(node.client().values("k").await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn the_warning_of_tombstones_ends_when_the_awaited_member_returns() {
    let mut nodes = forgetful(3).await;
    for node in &mut nodes {
        node.config.tombstone_interval_ms = 20_000;
        gossip_slowly(&mut node.config);
        node.stop().await;
        node.restart().await.unwrap();
    }
    nodes[2].kill().await;
    let client = nodes[0].client();
    eventually("a key is deleted", async || {
        let Ok(written) = client.put("k", "v", b"").await else {
            return false;
        };
        client.delete("k", &written.context).await.is_ok()
    })
    .await;

    let is_warned = async |nodes: &[TestNode]| {
        let said = [warnings(&nodes[0]).await, warnings(&nodes[1]).await];
        said.concat().concat().contains("tombstones cannot be")
    };
    eventually("the member is named", async || is_warned(&nodes).await).await;

    nodes[2].restart().await.unwrap();
    settle(&nodes, 3).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!is_warned(&nodes).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_wrong_clock_collects_by_the_time_of_the_others() {
    let mut nodes = forgetful(3).await;
    nodes[2].kill().await;
    nodes[2].ahead = Duration::from_secs(3_600);
    nodes[2].restart().await.unwrap();
    settle(&nodes, 3).await;
    eventually("the node with the wrong clock says so", async || {
        let said = warnings(&nodes[2]).await.join("; ");
        said.contains("the clock of this node is")
    })
    .await;
    assert!(!warnings(&nodes[0]).await.join("; ").contains("clock"));

    let client = nodes[0].client();
    let keys: Vec<String> = (0..30).map(|n| format!("key-{n}")).collect();
    for key in &keys {
        let context = client.put(key, "v", b"").await.unwrap().context;
        client.delete(key, &context).await.unwrap();
    }
    let of_wrong = nodes[2].id();
    let mut led = Vec::new();
    for key in &keys {
        if client.owners(key).await[0] == of_wrong {
            led.push(key);
        }
    }
    assert!((1..keys.len()).contains(&led.len()), "{}", led.len());
    let all: Vec<&TestNode> = nodes.iter().collect();
    for key in &keys {
        eventually("no node remembers the key", async || {
            remember(&all, key).await == 0
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn hints_reach_the_owners_although_clocks_have_jumped_by_a_year() {
    let mut nodes = cluster(5).await;
    let owners = nodes[0].client().owners("k").await;
    let is_owner = |node: &TestNode| owners.contains(&node.id());
    let (mut owners, mut fallbacks): (Vec<TestNode>, Vec<TestNode>) =
        nodes.drain(..).partition(is_owner);
    for node in &mut owners {
        node.kill().await;
    }
    let client = fallbacks[0].client();
    eventually("the fallbacks acknowledge the write", async || {
        client.put("k", "v", b"").await.is_ok()
    })
    .await;
    for node in &mut fallbacks {
        node.kill().await;
        node.ahead = YEAR;
    }
    for node in fallbacks.iter_mut().chain(&mut owners) {
        node.restart().await.unwrap();
    }
    for owner in &owners {
        eventually("every owner has the value", async || {
            bodies(&owner.client().own("k").await.values).contains(&"v".to_owned())
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_was_held_while_the_clock_was_wrong_is_not_old_once_it_is_right() {
    let mut nodes = cluster(4).await;
    let owners = nodes[0].client().owners("k").await;
    let is_owner = |node: &TestNode| owners.contains(&node.id());
    let (mut owners, fallbacks): (Vec<TestNode>, Vec<TestNode>) =
        nodes.drain(..).partition(is_owner);
    let fallback = &fallbacks[0];
    for owner in &owners {
        owner.adjust_clock(YEAR);
    }
    let is_wrong = async || warnings(fallback).await.join("; ").contains("clock");
    eventually("the fallback knows that its clock is behind", is_wrong).await;
    let away = owners.pop().unwrap();
    let target = away.id();
    drop(away);
    eventually("the fallback holds a write", async || {
        let _ = owners[0].client().put("k", "v", b"").await;
        !fallback.client().own("k").await.values.is_empty()
    })
    .await;
    fallback.adjust_clock(YEAR);
    eventually("its clock is right", async || !is_wrong().await).await;
    let held = fallback.client().admin().hints(HintsRequest {}).await;
    let held = held.unwrap().into_inner().targets;
    assert_eq!(held.len(), 1, "{held:?}");
    assert_eq!((held[0].target.as_str(), held[0].count), (&*target, 1));
    assert!(held[0].oldest_ms < Some(3_600_000), "{held:?}");
}
