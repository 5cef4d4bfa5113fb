//! Dead members, dead joiners and lost disks. `settle` checks that no acknowledged write is lost.

use std::time::Duration;

use dynamokv_compose::{Cart, Result};
use dynamokv_coordinator::Error;
use dynamokv_gossip::{Stage, Status};
use dynamokv_handoff::outbox;
use dynamokv_handoff::store::Error::Request;
use dynamokv_handoff::store::{self, Config, Departure};
use dynamokv_ring::NodeId;
use dynamokv_testkit::by_tier;
use dynamokv_vclock::CausalContext;
use tokio::time::{advance, sleep, timeout};

use crate::cluster::{Cluster, Name, address};
use crate::pipes::Pipes;
use crate::{MINUTE, NAMES, check_read, next_change, reach, scenes};

/// Virtual time in which a change gets as far as it can.
const A_WHILE: Duration = Duration::from_secs(3);

pub(crate) async fn cluster_of(count: usize) -> Result<Cluster<Pipes>> {
    let mut cluster = Cluster::new(Pipes::default());
    scenes::replicate(&mut cluster).await?;
    for name in &NAMES[3..count] {
        cluster.start(name).await?;
    }
    cluster.settle().await?;
    Ok(cluster)
}

/// Writes some carts. The others reach a new owner only if they are moved there.
pub(crate) async fn write(cluster: &mut Cluster<Pipes>, item: &str) -> Result<()> {
    for number in 0..8 {
        cluster.add("lima", &format!("cart {number}"), item).await?;
    }
    Ok(())
}

/// Starts a removed node on its old disk, and checks that it stops.
async fn check_refused(cluster: &mut Cluster<Pipes>, name: Name) -> Result<()> {
    cluster.start(name).await?;
    sleep(A_WHILE).await;

    let node = &cluster.nodes[name];
    assert_eq!(timeout(MINUTE, node.departed()).await?, Departure::Removed);
    assert!(matches!(
        node.ready(MINUTE).await,
        Err(store::Error::Departed(_))
    ));
    assert!(matches!(
        node.read("cart 0").await,
        Err(Request(Error::NotMember))
    ));
    let mut members = node.members().into_iter();
    assert!(members.all(|member| member.id != node.view().me || member.status == Status::Removing));
    cluster.crash(name);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn two_of_five_fail_and_are_removed_one_after_the_other() -> Result<()> {
    let mut cluster = cluster_of(5).await?;
    for dead in ["oslo", "pune"].map(|name| cluster.crash(name)) {
        write(&mut cluster, &format!("before {dead}")).await?;
        cluster.nodes["lima"].remove(dead).await?;
        sleep(A_WHILE).await;
    }
    cluster.settle().await?;
    check_refused(&mut cluster, "oslo").await
}

#[tokio::test(start_paused = true)]
async fn a_removal_survives_a_second_node_down_at_each_stage() -> Result<()> {
    let mut cluster = cluster_of(5).await?;
    let change = next_change(&cluster);
    let dead = cluster.crash("oslo");
    cluster.nodes["cork"].remove(dead).await?;

    for stage in Stage::ALL {
        reach(&cluster.nodes["cork"], change, stage).await?;
        cluster.crash("cork");
        write(&mut cluster, &stage.to_string()).await?;
        cluster.start("cork").await?;
    }
    cluster.settle().await
}

#[tokio::test(start_paused = true)]
async fn a_removal_survives_a_crash_of_all_nodes() -> Result<()> {
    let mut cluster = cluster_of(3).await?;
    let dead = cluster.crash("oslo");
    cluster.crash("pune");
    cluster.nodes["lima"].remove(dead).await?;

    // After the second crash, no node remembers that oslo has left.
    for _ in 0..2 {
        cluster.nodes.clear();
        cluster.start("lima").await?;
        cluster.start("pune").await?;
        cluster.settle().await?;
    }
    check_refused(&mut cluster, "oslo").await
}

#[tokio::test(start_paused = true)]
async fn a_joiner_that_dies_at_any_stage_is_removed() -> Result<()> {
    for &stage in by_tier::<&[Stage]>(&[Stage::Streamed], &Stage::ALL) {
        let mut cluster = cluster_of(3).await?;
        let change = next_change(&cluster);
        cluster.start("cork").await?;
        reach(&cluster.nodes["cork"], change, stage).await?;

        let dead = cluster.crash("cork");
        write(&mut cluster, "salt").await?;
        cluster.nodes["oslo"].remove(dead).await?;

        reach(&cluster.nodes["oslo"], change + 1, stage).await?;
        cluster.crash("oslo");
        write(&mut cluster, "pepper").await?;
        cluster.start("oslo").await?;
        cluster.start("faro").await?;
        cluster.settle().await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_removed_joiner_does_not_serve_what_it_has_not_copied() -> Result<()> {
    let stages = [Stage::ReadNew, Stage::Finished];
    for &stage in &stages[..by_tier(1, 2)] {
        let mut cluster = cluster_of(3).await?;
        let change = next_change(&cluster);

        // While a member is down, the joiner enters no stage.
        cluster.crash("oslo");
        cluster.start("cork").await?;
        reach(&cluster.nodes["lima"], change, Stage::Announced).await?;
        let dead = cluster.crash("cork");
        cluster.nodes["lima"].remove(dead).await?;
        cluster.start("oslo").await?;

        // Without oslo the changes wait, with cork in a ring.
        reach(&cluster.nodes["lima"], change, stage).await?;
        cluster.crash("oslo");
        check_refused(&mut cluster, "cork").await?;

        cluster.start("oslo").await?;
        cluster.settle().await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_transfer_goes_on_when_its_source_is_removed() -> Result<()> {
    let mut cluster = cluster_of(3).await?;
    let change = next_change(&cluster);
    cluster.start("cork").await?;
    let cork = &cluster.nodes["cork"];
    while scenes::carts_on(cork)? == 0 {
        advance(Duration::from_millis(1)).await;
    }

    let dead = cluster.crash("oslo");
    cluster.nodes["lima"].remove(dead).await?;
    reach(&cluster.nodes["cork"], change, Stage::Streamed).await?;
    cluster.check_disk("cork")?;
    cluster.settle().await
}

/// Starts an empty disk, baku, with the address and the role of the first node. Returns the old id.
async fn lose_first_disk(cluster: &mut Cluster<Pipes>, seeds: &[Name]) -> Result<NodeId> {
    let address = |name: &Name| address(&cluster.nodes[name]);
    let mut settings = Config::new(
        "compose",
        address(&"oslo"),
        seeds.iter().map(address).collect(),
    );
    settings.bootstrap = true;

    let lost = cluster.crash("oslo");
    sleep(Duration::from_millis(1)).await;
    cluster.start_with("baku", settings).await?;
    Ok(lost)
}

/// Checks that no node misses a cart. A read may fail.
async fn check_never_absent(cluster: &Cluster<Pipes>) {
    for (name, node) in &cluster.nodes {
        for key in cluster.carts.keys().take(8) {
            let read = node.read(key).await;
            assert!(
                !read.is_ok_and(|read| read.siblings.is_empty()),
                "{key} at {name}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_disk_is_replaced_in_spite_of_further_crashes() -> Result<()> {
    let cases = [(3, "baku"), (5, "pune")];
    for &(count, victim) in &cases[..by_tier(1, 2)] {
        let mut cluster = cluster_of(count).await?;
        let change = next_change(&cluster);
        let lost = lose_first_disk(&mut cluster, &NAMES[..3]).await?;
        check_never_absent(&cluster).await;
        cluster.nodes["lima"].remove(lost).await?;

        for stage in Stage::ALL {
            reach(&cluster.nodes[victim], change, stage).await?;
            cluster.crash(victim);
            check_never_absent(&cluster).await;
            write(&mut cluster, &stage.to_string()).await?;
            cluster.start(victim).await?;
        }
        cluster.settle().await?;

        // With the version of a write of the lost disk, one of the two values would vanish.
        let baku = &cluster.nodes["baku"];
        for key in cluster.carts.keys() {
            check_read(&cluster, "baku", key).await?;
            let tea = outbox::encoding::encode(&Cart {
                items: ["tea".to_owned()].into(),
            })?;
            baku.write(key, Some(tea.into()), CausalContext::new())
                .await?;
            let found = baku.get::<Cart>(key).await?.unwrap().items;
            assert!(found.contains("bread") && found.contains("tea"), "{key}");
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_empty_founder_without_seeds_does_not_start() -> Result<()> {
    let mut cluster = cluster_of(3).await?;
    let refusal = lose_first_disk(&mut cluster, &[]).await.unwrap_err();
    assert!(
        refusal
            .to_string()
            .starts_with("bootstrap: needs another node"),
        "{refusal}"
    );
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn neither_a_live_node_nor_a_majority_is_removed() -> Result<()> {
    let mut cluster = cluster_of(3).await?;
    let live = cluster.nodes["oslo"].view().me;
    assert!(cluster.nodes["lima"].remove(live).await.is_err());

    // A node that has just started has heard from no other.
    cluster.crash("lima");
    cluster.start("lima").await?;
    assert!(cluster.nodes["lima"].remove(live).await.is_err());

    let [oslo, pune] = ["oslo", "pune"].map(|name| cluster.crash(name));
    cluster.nodes["lima"].remove(oslo).await?;
    assert!(cluster.nodes["lima"].remove(pune).await.is_err());

    cluster.start("pune").await?;
    cluster.settle().await
}
