//! What commands tell an operator while the replicas of a key have full disks.

use std::sync::Arc;

use dynamokv::storage::{Family, FaultEngine};
use dynamokv_testkit::{cluster_with, eventually};

use crate::keyspaces::stderr;
use crate::program::Dynamokv;

#[tokio::test(flavor = "multi_thread")]
async fn locate_and_clear_warn_of_writes_that_replicas_lack() {
    let disks = [(); 5].map(|()| FaultEngine::new(Family::CLUSTER));
    let mut nodes = cluster_with(5, |number, _| Arc::new(disks[number - 1].clone())).await;
    let shell = Dynamokv::through([nodes[0].address()]);

    // The three replicas are listed first, and then the fallbacks.
    let copies = shell.json(&["locate", "cart"]).await["copies"].take();
    let places = [0, 1, 2, 3].map(|row| {
        let mut ids = nodes.iter().map(|node| node.id());
        ids.position(|id| copies[row]["node"] == id).unwrap()
    });
    let set_full = |full| places[..3].iter().for_each(|at| disks[*at].set_full(full));

    set_full(true);
    let fallback = nodes[places[3]].client();
    let refused = fallback.put("cart", "tea", b"").await.unwrap_err();
    assert!(refused.message().contains("is full"), "{refused}");

    let replica = Dynamokv::through([nodes[places[0]].address()]);
    let clear_warns = async || {
        let preview = stderr(&replica, "keyspace clear default --dry-run", 0).await;
        preview.contains("much larger")
    };
    eventually("clear warns", async || clear_warns().await).await;
    set_full(false);
    eventually("clear does not warn", async || !clear_warns().await).await;

    // Only with its replicas down does a key live on fallbacks alone.
    let shell = Dynamokv::through([nodes[places[3]].address()]);
    let locate_warns = async || {
        shell
            .text(&["locate", "cart"])
            .await
            .contains("reads can miss")
    };
    for at in &places[..3] {
        nodes[*at].stop().await;
    }
    let is_written = async || fallback.put("cart", "tea", b"").await.is_ok();
    eventually("fallbacks take the write", is_written).await;
    assert!(locate_warns().await);

    for at in &places[..3] {
        nodes[*at].restart().await.unwrap();
    }
    eventually("locate does not warn", async || !locate_warns().await).await;
}
