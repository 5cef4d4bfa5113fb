//! Forwarded writes go on past sick owners, and their late attempts undo nothing.

use std::time::Duration;

use dynamokv_coordinator::{Config, Error, PutRequest, WriteOptions};
use dynamokv_ring::NodeId;
use tokio::time::sleep;

use crate::support::{Cluster, Fault, get, key, nothing_seen, put, texts};
use crate::tier::by_tier;

/// Returns nodes that write marks, and their ranking for the key `k`.
fn cluster(nodes: u64) -> (Cluster, Vec<NodeId>) {
    // Hundreds of clusters are made, and the default has an index of 6 MiB on each node.
    let config = Config {
        idempotency_records_max: 1_000.try_into().unwrap(),
        ..Config::default()
    };

    let cluster = Cluster::new(nodes, &config);
    let ranking = cluster.ring.ranking(key("k").token()).to_vec();
    for node in &ranking {
        cluster.replica(*node).store().begin_marks().unwrap();
    }
    (cluster, ranking)
}

fn blind(value: &str) -> PutRequest {
    put("k", value, &nothing_seen())
}

fn last_writer(deadline_ms: Option<u64>) -> WriteOptions {
    let mut write_options = WriteOptions::default();
    write_options.last_writer = true;
    write_options.deadline_ms = deadline_ms;
    write_options
}

#[tokio::test(start_paused = true)]
async fn a_write_without_a_key_succeeds_under_all_faults_of_the_owners() {
    let slow = Fault::Delayed(Duration::from_millis(700));
    let faults = [
        Fault::Cut,
        Fault::Stalled,
        Fault::Reset,
        Fault::NoConnection,
        slow,
    ];

    // A step of 5 still gives each owner each fault.
    for choice in (0..6_usize.pow(3)).step_by(by_tier(5, 1)) {
        for write_options in [WriteOptions::default(), last_writer(None)] {
            let (cluster, ranking) = cluster(5);
            for (owner, digit) in ranking.iter().zip([1, 6, 36]) {
                cluster.fault(*owner, faults.get(choice / digit % 6).copied());
            }

            let written = cluster
                .coordinator(ranking[4])
                .write(blind("v"), write_options)
                .await;
            assert!(written.is_ok(), "{choice}: {written:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn silent_fallbacks_are_replaced_too() {
    let (cluster, ranking) = cluster(8);
    for node in &ranking[1..7] {
        cluster.fault(*node, Some(Fault::Stalled));
    }

    let written = cluster.coordinator(ranking[0]).put(blind("v")).await;
    assert!(written.is_ok(), "{written:?}");
}

#[tokio::test(start_paused = true)]
async fn a_late_attempt_does_not_undo_the_next_write() {
    for fault in [Fault::Stalled, Fault::Reset] {
        for write_options in [WriteOptions::default(), last_writer(None)] {
            let (cluster, ranking) = cluster(5);
            cluster.fault(ranking[0], Some(fault));
            let first = cluster
                .coordinator(ranking[4])
                .write(blind("1"), write_options)
                .await;
            let healthy = cluster.coordinator(ranking[1]);
            let second = put("k", "2", &first.unwrap().context);
            healthy.write(second, write_options).await.unwrap();

            sleep(Duration::from_millis(1)).await;
            cluster.fault(ranking[0], None);
            let (to, late, late_write_options) = cluster.net.forwarded.lock().remove(0);
            let late = cluster
                .coordinator(to)
                .write_forwarded(late, late_write_options)
                .await;

            assert_eq!(texts(&healthy.get(get("k")).await.unwrap().state), ["2"]);
            assert_eq!(late.is_err(), write_options.last_writer);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_whose_clock_is_ahead_still_coordinates() {
    let (cluster, ranking) = cluster(5);
    cluster.net.ahead_ms.lock().insert(ranking[0], 60_000);

    let through = cluster.coordinator(ranking[4]);
    let written = through.write(blind("v"), last_writer(Some(2_000))).await;
    assert_eq!(written.unwrap().coordinator, ranking[0]);
}

#[tokio::test(start_paused = true)]
async fn no_attempt_outlasts_the_deadline_of_the_caller() {
    let (cluster, ranking) = cluster(5);
    for node in [ranking[0], ranking[4]] {
        let late = cluster
            .coordinator(node)
            .write(blind("v"), last_writer(Some(1_000)))
            .await;
        assert!(
            matches!(late, Err(Error::DeadlinePassed { clock_ms: 1_000 })),
            "{late:?}"
        );
    }

    cluster.fault(ranking[0], Some(Fault::Stalled));
    let through = cluster.coordinator(ranking[4]);
    let unknown = through.write(blind("v"), last_writer(Some(1_050))).await;
    assert!(matches!(unknown, Err(Error::Unknown { .. })), "{unknown:?}");

    let forwarded = cluster.net.forwarded.lock();
    let deadlines = forwarded
        .iter()
        .map(|(.., write_options)| write_options.deadline_ms);
    assert_eq!(deadlines.collect::<Vec<_>>(), [Some(1_050)]);
}

#[tokio::test(start_paused = true)]
async fn few_writes_are_sent_again_when_all_owners_are_slow() {
    let (cluster, ranking) = cluster(5);
    // Each node is a zone, so an owner may take a sixth of the timeout for its two calls.
    for node in &ranking {
        cluster.fault(*node, Some(Fault::Delayed(Duration::from_millis(200))));
    }

    let through = cluster.coordinator(ranking[4]);
    let writes = (0..1_000).map(|_| through.write(blind("v"), last_writer(None)));
    for written in futures_util::future::join_all(writes).await {
        written.unwrap();
    }

    let sent = cluster.net.forwarded.lock().len();
    assert!((1_001..2_000).contains(&sent), "{sent}");
}
