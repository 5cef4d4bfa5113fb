//! The runner, on paused time.

use dynamokv_gossip::{Config, Gossip, GossipHandle, LocalNode};
use dynamokv_ring::NodeId;
use dynamokv_storage::SyncMode;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::*;
use crate::NodeConfig;

const SECOND: Duration = Duration::from_secs(1);

fn worker(is_critical: bool) -> Arc<Worker> {
    let me = NodeId(1);
    let now = Instant::now().into_std();
    let local = LocalNode::new(me, 1, "n1:7070");
    let gossip = Gossip::new(Config::new("test"), local, Default::default(), 1, now).unwrap();
    let quorums = NodeConfig::default().quorums();
    let gossip = GossipHandle::new(gossip);
    let cluster = ViewPublisher::new(me, quorums, gossip, None, [].into(), [].into()).unwrap();
    let rules = Rules {
        is_critical,
        is_member: true,
        duty: Some(Duty::Background),
    };
    Arc::new(Worker::new(
        "test",
        rules,
        Arc::new(cluster),
        Arc::default(),
    ))
}

/// Runs a loop that calls `begin` with the number of its start, and then has a round each second.
fn spawn(worker: &Arc<Worker>, begin: fn(u32) -> Result<(), Error>) -> JoinHandle<Error> {
    let worker = Arc::clone(worker);
    let mut starts = 0;
    tokio::spawn(async move {
        let start = || {
            let worker = Arc::clone(&worker);
            starts += 1;
            let work = async move {
                begin(starts)?;
                loop {
                    worker.did(1, "keys");
                    worker.rest(SECOND).await;
                }
            };
            work.boxed()
        };
        worker.run(&Blocking::new(SyncMode::Manual), start).await
    })
}

fn failure() -> Error {
    Error::BadMemory { entry: "entry" }
}

#[tokio::test(start_paused = true)]
async fn a_worker_restarts_after_growing_pauses_and_is_a_problem_until_it_works() {
    let worker = worker(false);
    let _task = spawn(&worker, |start| match start {
        1 => panic!("on purpose"),
        2 | 3 => Err(failure()),
        _ => Ok(()),
    });
    sleep(SECOND / 2).await;
    assert!(worker.report().last_error.unwrap().contains("panicked"));
    assert_eq!(worker.problems.all(), [], "one failure is no problem");

    // The starts are at 0, 1, 3 and 7 s.
    sleep(6 * SECOND).await;
    let report = worker.report();
    assert_eq!(
        (&*report.state, report.errors, report.restarts),
        ("backoff", 3, 2)
    );
    assert_eq!(report.last_error_ms_ago, Some(3_500));
    assert_eq!(worker.problems.all()[0].reason, failure().to_string());

    sleep(SECOND).await;
    let report = worker.report();
    assert_eq!(
        (&*report.state, report.done, report.restarts),
        ("idle", 1, 3)
    );
    assert_eq!(report.last_error, Some(failure().to_string()));
    assert_eq!(worker.problems.all(), []);
}

#[tokio::test(start_paused = true)]
async fn a_fatal_reason_and_any_end_of_a_critical_worker_stop_the_node() {
    let stale = spawn(&worker(false), |_| {
        Err(Error::OlderDisk { why: String::new() })
    });
    assert!(matches!(stale.await.unwrap(), Error::OlderDisk { .. }));
    let failed = spawn(&worker(true), |_| Err(failure()));
    assert!(matches!(failed.await.unwrap(), Error::BadMemory { .. }));
    let panicked = spawn(&worker(true), |_| panic!("on purpose"));
    assert!(matches!(
        panicked.await.unwrap(),
        Error::PartEnded { part: "test" }
    ));
}

#[tokio::test(start_paused = true)]
async fn a_member_does_nothing_in_quarantine_and_continues_afterwards() {
    let worker = worker(false);
    let _task = spawn(&worker, |_| Ok(()));
    sleep(SECOND / 2).await;
    worker.cluster.set_quarantined(true);
    sleep(10 * SECOND).await;
    let report = worker.report();
    assert_eq!((&*report.state, report.done), ("suspended", 1));
    worker.cluster.set_quarantined(false);
    sleep(SECOND / 2).await;
    let report = worker.report();
    assert_eq!(
        (&*report.state, report.done, report.restarts),
        ("idle", 2, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn neither_the_last_error_nor_the_problem_names_a_key() {
    let worker = worker(false);
    for _ in 0..PROBLEM_FROM {
        worker.failed(r#"key "shop/session": busy"#);
        worker.count_round();
    }

    assert_eq!(worker.report().last_error.unwrap(), "a key: busy");
    assert_eq!(worker.problems.all()[0].reason, "a key: busy");
}
