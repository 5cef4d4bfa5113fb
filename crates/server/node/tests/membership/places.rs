//! A restart with another zone or weight in the settings.

use dynamokv::rpc::pb::SetPlaceRequest;
use dynamokv_testkit::{TestNode, cluster_with, eventually, memory};

/// Returns the zone and weight that the node requests, and whether it reports its setting `zone`.
async fn restart_with(node: &mut TestNode, zone: &str, weight: u32) -> (String, u32, bool) {
    node.stop().await;
    node.config.zone = zone.to_owned();
    node.config.weight = weight.try_into().unwrap();
    node.restart().await.unwrap();
    eventually("it is ready", async || node.client().status().await.ready).await;

    let gossip = node.parts().gossip();
    let member = gossip.with(|gossip| gossip.local().member());
    let is_reported = node.client().has_problem("zone").await;
    (member.zone.to_string(), member.weight.get(), is_reported)
}

#[tokio::test(start_paused = true)]
async fn a_restart_neither_founds_a_zone_nor_drops_one() {
    let mut nodes = cluster_with(3, |number, config| {
        config.zone = if number == 1 { "east" } else { "west" }.to_owned();
        memory()
    })
    .await;
    let node = &mut nodes[2];

    let kept = ("west".to_owned(), 100, true);
    assert_eq!(restart_with(node, "default", 100).await, kept);
    assert_eq!(restart_with(node, "north", 200).await, kept);

    let order = SetPlaceRequest {
        weight: None,
        zone: Some("north".to_owned()),
    };
    node.client().admin().set_place(order).await.unwrap();
    assert!(!node.client().has_problem("zone").await);
    assert_eq!(
        restart_with(node, "north", 200).await,
        ("north".to_owned(), 100, false)
    );

    assert_eq!(
        restart_with(node, "east", 50).await,
        ("east".to_owned(), 50, false)
    );
}
