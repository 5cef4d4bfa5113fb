//! Changes of the members, and stores that are lost.

use std::time::Duration;

use dynamokv_coordinator::replication::SetupError;
use futures_util::future::{join_all, try_join_all};
use tokio::time::timeout;

use crate::cluster::*;

const KEYS: u64 = 30;

async fn filled(members: &[&'static str]) -> Cluster {
    let cluster = Cluster::found(members).await;
    let node = &cluster.nodes[members[0]];
    try_join_all((0..KEYS).map(|key| node.put(key, [1].into())))
        .await
        .unwrap();
    cluster.until(|node| node.drain().is_empty()).await;
    cluster
}

#[track_caller]
fn assert_all_owners_have_their_keys(cluster: &Cluster) {
    for key in 0..KEYS {
        assert_eq!(cluster.copies(key), vec![Set::from([1]); 3], "key {key}");
    }
}

#[tokio::test(start_paused = true)]
async fn more_members_fail_reads_until_they_have_rebalanced() {
    let mut cluster = filled(&NAMES[..3]).await;
    cluster.restart(&NAMES, &NAMES).await;
    for key in 0..KEYS {
        let error = cluster.nodes["g"].get(key).await.unwrap_err();
        assert!(error.to_string().contains("rebalance"), "{error}");
    }

    cluster.rebalance().await;
    assert_all_owners_have_their_keys(&cluster);

    cluster.restart(&NAMES, &NAMES).await;
    assert_all_owners_have_their_keys(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_empty_or_of_another_node_is_refilled() {
    let members = &NAMES[..5];
    let mut cluster = filled(members).await;
    cluster.crash("a");
    cluster.crash("b");
    cluster.disks.remove("a");
    cluster.disks.insert("b", cluster.disks["c"].image(0));

    cluster.restart(&["a", "b"], members).await;
    cluster.rebalance().await;
    assert_all_owners_have_their_keys(&cluster);
}

#[tokio::test(start_paused = true)]
async fn new_members_find_the_leavers_after_the_only_old_one_has_finished() {
    let mut cluster = filled(&NAMES[..4]).await;
    cluster.restart(&NAMES, &NAMES[3..]).await;

    cluster.nodes["d"].rebalance().await.unwrap();
    cluster.restart(&NAMES, &NAMES[3..]).await;
    cluster.rebalance().await;
    assert_all_owners_have_their_keys(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_is_named_and_can_be_left_out() {
    let mut cluster = filled(&NAMES[..4]).await;
    cluster.crash("a");
    cluster.restart(&NAMES[1..5], &NAMES[1..5]).await;

    let node = &cluster.nodes["e"];
    let errors = async || {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let reads = join_all((0..20_u64).map(|key| node.get(key))).await;
        let errors = reads.into_iter().map(|read| read.unwrap_err().to_string());
        errors.collect::<String>()
    };

    let (rebalanced, meanwhile) = tokio::join!(node.rebalance(), errors());
    assert!(matches!(rebalanced, Err(SetupError::Source { name, .. }) if name == "a"));
    assert!(meanwhile.contains(r#"waits for ["a"]"#), "{meanwhile}");

    let afterwards = errors().await;
    assert!(afterwards.contains("call `rebalance`"), "{afterwards}");
    assert!(!afterwards.contains("waits for"), "{afterwards}");

    for node in cluster.nodes.values() {
        node.rebalance_without(&["a"]).await.unwrap();
    }
    assert_all_owners_have_their_keys(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_read_has_all_acknowledged_writes_or_fails_whatever_lists_the_nodes_have() {
    let mut answered = 0;
    let mut failed = 0;

    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);

        // Few lists, so that clusters return to former ones. All have the node "a".
        let lists = [3, 4, 5].map(|others| {
            let mut list = random.choose_multiple(NAMES[1..].iter().copied(), others);
            list.push("a");
            list
        });
        let mut cluster = Cluster::found(&lists[0]).await;
        let mut acknowledged = vec![Set::new(); 8];

        for round in 0..8 {
            // Not every node gets the list, and not every rebalancing ends.
            let count = random.choice([4, 7, 7]).unwrap();
            let restarted = random.choose_multiple(NAMES, count);
            cluster
                .restart(&restarted, random.choice(&lists).unwrap())
                .await;
            let attempts = cluster
                .nodes
                .values()
                .map(|node| timeout(Duration::from_millis(random.u64(..100)), node.rebalance()));
            join_all(attempts).await;

            for (key, numbers) in (0_u64..).zip(&mut acknowledged) {
                let node = random.choice(cluster.nodes.values()).unwrap();
                match node.get(key).await.map(Option::unwrap_or_default) {
                    Ok(read) => {
                        assert!(read.is_superset(numbers), "seed {seed}: {read:?}");
                        answered += usize::from(!numbers.is_empty());
                    }
                    Err(_) => failed += 1,
                }
                if node.put(key, [round].into()).await.is_ok() {
                    numbers.insert(round);
                }
            }
        }

        cluster.restart(&NAMES, &lists[1]).await;
        cluster.rebalance().await;
        for (key, numbers) in (0_u64..).zip(&acknowledged) {
            let read = cluster.nodes["a"].get(key).await.unwrap();
            assert!(read.unwrap_or_default().is_superset(numbers), "seed {seed}");
        }
    }

    assert!(
        answered > 200 && failed > 200,
        "{answered} answered, {failed} failed"
    );
}

#[tokio::test(start_paused = true)]
async fn all_members_can_be_replaced_at_once() {
    let mut cluster = filled(&NAMES[..4]).await;
    cluster.leavers = NAMES[..4].into();
    cluster.restart(&NAMES, &NAMES[4..]).await;

    cluster.rebalance().await;
    assert_all_owners_have_their_keys(&cluster);
}
