//! Two clients write at the same time. Both writes are kept, and a merge resolves them.

use super::all_copies;
use crate::client::{Put, texts};
use crate::cluster::Cluster;
use crate::stage::{Failure, Stage};
use dynamokv::rpc::pb::GetResponse;

pub(crate) const TITLE: &str = "Concurrent writes";
pub(crate) const IDEA: &str = "Every read returns a context: what it has seen. A write replaces what its context has seen \
    and nothing else, so two concurrent writes are both kept, as siblings, until a client merges them.";

pub(crate) async fn play(cluster: &mut Cluster, stage: &mut Stage) -> Result<(), Failure> {
    let place = cluster.locate(KEY).await?;
    let [ann, bob, _] = place.owners.as_slice() else {
        return Err(Failure::new("the key has three replicas", 3, place.shown()));
    };
    let Some(other) = place.fallbacks.first() else {
        return Err(Failure::new(
            "one node is not a replica of the key",
            "a fourth node",
            "none",
        ));
    };
    let at_ann = cluster.node(ann)?;
    let at_bob = cluster.node(bob)?;
    stage.act(format_args!(
        "put {KEY} = {FIRST:?} through {ann}; its replicas are {}",
        place.shown()
    ));
    at_ann.put(Put::new(KEY, FIRST)).await?;

    stage.act(format_args!(
        "two clients read it: Ann through {ann}, Bob through {bob}"
    ));
    let ann_saw = at_ann.get(KEY).await?;
    let bob_saw = at_bob.get(KEY).await?;
    tell(cluster, stage, &ann_saw);
    stage.same(
        "both saw the same, and got the same context",
        &ann_saw.context,
        &bob_saw.context,
    )?;

    stage.act(format_args!(
        "at the same time Ann puts {ANN:?} through {ann}, and Bob {BOB:?} through {bob}"
    ));
    let (put_ann, put_bob) = tokio::join!(
        at_ann.put(Put {
            context: ann_saw.context,
            ..Put::new(KEY, ANN)
        }),
        at_bob.put(Put {
            context: bob_saw.context,
            ..Put::new(KEY, BOB)
        }),
    );
    let coordinators = [put_ann?, put_bob?].map(|put| cluster.named(&put.coordinator));
    stage.same(
        "both are acknowledged, each coordinated by the client's node",
        [ann, bob],
        coordinators.each_ref(),
    )?;

    stage.act(format_args!(
        "a third client reads through {other}, which is not a replica of the key"
    ));
    let both = cluster.node(other)?.get(KEY).await?;
    tell(cluster, stage, &both);
    let expected = vec![ANN.to_owned(), BOB.to_owned()];
    stage.same(
        "the read returns both writes, and no longer the first",
        expected,
        texts(&both.values),
    )?;

    stage.act(format_args!(
        "it puts the union, {MERGED:?}, with the context of that read"
    ));
    let merge = Put {
        context: both.context,
        ..Put::new(KEY, MERGED)
    };
    let merged = cluster.node(other)?.put(merge).await?;
    stage.see(format_args!(
        "{} coordinated; when it was acknowledged: {}",
        cluster.named(&merged.coordinator),
        cluster.answers(&merged.answers)
    ));
    let places = std::slice::from_ref(&place);
    all_copies(
        cluster,
        stage,
        "every replica has only the merged version, with equal clocks",
        places,
        MERGED,
    )
    .await?;
    for owner in &place.owners {
        let copy = cluster.node(owner)?.own_copy(KEY).await?;
        stage.see(format_args!(
            "{owner}'s own copy has seen {}",
            cluster.named(&copy.clock)
        ));
        stage.same(
            format_args!("{owner} keeps one version and no hidden ones"),
            1,
            copy.siblings,
        )?;
    }
    stage.how(
        "dotted version vectors: each write has a dot of its own, node.epoch@counter, and each copy knows which dots it has \
         seen. A value is replaced only by a write whose context covers its dot. No wall clock is involved.",
    );
    Ok(())
}

/// Shows the values of a read with their clocks.
fn tell(cluster: &Cluster, stage: &Stage, get: &GetResponse) {
    for value in &get.values {
        let text = String::from_utf8_lossy(&value.value);
        stage.see(format_args!(
            "{text:?}, written as {}",
            cluster.named(&value.clock)
        ));
    }
    stage.see(format_args!("from {}", cluster.answers(&get.answers)));
}

const KEY: &str = "basket";
const FIRST: &str = "milk";
const ANN: &str = "milk, bread";
const BOB: &str = "milk, eggs";
const MERGED: &str = "milk, bread, eggs";
