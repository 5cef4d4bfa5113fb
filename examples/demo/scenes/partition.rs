//! The network is cut in two. Both sides write one key, and both writes are kept.

use dynamokv::rpc::pb::PutResponse;

use super::{all_copies, one_ring};
use crate::client::texts;
use crate::cluster::{Cluster, Place};
use crate::stage::{Failure, Stage};

pub(crate) const TITLE: &str = "A partition";
pub(crate) const IDEA: &str = "A put needs two nodes, and any two will do. So both sides of a \
    partition take plain writes of the same key, and no write is lost when the network heals.";

const SMALL_SIDE: [&str; 2] = ["n4", "n5"];
const FIRST: &str = "tea";
const ANN: &str = "tea, honey";
const BOB: &str = "tea, rice";
const MERGED: &str = "tea, honey, rice";

pub(crate) async fn play(cluster: &mut Cluster, stage: &mut Stage) -> Result<(), Failure> {
    stage.act("start n5");
    cluster.start("n5", Some("n1")).await?;
    one_ring(cluster, stage, "all five nodes have the same ring").await?;

    let is_on_both_sides = |place: &Place| place.has_replica("n4") && !place.has_replica("n5");
    let places = cluster.keys("list", 1, is_on_both_sides).await?;
    let key = &places[0].key;
    let ann = cluster.node("n1")?;
    let bob = cluster.node("n5")?;

    stage.act(format_args!(
        "put {key} = {FIRST:?}; its replicas are {}",
        places[0].shown()
    ));
    ann.replace(key, FIRST).await?;
    all_copies(cluster, stage, "every replica has it", &places, FIRST).await?;

    stage.act("cut the network between n1, n2, n3 and n4, n5");
    cluster.cut_off(&SMALL_SIDE)?;
    let read = bob.get(key).await?;
    stage.see(format_args!(
        "a read at n5: {}",
        cluster.answers(&read.answers)
    ));
    stage.same(
        "the side with one replica still reads the key",
        vec![FIRST.to_owned()],
        texts(&read.values),
    )?;

    for (who, node, value) in [("Ann", ann, ANN), ("Bob", bob, BOB)] {
        stage.act(format_args!(
            "{who} puts {value:?} through {}, with the default quorums",
            node.name()
        ));
        let PutResponse { answers, .. } = node.replace(key, value).await?;
        stage.see(format_args!("acknowledged: {}", cluster.answers(&answers)));
        stage.same(
            format_args!("{who}'s side reads that value, and no other"),
            vec![value.to_owned()],
            texts(&node.get(key).await?.values),
        )?;
    }

    stage.act("heal the network");
    cluster.cut_off(&[])?;
    let look = async || {
        for owner in &places[0].owners {
            let values = texts(&cluster.node(owner)?.own_copy(key).await?.values);
            if values != [ANN, BOB] {
                return Err(format!("{owner} has {values:?}"));
            }
        }
        Ok(())
    };
    let claim = "every replica has both writes as siblings, and no longer the first";
    stage
        .until(claim, format!("{:?}", [ANN, BOB]), look)
        .await?;

    stage.act(format_args!("Ann puts the union, {MERGED:?}"));
    ann.replace(key, MERGED).await?;
    all_copies(
        cluster,
        stage,
        "every replica has only the merge",
        &places,
        MERGED,
    )
    .await?;

    stage.how(
        "a sloppy quorum: where too few replicas answer, fallbacks make up R and W. Such a read says \
         that it is degraded. A put replaces only what its read has seen, so the worst result is a \
         sibling.",
    );
    Ok(())
}
