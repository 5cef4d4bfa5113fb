//! A replica that was down gets the writes that it has missed, without a read.

use dynamokv::NodeConfig;
use dynamokv::rpc::pb::HintsRequest;

use dynamokv_testkit::{bodies, by_tier, cluster, cluster_with, eventually, memory};

#[tokio::test(start_paused = true)]
async fn a_restarted_node_gets_its_hints() {
    let mut nodes = cluster(4).await;
    let away = nodes[1].id();
    nodes[1].kill().await;
    let client = nodes[0].client();
    let keys: Vec<String> = (0..50).map(|n| format!("hinted-{n}")).collect();
    for key in &keys {
        // Until the crash is detected, a put may be forwarded to the dead node.
        eventually("the put is acknowledged", async || {
            client.put(key, "v", b"").await.is_ok()
        })
        .await;
    }
    let mut held = 0;
    for node in nodes.iter().filter(|node| node.config.name != "n2") {
        held += node.client().hints().await;
    }
    assert!(held > 0, "nobody holds anything for the crashed node");
    nodes[1].restart().await.unwrap();
    let back = nodes[1].client();
    let mut owned = 0;
    for key in &keys {
        if client.owners(key).await.contains(&away) {
            owned += 1;
            // The node's own copy, which no read has repaired.
            eventually(&format!("{key} is on the node's own disk"), async || {
                bodies(&back.own(key).await.values) == ["v"]
            })
            .await;
        }
    }
    assert!(owned > 10, "only {owned} of 50 keys belong to the node");
    for node in &nodes {
        eventually("no hint is left", async || node.client().hints().await == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn more_than_hints_max_hints_are_delivered_as_whole_ranges() {
    let keys = by_tier(60, 200_u32);
    let few = |_, config: &mut NodeConfig| {
        config.hints_max = 5;
        memory()
    };
    let mut nodes = cluster_with(4, few).await;
    let away = nodes[1].id();
    nodes[1].kill().await;
    let client = nodes[0].client();
    for n in 0..keys {
        eventually("the put is acknowledged", async || {
            client.put(&format!("key-{n}"), "v", b"").await.is_ok()
        })
        .await;
    }
    let mut ranges = 0;
    for node in nodes.iter().filter(|node| node.config.name != "n2") {
        let hints = node.client().admin().hints(HintsRequest {}).await.unwrap();
        // A slow owner may count as down for a moment, and then gets hints too.
        let targets = hints.into_inner().targets;
        for held in targets.iter().filter(|held| held.target == away) {
            assert!(held.count <= 5 && held.oldest_ms.is_some());
            ranges += held.dirty_ranges;
        }
    }
    assert!(ranges > keys / 10, "only {ranges} ranges are held");
    nodes[1].restart().await.unwrap();
    for node in &nodes {
        eventually("nothing is held any more", async || {
            node.client().hints().await == 0
        })
        .await;
    }
    for n in 0..keys {
        let key = format!("key-{n}");
        let owners = client.owners(&key).await;
        for node in &nodes {
            // The nodes' own copies. The fallbacks have deleted theirs.
            let own = bodies(&node.client().own(&key).await.values);
            assert_eq!(own.len(), usize::from(owners.contains(&node.id())), "{key}");
        }
    }
    let mut delivered = 0;
    for node in nodes.iter().filter(|node| node.config.name != "n2") {
        let hints = node.client().admin().hints(HintsRequest {}).await.unwrap();
        for of in hints.into_inner().targets {
            assert_eq!(of.oldest_ms, None);
            assert!(of.last_delivery_ms.is_some());
            if of.target == away {
                delivered += of.delivered;
            }
        }
    }
    assert!(
        delivered > u64::from(keys) / 2,
        "only {delivered} objects were delivered"
    );
}

#[tokio::test(start_paused = true)]
async fn a_hint_that_cannot_be_delivered_stays_durable_until_it_can() {
    let mut nodes = cluster(4).await;
    let away = nodes[1].id();
    nodes[1].kill().await;
    let client = nodes[0].client();
    let mut keys = (0..).map(|n| format!("hinted-{n}"));
    let key = loop {
        let key = keys.next().unwrap();
        if client.owners(&key).await.contains(&away) {
            break key;
        }
    };
    eventually("the put is acknowledged", async || {
        client.put(&key, "v", b"").await.is_ok()
    })
    .await;
    let mut holder = None;
    eventually("somebody holds the hint", async || {
        for (index, node) in nodes.iter().enumerate().filter(|(index, _)| *index != 1) {
            if node.client().own(&key).await.marked {
                holder = Some(index);
            }
        }
        holder.is_some()
    })
    .await;
    let holder = holder.unwrap();
    nodes[holder].kill().await;
    nodes[holder].restart().await.unwrap();
    assert!(
        nodes[holder].client().own(&key).await.marked,
        "the hint outlived its holder's crash"
    );
    nodes[1].restart().await.unwrap();
    let back = nodes[1].client();
    eventually("the hint is delivered", async || {
        bodies(&back.own(&key).await.values) == ["v"]
    })
    .await;
    eventually("and then let go", async || {
        !nodes[holder].client().own(&key).await.marked
    })
    .await;
}
