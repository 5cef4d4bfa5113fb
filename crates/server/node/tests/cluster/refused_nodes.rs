//! A node that cannot join is told why.

use dynamokv_testkit::{TestNode, config};

#[tokio::test(start_paused = true)]
async fn a_second_node_with_the_same_id_is_refused() {
    let mut founder = config("n1");
    founder.bootstrap = true;
    founder.id = Some("00000000000000a1".into());
    let first = TestNode::start(founder).await;
    let mut former_self = config("twin");
    former_self.id = Some("00000000000000a1".into());
    former_self.seeds = vec![first.address().to_owned()];
    let former_self = TestNode::start(former_self).await;
    let reason = former_self.ended().await;
    assert!(reason.to_string().contains("id"), "{reason}");
    assert_eq!(first.client().ring(None).await.shares.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_with_another_cluster_name_is_refused() {
    let mut founder = config("n1");
    founder.bootstrap = true;
    let first = TestNode::start(founder).await;
    let mut stranger = config("stranger");
    stranger.cluster = "another".into();
    stranger.seeds = vec![first.address().to_owned()];
    let stranger = TestNode::start(stranger).await;
    let reason = stranger.ended().await;
    assert!(reason.to_string().contains("another name"), "{reason}");
    assert_eq!(first.client().ring(None).await.shares.len(), 1);
}
