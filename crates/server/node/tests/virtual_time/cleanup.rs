//! A former owner keeps its copy until each new owner has one.

use std::sync::atomic::Ordering;

use dynamokv::rpc::pb::LeaveRequest;
use dynamokv::storage::ObjectKey;

use super::cluster::{Network, members, put, until};

#[tokio::test(start_paused = true)]
async fn a_copy_with_a_hint_for_one_owner_is_also_kept_for_an_absent_one() {
    let key = ObjectKey::new("default", "key").unwrap();
    let network = Network::with_default_times();
    let mut nodes = members(3, &network).await;
    let view = nodes[0].view();
    nodes.sort_by_key(|node| !view.stores(node.id(), key.token()));
    let [leaver, behind, _, absent] = &nodes;

    // Without a fallback, the coordinator keeps the hint for the owner that misses the write.
    network.keeps_hints.store(true, Ordering::Relaxed);
    *network.apart.lock() = [behind.id(), absent.id()].into();
    put(leaver, &key, "value").await;
    until(async || leaver.hints().unwrap() == 1).await;

    *network.apart.lock() = [absent.id()].into();
    until(async || !leaver.view().live.contains(&absent.id())).await;
    leaver.service().leave(LeaveRequest {}).await.unwrap();
    until(async || !leaver.view().has_member(leaver.id())).await;
    until(async || leaver.hints().unwrap() == 2).await;

    network.keeps_hints.store(false, Ordering::Relaxed);
    until(async || leaver.hints().unwrap() == 1).await;
    assert!(leaver.store().get(&key).unwrap().is_some());
}
