//! Reads beside a node that has stopped answering.

use std::time::Duration;

use dynamokv_replication::Config;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::support::*;

const MILLI: Duration = Duration::from_millis(1);

/// Three nodes with this round trip, which the first one has learnt.
async fn warm_cluster(round_trip: Duration) -> (Network, Vec<Node>) {
    let (network, nodes) = cluster(3, &Config::default());
    for node in &nodes {
        network.fail(node, Fault::Slow(round_trip));
    }

    for key in 0..20 {
        nodes[0].put(key, [1].into()).await.unwrap();
        timed_get(&nodes[0], key).await;
    }
    quiet(&nodes).await;
    *network.calls.lock() = 0;
    (network, nodes)
}

async fn timed_get(node: &Node, key: u64) -> Duration {
    let began = Instant::now();
    assert_eq!(node.get(key % 20).await, Ok(Some([1].into())));
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn one_read_waits_briefly_for_a_silent_node_and_the_next_ones_do_not() {
    for silent in 1..3 {
        let (network, nodes) = warm_cluster(MILLI).await;
        network.fail(&nodes[silent], Fault::Silent);

        let mut times = Vec::new();
        for key in 0..100 {
            times.push(timed_get(&nodes[0], key).await);
        }
        times.sort_unstable();
        assert!(
            times[98] <= 2 * MILLI && times[99] <= 15 * MILLI,
            "{times:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_round_trip_is_no_reason_to_ask_another_node() {
    let (network, nodes) = warm_cluster(80 * MILLI).await;
    for key in 0..20 {
        assert!(timed_get(&nodes[0], key).await <= 81 * MILLI);
    }

    // Now and then a read measures the node that is not its first choice.
    assert!(*network.calls.lock() <= 22, "{:?}", network.calls);
}

#[tokio::test(start_paused = true)]
async fn reads_beyond_the_budget_wait_until_the_node_is_slow() {
    let mut early_max = 0;
    for silent in 1..3 {
        let (network, nodes) = warm_cluster(MILLI).await;
        network.fail(&nodes[silent], Fault::Silent);

        let times = join_all((0..800).map(|key| timed_get(&nodes[0], key))).await;
        let count = |range: std::ops::Range<u32>| {
            let range = range.start * MILLI..range.end * MILLI;
            times.iter().filter(|took| range.contains(took)).count()
        };
        assert_eq!(count(0..20) + count(200..220), 800);
        early_max = early_max.max(count(10..20));
    }
    assert!((1..=500).contains(&early_max), "{early_max}");
}
