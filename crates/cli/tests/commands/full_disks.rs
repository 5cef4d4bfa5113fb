//! What commands tell an operator while the replicas of a key have full disks.

use std::sync::Arc;

use dynamokv::storage::{Family, FaultEngine};
use dynamokv_testkit::{cluster_with, eventually};

use crate::keyspaces::stderr;
use crate::program::Dynamokv;

#[tokio::test(flavor = "multi_thread")]
async fn locate_and_clear_warn_of_writes_that_full_replicas_lack() {
    let disks = [(); 5].map(|()| FaultEngine::new(Family::CLUSTER));
    let nodes = cluster_with(5, |number, _| Arc::new(disks[number - 1].clone())).await;
    let shell = Dynamokv::through([nodes[0].address()]);

    // The three replicas are listed first, and then the stand-ins.
    let copies = shell.json(&["locate", "cart"]).await["copies"].take();
    let places = [0, 1, 2, 3].map(|row| {
        let mut ids = nodes.iter().map(|node| node.id());
        ids.position(|id| copies[row]["node"] == id).unwrap()
    });
    let set_full = |full| places[..3].iter().for_each(|at| disks[*at].set_full(full));

    set_full(true);
    let stand_in = nodes[places[3]].client();
    stand_in.put("cart", "tea", b"").await.unwrap();

    let replica = Dynamokv::through([nodes[places[0]].address()]);
    let warnings = async || {
        let located = replica.text(&["locate", "cart"]).await;
        let preview = stderr(&replica, "keyspace clear default --dry-run", 0).await;
        [
            located.contains("reads can miss"),
            preview.contains("much larger"),
        ]
    };
    eventually("both warn", async || warnings().await == [true; 2]).await;

    set_full(false);
    eventually("neither warns", async || warnings().await == [false; 2]).await;
}
