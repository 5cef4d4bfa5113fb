//! Hints under crashes and partitions, against the numbers that were acknowledged.

use dynamokv_coordinator::replication::Options;
use futures_util::future::join_all;

use crate::cluster::*;

const KEYS: usize = 4;

/// There are no reads, whose repairs could hide a lost hint.
#[tokio::test(start_paused = true)]
async fn hints_survive_crashes_and_partitions() {
    let mut hints_at_crashes = 0;

    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let members = &NAMES[..random.usize(3..=6)];
        let mut cluster = Cluster::found(members).await;
        let mut acknowledged = vec![Set::new(); KEYS];

        // A crash right after the answer may lose the copies beyond W, so one owner is enough then.
        let lets_writes_end = random.bool();
        let copies_min = if lets_writes_end { 3 } else { 1 };

        for round in 0..8 {
            let minority = random.usize(0..=members.len() / 2);
            cluster.cut_off(&random.choose_multiple(members.iter().copied(), minority));

            let writes = (round * 5..round * 5 + 5).map(|number| {
                let node = random.choice(cluster.nodes.values()).unwrap();
                let key = random.usize(..KEYS);
                let put = node.put_with(key as u64, [number].into(), Options::default().sloppy());
                async move { put.await.map(|_| (key, number)) }
            });
            for (key, number) in join_all(writes).await.into_iter().flatten() {
                acknowledged[key].insert(number);
            }

            if lets_writes_end {
                cluster.until(|node| node.drain().is_empty()).await;
            }
            for name in random.choose_multiple(members.iter().copied(), 2) {
                hints_at_crashes += cluster.nodes[name].hints_waiting();
                cluster.restart(&[name], members).await;
            }
        }

        cluster.cut_off(&[]);
        cluster
            .until(|node| node.drain().is_empty() && node.hints_waiting() == 0)
            .await;
        for (key, numbers) in (0..).zip(&acknowledged) {
            let copies = cluster.copies(key);
            for number in numbers {
                let count = copies.iter().filter(|copy| copy.contains(number)).count();
                assert!(count >= copies_min, "seed {seed}: {number} in {copies:?}");
            }
        }
    }

    assert!(
        hints_at_crashes > 100,
        "{hints_at_crashes} hints met a crash"
    );
}
