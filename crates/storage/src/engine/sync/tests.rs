use std::future::poll_fn;
use std::pin::Pin;
use std::sync::mpsc;
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;

use super::*;
use crate::engine::{Failing, Family, FaultEngine, FaultPoint, MemoryEngine, Snapshot};

#[test]
fn manual_mode_syncs_once_for_all_waiters_and_not_without_any() {
    let (engine, sync) = manual(Durability::Sync);
    assert!(!sync.run_pending(), "there is no waiter");
    let seqs: Vec<WriteSeq> = (0..10).map(|_| write(&sync).unwrap()).collect();
    assert!(!sync.run_pending(), "writes alone ask for nothing");
    assert!(seqs.is_sorted_by(|a, b| a < b));

    let mut waits: Vec<SyncWait> = seqs.iter().map(|seq| sync.wait_durable(*seq)).collect();
    assert!(waits.iter_mut().all(|wait| poll(wait).is_none()));
    assert!(sync.run_pending());
    assert!(
        waits
            .iter_mut()
            .all(|wait| matches!(poll(wait), Some(Ok(()))))
    );
    assert_eq!((engine.syncs(), engine.unsynced()), (1, 0));
    assert!(
        matches!(poll(&mut sync.wait_fsync(seqs[9])), Some(Ok(()))),
        "synced already"
    );
    assert!(!sync.run_pending());
}

#[test]
fn a_write_after_the_sync_waits_for_the_next() {
    let (_, sync) = manual(Durability::Sync);
    let first = write(&sync).unwrap();
    assert!(sync.newest_durable() < first);
    let mut early = sync.wait_fsync(first);
    sync.run_pending();
    let mut late = sync.wait_fsync(write(&sync).unwrap());
    assert_eq!(sync.newest_durable(), first);
    assert!(matches!(poll(&mut early), Some(Ok(()))));
    assert!(poll(&mut late).is_none());
    assert!(sync.run_pending());
    assert!(matches!(poll(&mut late), Some(Ok(()))));
}

#[test]
fn wait_durable_waits_only_for_durability_sync_and_wait_fsync_always() {
    for (durability, due_without_waiters) in [
        (Durability::Os, false),
        (Durability::Interval(Duration::from_secs(1)), true),
    ] {
        let (engine, sync) = manual(durability);
        let seq = write(&sync).unwrap();
        block_on(sync.wait_durable(seq)).unwrap();
        assert_eq!(sync.newest_durable(), seq);
        assert_eq!((engine.syncs(), engine.flushed()), (0, 1));
        assert_eq!(sync.run_pending(), due_without_waiters, "{durability:?}");
        let mut wait = sync.wait_fsync(write(&sync).unwrap());
        assert!(poll(&mut wait).is_none());
        assert!(sync.run_pending());
        assert!(matches!(poll(&mut wait), Some(Ok(()))));
        assert!(
            !sync.run_pending(),
            "an interval with nothing unsynced is not due"
        );
    }
}

#[test]
fn concurrent_writers_share_a_flush() {
    let (engine, sync) = manual(Durability::Os);
    let mut first = sync.wait_durable(write(&sync).unwrap());
    let mut second = sync.wait_durable(write(&sync).unwrap());
    assert!(first.lets_others_write() && second.lets_others_write());
    assert_eq!(engine.flushed(), 0);
    assert!(matches!(poll(&mut first), Some(Ok(()))));
    assert_eq!(engine.flushed(), 2);
    engine.fail(FaultPoint::Flush, Failing::Always);
    assert!(matches!(poll(&mut second), Some(Ok(()))), "it was shared");
}

#[test]
fn acknowledged_writes_survive_the_process_and_others_may_not() {
    let (engine, sync) = manual(Durability::Os);
    block_on(sync.wait_durable(write(&sync).unwrap())).unwrap();
    let mut unsettled = Batch::new();
    unsettled.put(&Family::META, "other", "value");
    sync.write(unsettled).unwrap();
    assert_eq!(engine.unsynced(), 2);
    let found = engine.kill();
    assert!(found.get(&Family::META, b"key").unwrap().is_some());
    assert!(found.get(&Family::META, b"other").unwrap().is_none());
}

#[test]
fn after_a_failed_flush_writers_get_the_reason() {
    let (engine, sync) = manual(Durability::Os);
    let wait = sync.wait_durable(write(&sync).unwrap());
    engine.fail(FaultPoint::Flush, Failing::Next(1));
    assert!(matches!(block_on(wait), Err(Error::Poisoned { .. })));
    assert!(matches!(write(&sync), Err(Error::Poisoned { .. })));
    assert_eq!(sync.sync_failures(), 1);
}

#[test]
fn after_a_failed_sync_waiters_and_writers_get_the_reason() {
    let (engine, sync) = manual(Durability::Sync);
    let safe = write(&sync).unwrap();
    sync.sync_now().unwrap();
    let mut waits = [
        sync.wait_fsync(write(&sync).unwrap()),
        sync.wait_fsync(write(&sync).unwrap()),
    ];
    engine.fail(FaultPoint::Sync, Failing::Next(1));
    assert!(sync.run_pending());
    for wait in &mut waits {
        let error = poll(wait).unwrap().unwrap_err();
        assert!(
            error.to_string().contains("injected sync failure"),
            "{error}"
        );
    }
    assert!(
        matches!(write(&sync), Err(Error::Poisoned { .. })),
        "although the disk would do it again"
    );
    assert!(matches!(sync.sync_now(), Err(Error::Poisoned { .. })));
    assert!(matches!(
        poll(&mut sync.wait_fsync(sync.newest())),
        Some(Err(Error::Poisoned { .. }))
    ));
    assert!(matches!(poll(&mut sync.wait_fsync(safe)), Some(Ok(()))));
    assert!(!sync.run_pending(), "a poisoned store does not sync");
}

#[test]
fn a_failed_write_does_not_poison() {
    let (engine, sync) = manual(Durability::Sync);
    engine.fail(FaultPoint::Write, Failing::Next(1));
    assert!(write(&sync).is_err());
    assert!(write(&sync).is_ok());
}

#[test]
fn waiters_of_a_dropped_store_get_an_error() {
    let (_, sync) = manual(Durability::Sync);
    let mut wait = sync.wait_fsync(write(&sync).unwrap());
    drop(sync);
    assert!(matches!(poll(&mut wait), Some(Err(Error::Closed))));
}

#[test]
fn a_volatile_engine_needs_neither_thread_nor_wait() {
    let engine = Arc::new(MemoryEngine::new([Family::META]));
    let sync = GroupCommit::new(engine, Durability::Sync, SyncMode::Thread).unwrap();
    assert!(sync.worker.is_none());
    let seq = write(&sync).unwrap();
    assert!(matches!(poll(&mut sync.wait_fsync(seq)), Some(Ok(()))));
}

#[test]
fn writers_that_arrive_during_a_sync_share_the_next_one() {
    let (gate, engine) = GatedEngine::new();
    let sync = GroupCommit::new(Arc::new(engine), Durability::Sync, SyncMode::Thread).unwrap();
    let first = sync.wait_durable(write(&sync).unwrap());
    gate.sync_begins(); // The first sync is now in progress.
    let during: Vec<SyncWait> = (0..50)
        .map(|_| sync.wait_durable(write(&sync).unwrap()))
        .collect();
    gate.go.send(()).unwrap();
    block_on(first).unwrap();
    gate.sync_begins();
    gate.go.send(()).unwrap();
    for wait in during {
        block_on(wait).unwrap();
    }
    assert!(
        gate.started.try_recv().is_err(),
        "two syncs served 51 writers"
    );
}

#[test]
fn a_sync_waits_for_as_many_writers_as_the_last_one_had() {
    const LONG: Duration = Duration::from_secs(3_600);
    let (_, sync) = manual(Durability::Sync);
    let _first = sync.wait_durable(write(&sync).unwrap());
    let (told, company) = mpsc::channel();
    let shared = Arc::clone(&sync.shared);
    std::thread::spawn(move || {
        let mut queue = shared.queue.lock();
        shared.wait_for_more_writers(&mut queue, &BatchingWindow::new(2, LONG, LONG));
        told.send(queue.rounds.waiters()).unwrap();
    });
    let deadline = Instant::now() + Duration::from_secs(60);
    while sync.shared.queue.lock().expected_writers != 2 {
        assert!(Instant::now() < deadline, "it does not wait for the second");
        std::thread::yield_now();
    }
    assert!(company.try_recv().is_err());
    let _second = sync.wait_durable(write(&sync).unwrap());
    assert_eq!(company.recv_timeout(Duration::from_secs(60)), Ok(2));
    assert_eq!(sync.shared.queue.lock().expected_writers, 0);
}

#[test]
fn a_sync_does_not_wait_long_for_missing_writers() {
    let (_, sync) = manual(Durability::Sync);
    let _first = sync.wait_durable(write(&sync).unwrap());
    let mut queue = sync.shared.queue.lock();
    let short = Duration::from_millis(1);
    let long = Duration::from_secs(3_600);
    // After the idle gap, and after the longest wait even if writers keep arriving.
    for window in [
        BatchingWindow::new(2, short, long),
        BatchingWindow::new(2, long, short),
        BatchingWindow::new(2, short, short),
    ] {
        sync.shared.wait_for_more_writers(&mut queue, &window);
        assert_eq!(queue.rounds.waiters(), 1);
    }
}

#[test]
fn a_write_during_a_sync_is_not_covered_by_it() {
    let (gate, engine) = GatedEngine::new();
    let sync = GroupCommit::new(Arc::new(engine), Durability::Sync, SyncMode::Thread).unwrap();
    let first = sync.wait_durable(write(&sync).unwrap());
    gate.sync_begins();
    let mut second = sync.wait_durable(write(&sync).unwrap());
    gate.go.send(()).unwrap();
    block_on(first).unwrap();
    assert!(poll(&mut second).is_none());
    gate.sync_begins();
    gate.go.send(()).unwrap();
    block_on(second).unwrap();
}

#[test]
fn a_sync_in_progress_answers_a_late_waiter_that_it_covers() {
    let (gate, engine) = GatedEngine::new();
    let sync = GroupCommit::new(Arc::new(engine), Durability::Sync, SyncMode::Manual).unwrap();
    let seq = write(&sync).unwrap();
    std::thread::scope(|scope| {
        let syncing = scope.spawn(|| sync.sync_now());
        gate.sync_begins();
        let mut covered = sync.wait_fsync(seq);
        let early = poll(&mut covered);
        gate.go.send(()).unwrap();
        syncing.join().unwrap().unwrap();
        assert!(early.is_none() && matches!(poll(&mut covered), Some(Ok(()))));
    });
    assert!(!sync.run_pending());
}

#[test]
fn a_sync_that_overtakes_another_answers_the_waiters_of_both() {
    let mut rounds = Rounds::default();
    let first = rounds.join(1);
    rounds.begin(1);
    let second = rounds.join(2);
    rounds.begin(2);
    let third = rounds.join(3);
    for round in rounds.take_through(2) {
        round.answer(Ok(()));
    }
    assert!(rounds.take_through(1).is_empty());
    let polled = [first, second, third].map(|ticket| ticket.poll(Waker::noop()));
    assert!(matches!(
        polled,
        [Poll::Ready(Ok(())), Poll::Ready(Ok(())), Poll::Pending]
    ));
    assert_eq!(rounds.waiters(), 1);
}

#[test]
fn a_waiter_keeps_its_error_when_the_disk_has_space_again() {
    let (engine, sync) = manual(Durability::Sync);
    let mut wait = sync.wait_fsync(write(&sync).unwrap());
    engine.fail(FaultPoint::SyncWithoutSpace, Failing::Next(1));
    assert!(sync.run_pending() && sync.run_pending() && !sync.is_full());
    assert!(matches!(poll(&mut wait), Some(Err(Error::Unsynced { .. }))));
}

#[test]
fn an_interval_syncs_without_waiters() {
    let (gate, engine) = GatedEngine::new();
    let durability = Durability::Interval(Duration::from_millis(1));
    let sync = GroupCommit::new(Arc::new(engine), durability, SyncMode::Thread).unwrap();
    write(&sync).unwrap();
    gate.sync_begins(); // Without a waiter.
    gate.go.send(()).unwrap();
}

#[test]
fn many_concurrent_writers_all_finish() {
    let engine = FaultEngine::new([Family::META]);
    let sync =
        GroupCommit::new(Arc::new(engine.clone()), Durability::Sync, SyncMode::Thread).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..200 {
                    let seq = write(&sync).unwrap();
                    block_on(sync.wait_durable(seq)).unwrap();
                }
            });
        }
    });
    assert_eq!(engine.unsynced(), 0);
    assert!(engine.syncs() <= 1_600);
}

fn manual(durability: Durability) -> (FaultEngine, GroupCommit) {
    let engine = FaultEngine::new([Family::META]);
    let sync = GroupCommit::new(Arc::new(engine.clone()), durability, SyncMode::Manual).unwrap();
    (engine, sync)
}

fn write(sync: &GroupCommit) -> Result<WriteSeq> {
    let mut batch = Batch::new();
    batch.put(&Family::META, "key", "value");
    sync.write(batch)
}

fn poll(wait: &mut SyncWait) -> Option<Result<()>> {
    match Pin::new(wait).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => Some(outcome),
        Poll::Pending => None,
    }
}

/// Uses only the standard library: the futures need no runtime.
fn block_on(mut wait: SyncWait) -> Result<()> {
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = poll_fn(move |context| Pin::new(&mut wait).poll(context));
    loop {
        match Pin::new(&mut future).poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(outcome) => return outcome,
            Poll::Pending => std::thread::park(),
        }
    }
}

/// An engine whose syncs report that they begin, and end on request.
struct GatedEngine {
    inner: MemoryEngine,
    started: Mutex<mpsc::Sender<()>>,
    go: Mutex<mpsc::Receiver<()>>,
}

struct Gate {
    started: mpsc::Receiver<()>,
    go: mpsc::Sender<()>,
}

impl Gate {
    fn sync_begins(&self) {
        let begun = self.started.recv_timeout(Duration::from_secs(60));
        begun.expect("a sync begins");
    }
}

impl GatedEngine {
    fn new() -> (Gate, Self) {
        let (started_tx, started) = mpsc::channel();
        let (go, go_rx) = mpsc::channel();
        let inner = MemoryEngine::new([Family::META]);
        (
            Gate { started, go },
            Self {
                inner,
                started: Mutex::new(started_tx),
                go: Mutex::new(go_rx),
            },
        )
    }
}

impl Engine for GatedEngine {
    fn name(&self) -> &'static str {
        "gated"
    }

    fn families(&self) -> Vec<Family> {
        self.inner.families()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        self.inner.get(family, key)
    }

    fn write(&self, batch: Batch) -> Result<()> {
        self.inner.write(batch)
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        self.inner.snapshot()
    }

    fn sync(&self) -> Result<()> {
        // If the test has ended, syncs do not wait.
        let _ = self.started.lock().send(());
        let _ = self.go.lock().recv();
        Ok(())
    }
}

#[test]
fn after_a_sync_on_a_full_disk_writes_are_refused_until_all_data_is_rewritten() {
    let (engine, sync) = manual(Durability::Sync);
    let mut wait = sync.wait_fsync(write(&sync).unwrap());
    engine.fail(FaultPoint::SyncWithoutSpace, Failing::Always);
    engine.set_full(true);
    assert!(sync.run_pending());
    assert!(matches!(poll(&mut wait), Some(Err(Error::Unsynced { .. }))));
    assert!(matches!(write(&sync), Err(Error::DiskFull { .. })));
    assert!(!sync.run_pending(), "the disk is still full");
    assert!(sync.is_full() && matches!(write(&sync), Err(Error::DiskFull { .. })));
    let refusal = write(&sync).unwrap_err().to_string();
    assert_eq!(refusal.matches("free some space").count(), 1, "{refusal}");
    assert_eq!(engine.unsynced(), 1);

    engine.set_full(false);
    assert!(sync.run_pending());
    assert_eq!(
        engine.unsynced(),
        0,
        "what the failed sync left open is durable"
    );
    assert!(!sync.is_full() && sync.poison().is_none());
    assert_eq!(sync.sync_failures(), 1);
    engine.fail(FaultPoint::SyncWithoutSpace, Failing::Never);
    let mut wait = sync.wait_fsync(write(&sync).unwrap());
    assert!(sync.run_pending());
    assert!(matches!(poll(&mut wait), Some(Ok(()))));
}

#[test]
fn a_disk_that_fails_while_full_needs_a_new_opening() {
    let (engine, sync) = manual(Durability::Sync);
    write(&sync).unwrap();
    for point in [FaultPoint::SyncWithoutSpace, FaultPoint::Sync] {
        engine.fail(point, Failing::Next(1));
        assert!(sync.shared.sync().is_err());
    }
    assert!(!sync.run_pending());
    assert!(matches!(write(&sync), Err(Error::Poisoned { .. })));
    assert!(sync.poison().is_some());
}

#[test]
fn the_sync_thread_recovers_from_a_full_disk() {
    let engine = FaultEngine::new([Family::META]);
    let sync =
        GroupCommit::new(Arc::new(engine.clone()), Durability::Sync, SyncMode::Thread).unwrap();
    engine.fail(FaultPoint::SyncWithoutSpace, Failing::Next(1));
    write(&sync).unwrap();
    assert!(matches!(sync.sync_now(), Err(Error::Unsynced { .. })));
    let deadline = Instant::now() + Duration::from_secs(60);
    while let Err(error) = write(&sync) {
        assert!(matches!(error, Error::DiskFull { .. }), "{error}");
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(10));
    }
}
