//! The requests of a batch share lists and a timer, and nothing that a caller could notice.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_replication::{Config, Options, QuorumError};
use futures_util::future::join_all;
use futures_util::{FutureExt, Stream, StreamExt};
use tokio::time::Instant;

use crate::support::*;
use crate::tier::by_tier;

fn within(ms: u64) -> Options {
    let mut options = Options::default();
    options.timeout = Some(Duration::from_millis(ms));
    options
}

fn puts(keys: std::ops::Range<u32>) -> impl ExactSizeIterator<Item = (u64, Set, Options)> {
    keys.map(|key| (key.into(), [key].into(), Options::default()))
}

/// Returns each result with the time that it took, in the order of the requests.
async fn timed<R>(results: impl Stream<Item = (usize, R)>) -> Vec<(R, Duration)> {
    let began = Instant::now();
    let results = results.map(|(index, result)| (index, (result, began.elapsed())));
    let results: BTreeMap<_, _> = results.collect().await;
    results.into_values().collect()
}

#[tokio::test(start_paused = true)]
async fn a_batch_has_the_results_and_the_times_of_single_requests() {
    let mut failures = 0;
    for seed in 0..by_tier(60, 200) {
        let run = async |is_batch: bool| {
            let mut random = fastrand::Rng::with_seed(seed);
            let (network, nodes) = cluster(random.usize(3..=6), &Config::default());
            for _ in 0..random.usize(0..=3) {
                let slow = Fault::Slow(Duration::from_millis(random.u64(1..900)));
                let fault = random.choice([Fault::Down, Fault::Silent, Fault::AnswerLost, slow]);
                network.fail(random.choice(&nodes[1..]).unwrap(), fault.unwrap());
            }
            let request = |key: u64| {
                let mut options = within(random.u64(0..8) * 150);
                options.quorum = random
                    .choice([None, None, Some(1), Some(3), Some(4)])
                    .unwrap();
                (
                    key,
                    if random.bool() {
                        options.sloppy()
                    } else {
                        options
                    },
                )
            };
            let requests: Vec<_> = (0..12).map(request).collect();
            let node = &nodes[0];
            let value = || Set::from([7]);
            let writes = requests[..6].iter().copied();
            let reads = requests[6..].iter().copied();
            if is_batch {
                let writes = writes.map(|(key, options)| (key, value(), options));
                return tokio::join!(timed(node.put_all(writes)), timed(node.get_all(reads)));
            }
            let began = Instant::now();
            let writes = writes.map(|(key, options)| node.put_with(key, value(), options));
            let reads = reads.map(|(key, options)| node.get_with(key, options));
            tokio::join!(
                join_all(writes.map(|write| write.map(|result| (result, began.elapsed())))),
                join_all(reads.map(|read| read.map(|result| (result, began.elapsed())))),
            )
        };
        // Which nodes have answered at the moment of an outcome depends on the order within that
        // moment.
        let outline = |(writes, reads): (Vec<(Result<_, _>, _)>, Vec<(Result<_, _>, _)>)| {
            let kind = |error: QuorumError| std::mem::discriminant(&error);
            let writes = writes
                .into_iter()
                .map(|(result, took)| (result.err().map(kind), took));
            let reads = reads
                .into_iter()
                .map(|(result, took)| (result.err().map(kind), took));
            writes.chain(reads).collect::<Vec<_>>()
        };
        let batched = outline(run(true).await);
        assert_eq!(batched, outline(run(false).await), "seed {seed}");
        failures += batched
            .iter()
            .filter(|(error, took)| error.is_some() && !took.is_zero())
            .count();
    }
    assert!(failures > by_tier(30, 100), "{failures}");
}

#[tokio::test(start_paused = true)]
async fn each_node_gets_one_list() {
    let (network, nodes) = cluster(3, &Config::default());
    assert_eq!(nodes[0].put_all(puts(0..50)).count().await, 50);
    quiet(&nodes).await;
    assert_eq!(std::mem::take(&mut *network.lists.lock()), [50, 50]);
    let reads = nodes[0].get_all((0..50_u32).map(|key| (key.into(), Options::default())));
    for (key, (read, _)) in (0..).zip(timed(reads).await) {
        assert_eq!(read.unwrap().value, Some([key].into()));
    }
    assert_eq!(*network.lists.lock(), [50]);
}

#[tokio::test(start_paused = true)]
async fn each_request_of_a_batch_takes_a_permit_until_its_own_answer() {
    let mut config = Config::default();
    config.in_flight_max = 3.try_into().unwrap();
    let (network, nodes) = cluster(3, &config);
    network.fail(&nodes[1], Fault::Silent);
    network.fail(&nodes[2], Fault::Silent);
    let reads = [900, 100, 900, 900].map(|ms| (1, within(ms)));
    let mut results = nodes[0].get_all(reads.into_iter());
    let next = results.next().await;
    assert!(matches!(
        next,
        Some((3, Err(QuorumError::Overloaded { .. })))
    ));
    assert!(nodes[0].reserve(None).is_err());
    assert_eq!(results.next().await.unwrap().0, 1);
    let only = nodes[0].reserve(None).unwrap();
    assert!(nodes[0].reserve(None).is_err());
    assert_eq!(results.count().await, 2);
    let others = [(); 2].map(|()| nodes[0].reserve(None).unwrap());
    assert!(nodes[0].reserve(None).is_err());
    drop((only, others));
}

#[tokio::test(start_paused = true)]
async fn writes_reach_all_owners_although_their_results_were_dropped() {
    let mut config = Config::default();
    config.background_max = 4.try_into().unwrap();
    let (network, nodes) = cluster(3, &config);
    network.fail(&nodes[2], Fault::Silent);
    for keys in [0..10, 10..20] {
        drop(nodes[0].put_all(puts(keys.clone())));
        tokio::time::sleep(Duration::from_millis(1)).await;
        // Only four may wait for the silent node, also after the first batch has ended.
        assert_eq!(nodes[0].hints_waiting(), keys.end as usize - 4);
        quiet(&nodes).await;
    }
    network.heal();
    settled(&nodes).await;
    assert!(nodes.iter().all(|node| node.store().to_map().len() == 20));
}

#[tokio::test(start_paused = true)]
async fn the_time_before_a_batch_is_sent_makes_no_replica_slow() {
    let config = Config::default();
    let (network, nodes) = cluster(6, &config);
    for node in &nodes {
        network.fail(node, Fault::Slow(Duration::from_millis(5)));
    }
    let results = nodes[0].put_all(puts(0..20));
    tokio::time::sleep(2 * config.slow_after).await;
    assert!(timed(results).await.iter().all(|(put, _)| put.is_ok()));
    quiet(&nodes).await;
    let to_others = |key| {
        owners(&nodes, key)
            .0
            .iter()
            .filter(|owner| owner.id() != nodes[0].id())
            .count()
    };
    let sent: usize = network.lists.lock().iter().sum();
    assert_eq!(sent, (0..20).map(to_others).sum::<usize>());
}
