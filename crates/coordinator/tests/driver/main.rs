//! The coordinator over real stores and a network with faults, in paused time.
#![allow(clippy::unwrap_used)]

mod forwarding;
mod idempotency;
mod pauses;
mod short_timeouts;
#[path = "../support/mod.rs"]
mod support;
mod tier;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{
    Config, Error, ErrorKind, Fence, Options, QuorumMode, ReplicaWrite, WriteOptions,
};
use dynamokv_ring::{NodeId, PartitionRing, Placement};
use dynamokv_storage::{Engine, Failing, Family, FaultEngine, FaultPoint, SyncMode};
use futures_util::StreamExt;
use support::{Cluster, Fault, TestCoordinator, get, key, nothing_seen, put, put_once, texts};
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns settings for tests with sync threads, which run in real time.
fn long_timeouts() -> Config {
    Config {
        timeout: TIMEOUT,
        slow_after: TIMEOUT / 2,
        ..Config::default()
    }
}

/// Returns a coordinator with this limit of requests, whose two peers never answer.
fn stalled(in_flight_max: usize) -> TestCoordinator {
    let config = Config {
        in_flight_max: in_flight_max.try_into().unwrap(),
        ..Config::default()
    };
    let cluster = Cluster::new(3, &config);
    for node in [2, 3] {
        cluster.fault(NodeId(node), Some(Fault::Stalled));
    }
    cluster.coordinator(NodeId(1))
}

#[tokio::test(start_paused = true)]
async fn one_stalled_replica_delays_no_put_and_a_get_by_one_hedge() {
    let config = Config::default();
    let cluster = Cluster::new(4, &config);
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    cluster.fault(owners[1], Some(Fault::Stalled));
    let through = cluster.coordinator(owners[0]);
    let start = Instant::now();
    let reply = through.put(put("k", "v", &nothing_seen())).await.unwrap();
    assert!(
        start.elapsed() < Duration::from_millis(50),
        "{:?}",
        start.elapsed()
    );
    assert_eq!(reply.answers.len(), 3);
    let start = Instant::now();
    assert_eq!(texts(&through.get(get("k")).await.unwrap().state), ["v"]);
    assert!(
        start.elapsed() <= config.slow_after + Duration::from_millis(50),
        "{:?}",
        start.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn the_deadline_ends_the_wait_and_the_outcome_is_unknown() {
    let through = stalled(4_096);
    let mut request = put("k", "v", &nothing_seen());
    request.options.timeout = Some(Duration::from_millis(500));
    let start = Instant::now();
    let error = through.put(request).await.unwrap_err();
    assert!(matches!(error, Error::Unknown { needed: 2, .. }), "{error}");
    assert!(start.elapsed() <= Duration::from_millis(550));
    let mut request = get("k");
    request.options.timeout = Some(Duration::from_millis(500));
    let error = through.get(request).await.unwrap_err();
    assert!(
        matches!(error, Error::Unreadable { needed: 2, .. }),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_owners_that_come_back_soon() {
    let cluster = Cluster::new(3, &Config::default());
    let others = [2, 3].map(NodeId);
    for is_read in [false, true] {
        let fault_others = |fault| others.iter().for_each(|node| cluster.fault(*node, fault));
        fault_others(Some(Fault::Cut));
        let back = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            fault_others(None);
        };
        let coordinator = cluster.coordinator(NodeId(1));
        let request = async {
            if is_read {
                let read = coordinator.get(get("k")).await;
                assert_eq!(texts(&read.unwrap().state), ["v"]);
            } else {
                let written = coordinator.put(put("k", "v", &nothing_seen())).await;
                written.unwrap();
            }
        };
        tokio::join!(request, back);
    }
}

#[tokio::test(start_paused = true)]
async fn without_enough_live_nodes_nothing_is_written() {
    let cluster = Cluster::new(3, &Config::default());
    cluster.believe_down(&[NodeId(2), NodeId(3)]);
    let through = cluster.coordinator(NodeId(1));
    let error = through
        .put(put("k", "v", &nothing_seen()))
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            Error::Unavailable {
                needed: 2,
                reachable: 1,
                ..
            }
        ),
        "{error}"
    );
    assert!(
        cluster
            .replica(NodeId(1))
            .store()
            .get(&key("k"))
            .unwrap()
            .is_none(),
        "not applied means so"
    );
}

#[tokio::test(start_paused = true)]
async fn a_sloppy_quorum_writes_a_hint_where_a_strict_one_refuses() {
    let cluster = Cluster::new(4, &Config::default());
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    cluster.believe_down(&owners[1..]);
    let through = cluster.coordinator(owners[0]);
    let mut strict = put("k", "v", &nothing_seen());
    strict.options = Options {
        mode: QuorumMode::Strict,
        ..Options::default()
    };
    assert!(matches!(
        through.put(strict).await,
        Err(Error::Unavailable { .. })
    ));
    let reply = through.put(put("k", "v", &nothing_seen())).await.unwrap();
    let fallback = cluster.ring.ranking(key("k").token())[3];
    let held = cluster
        .replica(fallback)
        .store()
        .get(&key("k"))
        .unwrap()
        .unwrap();
    assert_eq!(texts(&held), ["v"]);
    assert!(
        reply.answers.iter().any(|answer| answer.node == fallback),
        "{:?}",
        reply.answers
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_no_replica_coordinates_only_if_no_replica_can() {
    let cluster = Cluster::new(5, &Config::default());
    let ranking = cluster.ring.ranking(key("k").token());
    let outsider = cluster.coordinator(ranking[4]);
    let reply = outsider.put(put("k", "v1", &nothing_seen())).await.unwrap();
    assert_eq!(reply.coordinator, ranking[0]);
    cluster.fault(ranking[0], Some(Fault::Cut));
    let reply = outsider.put(put("k", "v2", &reply.context)).await.unwrap();
    assert_eq!(
        reply.coordinator, ranking[1],
        "an unreachable replica is passed over"
    );
    for owner in &ranking[..3] {
        cluster.fault(*owner, Some(Fault::Cut));
    }
    cluster.believe_down(&ranking[..3]);
    let reply = outsider.put(put("k", "v3", &reply.context)).await.unwrap();
    assert_eq!(reply.coordinator, ranking[4], "a fallback coordinates");
}

#[tokio::test(start_paused = true)]
async fn each_write_of_a_batch_is_applied_forwarded_or_refused_on_its_own() {
    let cluster = Cluster::new(5, &Config::default());
    let through = cluster.coordinator(NodeId(1));
    let names: Vec<_> = (0..20).map(|number| format!("k{number}")).collect();
    let mut delete = put("k0", "", &nothing_seen());
    delete.value = None;
    let twice = names.iter().flat_map(|name| [name; 2]);
    let writes = twice.map(|name| put_once(name, name, "once"));
    let writes = [delete].into_iter().chain(writes);
    let writes: Vec<_> = writes
        .map(|write| (write, WriteOptions::default()))
        .collect();
    let mut replies: BTreeMap<_, _> = through.write_all(writes.into_iter()).collect().await;
    assert!(matches!(
        replies.remove(&0),
        Some(Err(Error::ContextRequired))
    ));

    let reads = through.get_all(names.iter().map(|name| get(name)));
    let reads = reads.collect::<Vec<_>>().await;
    let mut forwarded = 0;
    assert_eq!(reads.len(), names.len());
    for (at, read) in reads {
        let state = read.unwrap().state;
        assert_eq!(texts(&state), [names[at].as_str()]);
        for index in [1 + 2 * at, 2 + 2 * at] {
            let reply = replies.remove(&index).unwrap().unwrap();
            assert_eq!(&reply.context, state.context());
            forwarded += usize::from(reply.coordinator != NodeId(1));
        }
    }
    assert!((1..40).contains(&forwarded), "{forwarded}");
}

#[tokio::test(start_paused = true)]
async fn a_sync_in_the_middle_of_a_batch_acknowledges_no_later_write() {
    let disk = |_| -> Arc<dyn Engine> { Arc::new(FaultEngine::new(Family::CLUSTER)) };
    let cluster = Cluster::on(disk, 3, &Config::default(), SyncMode::Manual);
    let through = cluster.coordinator(NodeId(1));
    let replica = cluster.replica(NodeId(1));
    let writes = ["first", "second"].into_iter().map(|name| {
        let store = replica.store();
        let newest = store.update_locked(&key(name), |_, _| ()).unwrap().seq;
        let _waiting = store.wait_fsync(newest);
        assert!(store.run_pending_syncs() || name == "first");
        let mut write = put(name, "v", &nothing_seen());
        write.options.quorum = Some(1);
        (write, WriteOptions::default())
    });
    let replies: BTreeMap<_, _> = through.write_all(writes).collect().await;
    assert!(matches!(replies[&1], Err(Error::Unknown { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_was_sent_too_late_is_not_held_against_its_peers() {
    let config = Config::default();
    for (stall, misses) in [(config.timeout, 0), (Duration::ZERO, 2)] {
        let cluster = Cluster::new(3, &config);
        for node in [2, 3] {
            cluster.fault(NodeId(node), Some(Fault::Cut));
        }
        let through = cluster.coordinator(NodeId(1));
        let mut write = put("k", "v", &nothing_seen());
        write.options.quorum = Some(1);
        let replies = through.write_all([(write, WriteOptions::default())].into_iter());
        tokio::time::advance(stall).await;
        assert_eq!(replies.count().await, 1);
        assert_eq!(cluster.misses_reported(NodeId(1)), misses);
    }
}

/// The replica may lack other writes to the key.
#[tokio::test]
async fn a_copy_counts_in_no_read_after_a_write_has_replaced_its_damaged_record() {
    let disks: BTreeMap<NodeId, FaultEngine> = (1..=3)
        .map(|id| (NodeId(id), FaultEngine::new(Family::CLUSTER)))
        .collect();
    let disk = |id| -> Arc<dyn Engine> { Arc::new(disks[&id].clone()) };
    let cluster = Cluster::on(disk, 3, &long_timeouts(), SyncMode::Thread);
    let through = cluster.coordinator(NodeId(1));
    through.put(put("k", "v", &nothing_seen())).await.unwrap();
    disks[&NodeId(1)].damage(&Family::OBJECTS, key("k").encode());

    let mut second = put("k", "second", &nothing_seen());
    second.return_values = true;
    let reply = through.put(second).await.unwrap();
    assert_eq!(reply.state, None);
    let mut strict = get("k");
    strict.options.mode = QuorumMode::Strict;
    let read = through.get(strict).await.unwrap();
    let mut read = texts(&read.state);
    read.sort();
    assert_eq!(read, ["second", "v"]);
    let store = cluster.replica(NodeId(1)).store().clone();
    let everywhere = dynamokv_ring::TokenRange::ALL;
    assert!(store.may_lack_writes(everywhere));
    assert_eq!(store.incomplete_keys(), [key("k")]);
    store.mark_complete(&key("k")).unwrap();
    assert!(!store.may_lack_writes(everywhere));
}

#[tokio::test]
async fn the_only_copy_is_read_at_once_after_a_write_has_replaced_its_damaged_record() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let engine = |_| -> Arc<dyn Engine> { Arc::new(disk.clone()) };
    let cluster = Cluster::on(engine, 1, &long_timeouts(), SyncMode::Thread);
    let through = cluster.coordinator(NodeId(1));
    let mut write = put("k", "v", &nothing_seen());
    let mut read = get("k");
    write.options.quorum = Some(1);
    read.options.quorum = Some(1);
    through.put(write.clone()).await.unwrap();
    disk.damage(&Family::OBJECTS, key("k").encode());

    through.put(write).await.unwrap();
    assert_eq!(texts(&through.get(read).await.unwrap().state), ["v"]);
}

/// What befalls an owner that is asked to coordinate.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    FullDisk,
    Unreadable,
    /// Also done for the write before, which may be in the log and is therefore not retried.
    WritesFail,
    SyncFailed,
    /// It has restarted and does not know the cluster yet.
    KnowsNobody,
}

#[tokio::test]
async fn a_failing_owner_does_not_fail_forwarded_writes() {
    for trouble in [
        Trouble::FullDisk,
        Trouble::Unreadable,
        Trouble::WritesFail,
        Trouble::SyncFailed,
        Trouble::KnowsNobody,
    ] {
        let disks: BTreeMap<_, _> = (1..=5)
            .map(|id| (NodeId(id), FaultEngine::new(Family::CLUSTER)))
            .collect();
        let disk_of = |node: NodeId| -> Arc<dyn Engine> { Arc::new(disks[&node].clone()) };
        let cluster = Cluster::on(disk_of, 5, &long_timeouts(), SyncMode::Thread);
        let ranking = cluster.ring.ranking(key("k").token());
        let failing = ranking[0];
        let outsider = cluster.coordinator(ranking[4]);
        let disk = &disks[&failing];
        let before = outsider.put(put("k", "before", &nothing_seen())).await;
        assert_eq!(before.unwrap().coordinator, failing);
        match trouble {
            Trouble::FullDisk => disk.set_full(true),
            Trouble::Unreadable => disk.fail(FaultPoint::Read, Failing::Always),
            Trouble::WritesFail => {
                disk.fail(FaultPoint::WriteAfterLog, Failing::Always);
                let first = outsider.put(put("k", "first", &nothing_seen())).await;
                assert_eq!(first.unwrap_err().kind(), ErrorKind::Internal);
            }
            Trouble::SyncFailed => {
                disk.fail(FaultPoint::Sync, Failing::Next(1));
                let first = outsider.put(put("k", "first", &nothing_seen())).await;
                first.unwrap();
                let replica = cluster.replica(failing);
                let failed = async {
                    while replica.store().poison().is_none() {
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                };
                let failed = tokio::time::timeout(TIMEOUT, failed);
                failed.await.unwrap();
            }
            Trouble::KnowsNobody => cluster.change(|view| {
                if view.me == failing {
                    view.current = Arc::new(PartitionRing::new(1, 1, []).unwrap());
                    view.fence.cluster = 0;
                }
            }),
        }
        let reply = outsider.put(put("k", "v", &nothing_seen())).await;
        let reply = reply.unwrap_or_else(|error| panic!("{trouble:?}: {error}"));
        assert_eq!(reply.coordinator, ranking[1], "{trouble:?}");
        let mut read = get("k");
        read.options.quorum = Some(1);
        let read = cluster.coordinator(ranking[1]).get(read).await.unwrap();
        assert!(texts(&read.state).contains(&"v".to_owned()), "{trouble:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_of_unknown_outcome_is_repeated_only_with_an_idempotency_key() {
    let cluster = Cluster::new(5, &Config::default());
    let ranking = cluster.ring.ranking(key("k").token());
    cluster.fault(ranking[0], Some(Fault::Stalled));
    let outsider = cluster.coordinator(ranking[4]);
    let start = Instant::now();
    let reply = outsider.put(put_once("k", "v", "a")).await.unwrap();
    assert_eq!(reply.coordinator, ranking[1]);
    assert!(start.elapsed() < Config::default().timeout);

    // The other outsider has not yet found the first owner quiet.
    let unaware = cluster.coordinator(ranking[3]);
    let error = unaware.put(put("k", "w", &nothing_seen())).await;
    assert!(matches!(error, Err(Error::Unknown { .. })), "{error:?}");
    let read = cluster.coordinator(ranking[1]).get(get("k")).await.unwrap();
    assert_eq!(texts(&read.state), ["v"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_write_is_forwarded_past_a_quiet_owner() {
    let cluster = Cluster::new(5, &Config::default());
    let ranking = cluster.ring.ranking(key("k").token());
    cluster.fault(ranking[0], Some(Fault::Stalled));
    let outsider = cluster.coordinator(ranking[4]);
    outsider.put(put_once("k", "v", "a")).await.unwrap();

    let start = Instant::now();
    let reply = outsider.put(put("k", "w", &nothing_seen())).await.unwrap();
    assert_eq!(reply.coordinator, ranking[1]);
    assert!(start.elapsed() < Config::default().slow_after);
}

#[tokio::test(start_paused = true)]
async fn reads_repair_a_stale_replica() {
    let cluster = Cluster::new(3, &Config::default());
    cluster.fault(NodeId(3), Some(Fault::Cut));
    let through = cluster.coordinator(NodeId(1));
    through.put(put("k", "v", &nothing_seen())).await.unwrap();
    cluster.fault(NodeId(3), None);
    let mut request = get("k");
    request.options.quorum = Some(3);
    through.get(request).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(1);
    while cluster
        .replica(NodeId(3))
        .store()
        .get(&key("k"))
        .unwrap()
        .is_none()
    {
        assert!(Instant::now() < deadline, "not repaired");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn quorums_above_n_and_deletes_without_context_are_refused() {
    let cluster = Cluster::new(3, &Config::default());
    let through = cluster.coordinator(NodeId(1));
    let mut request = put("k", "v", &nothing_seen());
    request.options.quorum = Some(4);
    let error = through.put(request).await.unwrap_err();
    assert!(
        error.to_string().contains("w is 4") && error.to_string().contains("1..=3"),
        "{error}"
    );
    let mut request = get("k");
    request.options.quorum = Some(0);
    let error = through.get(request).await.unwrap_err();
    assert!(error.to_string().contains("r is 0"), "{error}");
    let mut request = put("k", "", &nothing_seen());
    request.value = None;
    assert!(matches!(
        through.put(request).await,
        Err(Error::ContextRequired)
    ));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_key_has_no_values_until_it_is_written_again() {
    let cluster = Cluster::new(3, &Config::default());
    let through = cluster.coordinator(NodeId(1));
    let written = through.put(put("k", "v", &nothing_seen())).await.unwrap();
    let mut delete = put("k", "", &written.context);
    delete.value = None;
    let deleted = through.put(delete).await.unwrap();
    assert!(texts(&through.get(get("k")).await.unwrap().state).is_empty());
    through
        .put(put("k", "again", &deleted.context))
        .await
        .unwrap();
    assert_eq!(
        texts(&through.get(get("k")).await.unwrap().state),
        ["again"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_with_a_stale_ring_is_refused() {
    let cluster = Cluster::new(3, &Config::default());
    cluster.change(|view| {
        if view.me != NodeId(1) {
            view.required = 2;
        }
    });
    let mut request = put("k", "v", &nothing_seen());
    request.options.timeout = Some(Duration::from_millis(300));
    let through = cluster.coordinator(NodeId(1));
    let error = through.put(request).await.unwrap_err();
    assert!(error.to_string().contains("stale"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_gossips_and_retries_without_waiting_for_a_silent_replica() {
    let config = Config::default();
    let cluster = Cluster::new(3, &config);
    let through = cluster.coordinator(NodeId(1));
    cluster.fault(NodeId(3), Some(Fault::Stalled));
    let began = Instant::now();

    cluster.leave_behind(NodeId(1));
    through.put(put("k", "v", &nothing_seen())).await.unwrap();

    cluster.leave_behind(NodeId(1));
    through.get(get("k")).await.unwrap();

    assert!(began.elapsed() < config.timeout / 2);
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_an_answer_gets_a_hint() {
    let cluster = Cluster::new(3, &Config::default());
    cluster.fault(NodeId(2), Some(Fault::Stalled));
    let coordinator = cluster.coordinator(NodeId(1));
    let reply = coordinator.put(put("k", "v", &nothing_seen())).await;
    reply.unwrap();
    let is_marked = || cluster.holds_for(NodeId(1), "k", NodeId(2));
    assert!(!is_marked(), "it may still answer");
    tokio::time::sleep(2 * Config::default().timeout).await;
    assert!(is_marked());
}

#[tokio::test(start_paused = true)]
async fn a_slow_sync_of_a_hint_does_not_outlast_the_deadline() {
    // No node ever syncs here.
    let disk = |_| -> Arc<dyn Engine> { Arc::new(FaultEngine::new(Family::CLUSTER)) };
    let cluster = Cluster::on(disk, 5, &Config::default(), SyncMode::Manual);
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    cluster.believe_down(&owners);
    let through = (1..=5)
        .map(NodeId)
        .find(|node| !owners.contains(node))
        .unwrap();
    let start = Instant::now();
    let coordinator = cluster.coordinator(through);
    let error = coordinator.put(put("k", "v", &nothing_seen())).await;
    assert!(matches!(error, Err(Error::Unknown { needed: 2, .. })));
    let timeout = Config::default().timeout;
    assert!(start.elapsed() <= timeout, "{:?}", start.elapsed());
    let marked = owners
        .iter()
        .filter(|target| cluster.holds_for(through, "k", **target));
    assert_eq!(
        marked.count(),
        3,
        "it holds the copy of one replica, and has hints for those without another fallback or without an answer"
    );
}

#[tokio::test(start_paused = true)]
async fn requests_above_the_limit_are_refused() {
    let through = stalled(1);
    let first = tokio::spawn({
        let through = through.clone();
        async move { through.put(put("k", "v", &nothing_seen())).await }
    });
    tokio::task::yield_now().await;
    let error = through
        .put(put("k", "v", &nothing_seen()))
        .await
        .unwrap_err();
    assert!(matches!(error, Error::Overloaded { limit: 1 }), "{error}");
    assert!(first.await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_operation_still_counts_towards_the_limit() {
    let through = stalled(1);
    let gone = tokio::time::timeout(
        Duration::from_millis(10),
        through.put(put("k", "v", &nothing_seen())),
    );
    assert!(gone.await.is_err(), "the client gives up");
    let error = through.get(get("k")).await.unwrap_err();
    assert!(matches!(error, Error::Overloaded { limit: 1 }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_continues_under_a_newer_ring_gets_a_hint_for_its_new_role() {
    let cluster = Cluster::new(8, &Config::default());
    let newer = Arc::clone(&cluster.ring);
    let members = newer.members()[..4].to_vec();
    let older: Arc<dyn Placement> = Arc::new(PartitionRing::new(8, 3, members).unwrap());
    // `me` is a replica in the older ring only, and `dead` in the newer ring only.
    let (name, me, dead) = (0..)
        .map(|n| format!("k{n}"))
        .find_map(|name| {
            let token = key(&name).token();
            let before = older.owners(token);
            let after = newer.owners(token);
            let me = *before.iter().find(|node| !after.contains(node))?;
            let dead = *after.iter().find(|node| !before.contains(node))?;
            Some((name, me, dead))
        })
        .unwrap();
    cluster.change(|view| {
        view.current = Arc::clone(&older);
        if view.me != me {
            view.required = 2;
        }
    });
    let through = cluster.coordinator(me);
    let request = put(&name, "v", &nothing_seen());
    let writing = tokio::spawn(async move { through.put(request).await });
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(!writing.is_finished(), "it waits for the view to catch up");
    cluster.believe_down(&[dead]);
    cluster.change(|view| {
        view.current = Arc::clone(&newer);
        view.fence.seen = 2;
    });
    writing.await.unwrap().unwrap();
    assert!(
        cluster.holds_for(me, &name, dead),
        "the copy here counted for the dead replica, so it must be handed to it"
    );
}

#[tokio::test(start_paused = true)]
async fn a_replica_sends_its_copy_only_if_it_differs() {
    for cluster in [Cluster::new, Cluster::warm].map(|new| new(3, &Config::default())) {
        let [first, second] = [1, 2].map(|node| cluster.coordinator(NodeId(node)));
        let context = first.put(put("k", "old", &nothing_seen())).await.unwrap();
        first.drain().ended_before(u64::MAX).await;
        assert_eq!(texts(&second.get(get("k")).await.unwrap().state), ["old"]);
        assert_eq!(cluster.take_copies_sent(), 0, "all replicas have the same");

        let reader = NodeId(3);
        cluster.fault(reader, Some(Fault::Cut));
        first.put(put("k", "new", &context.context)).await.unwrap();
        first.drain().ended_before(u64::MAX).await;
        cluster.fault(reader, None);
        let through = cluster.coordinator(reader);
        assert_eq!(texts(&through.get(get("k")).await.unwrap().state), ["new"]);
        assert_eq!(
            cluster.take_copies_sent(),
            1,
            "the reader's own copy was behind"
        );

        assert_eq!(
            texts(&through.get(get("never written")).await.unwrap().state),
            [""; 0]
        );
        assert_eq!(cluster.take_copies_sent(), 1, "there is no hash of nothing");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_arrive_together_have_the_same_effect_as_single_ones() {
    let together = Cluster::new(4, &Config::default());
    let alone = Cluster::new(4, &Config::default());
    let source = Cluster::new(4, &Config::default());
    let mut writes = Vec::new();
    for number in 0..40_u64 {
        // Some keys come twice, some for a node that is no owner, some as a hint for another node,
        // some from a stale sender.
        let name = format!("key-{}", number % 30);
        let body = number.to_string();
        let coordinator = source.coordinator(NodeId(1));
        coordinator
            .put(put(&name, &body, &nothing_seen()))
            .await
            .unwrap();
        let state = source
            .replica(NodeId(1))
            .own_copy(&key(&name))
            .unwrap()
            .state;
        let fence = source.replica(NodeId(1)).view().fence;
        writes.push(ReplicaWrite {
            fence: Fence {
                seen: u64::from(number % 7 != 0),
                ..fence
            },
            key: key(&name),
            delta: state.into(),
            hint_for: (number % 5 == 0).then_some(NodeId(1 + number % 4)),
        });
    }
    let node = NodeId(2);
    let results = together.replica(node).write_all(writes.clone()).await;
    let mut expected = Vec::new();
    for write in writes.clone() {
        expected.push(alone.replica(node).write(write).await);
    }
    assert_eq!(results, expected);
    assert!(results.iter().any(Result::is_ok) && results.iter().any(Result::is_err));
    for write in writes {
        let copies =
            [&together, &alone].map(|cluster| cluster.replica(node).own_copy(&write.key).unwrap());
        assert_eq!(copies[0], copies[1], "{:?}", write.key);
        let name = String::from_utf8_lossy(write.key.key()).into_owned();
        for target in (1..=4).map(NodeId) {
            let held = [&together, &alone].map(|cluster| cluster.holds_for(node, &name, target));
            assert_eq!(held[0], held[1]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_timeout_passed_while_forwarding_is_not_begun() {
    let cluster = Cluster::new(4, &Config::default());
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    let outside = (1..=4).map(NodeId).find(|id| !owners.contains(id)).unwrap();
    for owner in &owners {
        cluster.fault(*owner, Some(Fault::NoConnection));
    }
    let mut request = put("k", "v", &nothing_seen());
    request.options.timeout = Some(Duration::from_secs(1));
    let error = cluster.coordinator(outside).put(request).await;
    let error = error.unwrap_err();
    assert!(matches!(error, Error::TooLate), "{error}");
    assert_eq!(error.kind(), ErrorKind::NotApplied);
    let copy = cluster.replica(outside).own_copy(&key("k")).unwrap();
    assert!(copy.state.is_empty(), "no dot was admitted");
}
