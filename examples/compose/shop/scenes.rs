//! Seven scenes, each of which checks what it prints.

use dynamokv_compose::{Cart, Node, Result};
use dynamokv_ring::TokenRange;

use crate::cluster::{Cluster, Machines, TIMEOUT, ensure, eventually, objects};

const CARTS: usize = 60;

pub(crate) async fn play(mut cluster: Cluster<impl Machines>) -> Result<()> {
    replicate(&mut cluster).await?;
    join(&mut cluster).await?;
    fail(&mut cluster).await?;
    recover(&mut cluster).await?;
    replace(&mut cluster).await?;
    merge_siblings(&cluster).await?;
    leave(&mut cluster).await
}

pub(crate) async fn replicate(cluster: &mut Cluster<impl Machines>) -> Result<()> {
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

async fn join(cluster: &mut Cluster<impl Machines>) -> Result<()> {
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

async fn fail(cluster: &mut Cluster<impl Machines>) -> Result<()> {
    let missed = carts_on(&cluster.nodes["oslo"])? as u64;
    cluster.crash("oslo");

    for number in 0..CARTS {
        cluster.add("pune", &key(number), "milk").await?;
    }
    eventually(async || ensure(cluster.hints()? >= missed, "hints are missing")).await?;

    println!("fail       oslo crashed; all carts were written, with hints for its {missed}");
    Ok(())
}

async fn recover(cluster: &mut Cluster<impl Machines>) -> Result<()> {
    cluster.start("oslo").await?;
    cluster.settle().await?;

    println!("recover    oslo is back and has every write; no hint is left");
    Ok(())
}

async fn replace(cluster: &mut Cluster<impl Machines>) -> Result<()> {
    let lost = cluster.crash("pune");
    let mut config = cluster.config();
    config.replaces = Some(lost);
    cluster.start_with("faro", config).await?;
    cluster.settle().await?;

    println!("replace    pune lost its disk and faro took its place; each cart has 3 copies");
    Ok(())
}

async fn merge_siblings(cluster: &Cluster<impl Machines>) -> Result<()> {
    // Both updates read the cart before either writes it.
    let add =
        |name, item| cluster.nodes[name].update("family", move |cart: &mut Cart| cart.add(item));
    tokio::try_join!(add("oslo", "tea"), add("cork", "jam"))?;
    add("lima", "rice").await?;

    let faro = &cluster.nodes["faro"];
    let cart: Cart = faro.get("family").await?.unwrap_or_default();
    ensure(
        cart.items.iter().eq(["jam", "rice", "tea"]),
        "an item is lost",
    )?;
    ensure(
        faro.read("family").await?.siblings.len() == 1,
        "siblings are left",
    )?;

    println!("merge      jam and tea were added at once, then rice; one cart has all three");
    Ok(())
}

async fn leave(cluster: &mut Cluster<impl Machines>) -> Result<()> {
    cluster.nodes["oslo"].leave(TIMEOUT).await?;
    ensure(
        carts_on(&cluster.nodes["oslo"])? == 0,
        "oslo has kept carts",
    )?;
    cluster.crash("oslo");
    cluster.settle().await?;

    println!("leave      oslo handed its carts over and left; each cart has 3 copies");
    Ok(())
}

fn key(number: usize) -> String {
    format!("cart {number}")
}

pub(crate) fn carts_on(node: &Node) -> Result<usize> {
    let page = objects(node).scan(TokenRange::ALL, None, CARTS, usize::MAX)?;
    Ok(page.entries.len())
}
