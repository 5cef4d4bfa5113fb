//! Six scenes, each of which checks what it prints.

use dynamokv_compose::{Node, Result, Transport};
use dynamokv_coordinator::Bytes;
use dynamokv_ring::TokenRange;
use dynamokv_vclock::CausalContext;

use crate::cart;
use crate::cluster::{Cluster, ensure, eventually};

const CARTS: usize = 60;

pub(crate) async fn play(mut cluster: Cluster<impl Transport>) -> Result<()> {
    replicate(&mut cluster).await?;
    join(&mut cluster).await?;
    fail(&mut cluster).await?;
    recover(&mut cluster).await?;
    replace(&mut cluster).await?;
    merge_siblings(&cluster).await
}

pub(crate) async fn replicate(cluster: &mut Cluster<impl Transport>) -> Result<()> {
    for name in ["oslo", "lima", "pune"] {
        cluster.start(name).await?;
    }
    cluster.settle().await?;

    for number in 0..CARTS {
        cluster.add("oslo", &key(number), "bread").await?;
    }
    cluster.settle().await?;

    println!("replicate  oslo, lima and pune each have all {CARTS} carts");
    Ok(())
}

async fn join(cluster: &mut Cluster<impl Transport>) -> Result<()> {
    cluster.start("cork").await?;

    // Half of the carts get no write, so they reach cork only if they are moved there.
    let mut writes = 0;
    eventually(async || {
        writes += 1;
        let item = format!("apple {writes}");
        cluster
            .add("lima", &key(writes % (CARTS / 2)), &item)
            .await?;
        ensure(cluster.is_joined(), "cork has not joined")
    })
    .await?;
    cluster.settle().await?;

    let share = carts_on(&cluster.nodes["cork"])?;
    ensure(0 < share && share < CARTS, "cork has no share of the carts")?;

    println!("join       cork took {share} carts during {writes} writes; each cart has 3 copies");
    Ok(())
}

async fn fail(cluster: &mut Cluster<impl Transport>) -> Result<()> {
    let missed = carts_on(&cluster.nodes["oslo"])? as u64;
    cluster.crash("oslo");

    for number in 0..CARTS {
        cluster.add("pune", &key(number), "milk").await?;
    }
    eventually(async || ensure(cluster.hints()? >= missed, "hints are missing")).await?;

    println!("fail       oslo crashed; all carts were written, with hints for its {missed}");
    Ok(())
}

async fn recover(cluster: &mut Cluster<impl Transport>) -> Result<()> {
    cluster.start("oslo").await?;
    cluster.settle().await?;

    println!("recover    oslo is back and has every write; no hint is left");
    Ok(())
}

async fn replace(cluster: &mut Cluster<impl Transport>) -> Result<()> {
    let lost = cluster.crash("pune");
    cluster.start("faro").await?;
    cluster.nodes["lima"].remove(lost).await?;
    cluster.settle().await?;

    println!("replace    pune lost its disk and faro took its place; each cart has 3 copies");
    Ok(())
}

async fn merge_siblings(cluster: &Cluster<impl Transport>) -> Result<()> {
    // Neither write has seen the other.
    for (name, item) in [("oslo", "tea"), ("cork", "jam")] {
        let put = || cluster.nodes[name].put("family", Some(item.into()), CausalContext::new());
        eventually(async || Ok(put().await?)).await?;
    }
    let lima = &cluster.nodes["lima"];
    eventually(async || check_siblings(lima, &["jam", "tea"]).await).await?;

    eventually(async || {
        let add_rice = |siblings: &[Bytes]| cart::with_item(siblings, "rice");
        lima.update("family", add_rice).await?;
        check_siblings(&cluster.nodes["faro"], &["jam\nrice\ntea"]).await
    })
    .await?;

    println!("merge      the siblings jam and tea became one cart: jam, rice, tea");
    Ok(())
}

async fn check_siblings(node: &Node, expected: &[&str]) -> Result<()> {
    let mut found = node.get("family").await?.siblings;
    found.sort();
    ensure(
        found == expected,
        &format!("the siblings are {found:?}, not {expected:?}"),
    )
}

fn key(number: usize) -> String {
    format!("cart {number}")
}

pub(crate) fn carts_on(node: &Node) -> Result<usize> {
    let page = node
        .store()
        .scan(TokenRange::ALL, None, CARTS, usize::MAX)?;
    Ok(page.entries.len())
}
