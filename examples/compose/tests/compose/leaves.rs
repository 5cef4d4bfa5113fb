//! Nodes that leave. `settle` checks that no acknowledged write is lost.

use std::time::Duration;

use dynamokv_compose::Result;
use dynamokv_gossip::{ChangeError, Stage};
use dynamokv_handoff::store::{Departure, Error};
use tokio::time::{sleep, timeout};

use crate::cluster::{address, ensure, eventually};
use crate::losses::{cluster_of, write};
use crate::{MINUTE, next_change, reach};

#[tokio::test(start_paused = true)]
async fn a_leave_survives_crashes_of_the_leaver() -> Result<()> {
    let mut cluster = cluster_of(4).await?;
    let change = next_change(&cluster);
    let left = cluster.nodes["oslo"].leave(Duration::ZERO).await;
    assert!(matches!(left, Err(Error::Waiting(_))), "{left:?}");

    for stage in &Stage::ALL[..5] {
        reach(&cluster.nodes["oslo"], change, *stage).await?;
        cluster.crash("oslo");
        write(&mut cluster, &stage.to_string()).await?;
        cluster.start("oslo").await?;
    }

    assert_eq!(
        timeout(MINUTE, cluster.nodes["oslo"].departed()).await?,
        Departure::Left
    );
    cluster.crash("oslo");
    cluster.settle().await
}

#[tokio::test(start_paused = true)]
async fn a_leave_names_the_member_that_it_waits_for_and_delivers_its_hints() -> Result<()> {
    let mut cluster = cluster_of(4).await?;
    let down = cluster.crash("pune");
    write(&mut cluster, "salt").await?;
    eventually(async || ensure(cluster.hints()? > 0, "no hint")).await?;

    let waiting = cluster.nodes["lima"]
        .leave(MINUTE)
        .await
        .unwrap_err()
        .to_string();
    assert!(waiting.contains(&format!("node {down} at ")), "{waiting}");

    cluster.start("pune").await?;
    cluster.nodes["lima"].leave(MINUTE).await?;
    let hints = cluster.nodes["lima"].coordinator().replica().hints();
    assert!(hints.held(down)?.is_empty());
    cluster.crash("lima");
    cluster.settle().await
}

#[tokio::test(start_paused = true)]
async fn a_leave_keeps_a_quorum_of_members() -> Result<()> {
    let mut cluster = cluster_of(3).await?;
    cluster.nodes["oslo"].leave(MINUTE).await?;
    cluster.crash("oslo");
    cluster.settle().await?;

    // A program that has crashed just then learns it at its next start.
    cluster.start("oslo").await?;
    sleep(MINUTE).await;
    cluster.nodes["oslo"].leave(MINUTE).await?;

    let refused = cluster.nodes["lima"].leave(MINUTE).await;
    assert!(matches!(
        refused,
        Err(Error::Change(ChangeError::TooFewMembers(2)))
    ));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn members_find_each_other_again_without_their_seeds() -> Result<()> {
    let mut cluster = cluster_of(3).await?;
    let addresses = ["oslo", "lima", "pune"].map(|name| (name, address(&cluster.nodes[name])));
    cluster.nodes.clear();
    sleep(MINUTE).await;

    for (name, address) in addresses {
        let mut config = cluster.config();
        config.address = address;
        config.seeds.clear();
        cluster.start_with(name, config).await?;
    }
    cluster.settle().await
}
