//! The example on another engine and another transport, and under further crashes.
#![allow(clippy::unwrap_used)]

#[path = "../../shop/cluster.rs"]
mod cluster;
mod leaves;
mod losses;
mod pipes;
mod repair;
#[path = "../../shop/scenes.rs"]
mod scenes;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use dynamokv_compose::{Node, Result};
use dynamokv_coordinator::{Refusal, View};
use dynamokv_gossip::Stage;
use dynamokv_handoff::repair::{Request, Response, Transport as _};
use dynamokv_handoff::{Page, PageFetch};
use dynamokv_ring::{NodeId, PartitionId, TokenRange};
use dynamokv_rpc::{AddressBook, Envelope};
use tokio::time::{advance, timeout};

use crate::cluster::{Cluster, address, ensure, eventually, objects};
use crate::pipes::Pipes;

const NAMES: [&str; 6] = ["oslo", "lima", "pune", "cork", "faro", "baku"];
const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn the_scenes_play_on_another_engine_and_transport() -> Result<()> {
    scenes::play(Cluster::new(Pipes::default())).await
}

#[tokio::test(start_paused = true)]
async fn a_join_survives_crashes_of_the_new_node() -> Result<()> {
    crash_at_each_stage("cork").await
}

#[tokio::test(start_paused = true)]
async fn a_join_survives_crashes_of_a_member() -> Result<()> {
    crash_at_each_stage("oslo").await
}

async fn crash_at_each_stage(victim: &'static str) -> Result<()> {
    let mut cluster = Cluster::new(Pipes::default());
    scenes::replicate(&mut cluster).await?;
    let change = next_change(&cluster);
    cluster.start("cork").await?;

    for stage in Stage::ALL {
        reach(&cluster.nodes[victim], change, stage).await?;
        cluster.crash(victim);

        for number in 0..8 {
            let key = format!("cart {number}");
            cluster.add("lima", &key, &stage.to_string()).await?;
            check_read(&cluster, "pune", &key).await?;
        }
        cluster.start(victim).await?;
    }
    cluster.settle().await
}

fn next_change(cluster: &Cluster<Pipes>) -> u64 {
    cluster.nodes["lima"].view().fence.number + 1
}

/// Waits until the node is at this stage of a change, or beyond it.
async fn reach(node: &Node, change: u64, stage: Stage) -> Result<()> {
    // A sleep would let several stages pass at one instant of virtual time.
    let reached = async {
        while stage_in(&node.view(), change) < Some(stage) {
            advance(Duration::from_millis(1)).await;
        }
    };
    Ok(timeout(MINUTE, reached).await?)
}

fn stage_in(view: &View, change: u64) -> Option<Stage> {
    if view.fence.number >= change {
        return Some(Stage::Finished);
    }

    Stage::ALL.into_iter().find(|&stage| {
        view.fence.change() == change
            && view.writes == Stage::writes_to(Some(stage))
            && view.reads == Stage::reads_from(Some(stage))
            && view.next_complete == (stage >= Stage::Streamed)
    })
}

async fn check_read(cluster: &Cluster<Pipes>, through: &str, key: &str) -> Result<()> {
    let read = cluster.nodes[through].get(key).await?;
    assert_eq!(read.as_ref(), cluster.carts.get(key), "{key}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_new_node_has_its_keys_before_it_is_read() -> Result<()> {
    let mut cluster = Cluster::new(Pipes::default());
    scenes::replicate(&mut cluster).await?;
    let change = next_change(&cluster);
    cluster.start("cork").await?;

    // Later on, the cleanup of the old owners would bring the keys too.
    let cork = &cluster.nodes["cork"];
    reach(cork, change, Stage::Streamed).await?;
    cluster.check_disk("cork")
}

#[tokio::test(start_paused = true)]
async fn members_data_and_hints_survive_a_crash_of_all_nodes() -> Result<()> {
    let mut cluster = Cluster::new(Pipes::default());
    scenes::replicate(&mut cluster).await?;
    cluster.crash("pune");
    cluster.add("oslo", "cart 0", "salt").await?;
    eventually(async || ensure(cluster.hints()? > 0, "no hint")).await?;

    cluster.nodes.clear();
    cluster.start("lima").await?;
    cluster.start("oslo").await?;
    cluster.nodes["lima"].ready(MINUTE).await?;
    check_read(&cluster, "lima", "cart 0").await?;

    cluster.start("pune").await?;
    cluster.settle().await
}

#[tokio::test(start_paused = true)]
async fn any_two_nodes_take_an_update() -> Result<()> {
    let mut cluster = Cluster::new(Pipes::default());
    scenes::replicate(&mut cluster).await?;
    cluster.start("cork").await?;
    cluster.settle().await?;

    cluster.crash("oslo");
    cluster.crash("pune");
    let mut degraded = 0;
    for key in cluster.carts.clone().keys() {
        degraded += usize::from(cluster.nodes["lima"].read(key).await?.is_degraded);
        cluster.add("lima", key, "salt").await?;
    }
    assert!(degraded > 0, "no cart has lost two owners");

    cluster.start("oslo").await?;
    cluster.start("pune").await?;
    cluster.settle().await
}

/// Leads the calls for all nodes to one address.
struct OneAddress(String);

impl AddressBook for OneAddress {
    fn address_of(&self, _: NodeId) -> Option<String> {
        Some(self.0.clone())
    }

    fn envelope(&self, to: Option<NodeId>) -> Option<Envelope> {
        Some(Envelope {
            cluster: 0,
            from: NodeId(0),
            generation: 1,
            to,
        })
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_right_node_accepts_hints_and_sends_partitions() -> Result<()> {
    let pipes = Pipes::default();
    let mut cluster = Cluster::new(pipes.clone());
    scenes::replicate(&mut cluster).await?;

    let oslo = &cluster.nodes["oslo"];
    let view = oslo.view();
    let peers = pipes.peers(Arc::new(OneAddress(address(oslo))));
    let page = Page::from(objects(oslo).scan(TokenRange::ALL, None, 1, 1)?);
    let deliver = async |fence, to| {
        let hints = Request::SendHints(page.entries.clone());
        peers.call(to, fence, hints, MINUTE).await
    };

    let lima = cluster.nodes["lima"].view().me;
    assert_eq!(
        deliver(view.fence, view.me).await,
        Ok(Response::Accepted(vec![true]))
    );
    assert!(deliver(view.fence, lima).await.is_err(), "oslo is not lima");

    let mut foreign = view.fence;
    foreign.cluster ^= 1;
    assert_eq!(
        deliver(foreign, view.me).await,
        Err(Refusal::OtherCluster.into())
    );

    let fetch = PageFetch {
        partition: PartitionId(0),
        source: view.me,
        after: None,
        further: Vec::new(),
    };
    let request = fetch.request(lima, 1);
    let fetched = peers.call(view.me, view.fence, Request::FetchRange(request), MINUTE);
    assert_eq!(fetched.await, Err(Refusal::NotOwner.into()), "no join");
    Ok(())
}
