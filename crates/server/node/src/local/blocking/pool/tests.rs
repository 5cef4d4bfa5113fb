use std::collections::HashSet;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc;

use tokio::runtime::Builder;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{sleep, timeout};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn spawn<T: Send + 'static>(
    pool: &Arc<Pool>,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let pool = Arc::clone(pool);
    pool.runtime
        .clone()
        .spawn(async move { pool.run(work.boxed()).await })
}

async fn until(pool: &Pool, holds: impl Fn(&State) -> bool) {
    let reached = async {
        while !holds(&pool.state.lock()) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(MINUTE, reached).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rounds_keep_to_one_thread_and_do_not_wake_the_runtime() {
    let pool = Pool::new(Handle::current(), 8);
    let (begin_round, mut rounds) = unbounded_channel();
    let (end_round, mut ended) = unbounded_channel();
    let work = async move {
        while rounds.recv().await.is_some() {
            end_round.send(thread::current().id()).unwrap();
        }
    };

    let polls = Arc::new(AtomicUsize::new(0));
    let of_task = (Arc::clone(&pool), Arc::clone(&polls));
    let task = tokio::spawn(async move {
        let (pool, polls) = of_task;
        let mut run = pin!(pool.run(work.boxed()));
        let counted = poll_fn(|context| {
            polls.fetch_add(1, SeqCst);
            run.as_mut().poll(context)
        });
        counted.await;
    });

    let mut threads = HashSet::new();
    begin_round.send(()).unwrap();
    ended.recv().await.unwrap();
    for _ in 0..100 {
        until(&pool, |state| state.idle.len() == state.threads).await;
        begin_round.send(()).unwrap();
        threads.insert(ended.recv().await.unwrap());
    }
    assert_eq!((threads.len(), polls.load(SeqCst)), (1, 1));

    drop(begin_round);
    task.await.unwrap();
    until(&pool, |state| state.threads == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_waits_for_blocked_ones_only_if_they_have_all_threads() {
    let pool = Pool::new(Handle::current(), 2);
    let block = async || {
        let (begin, begun) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let task = spawn(&pool, async move {
            begin.send(()).unwrap();
            released.recv_timeout(MINUTE).unwrap()
        });
        begun.await.unwrap();
        (release, task)
    };

    let (release_first, first) = block().await;
    spawn(&pool, yield_now()).await.unwrap();

    let (release_second, second) = block().await;
    let third = spawn(&pool, async {});
    until(&pool, |state| state.ready.len() == 1).await;
    assert_eq!(pool.state.lock().threads, 2);

    release_first.send(()).unwrap();
    first.await.unwrap();
    third.await.unwrap();
    release_second.send(()).unwrap();
    second.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cancelled_work_is_dropped_after_its_poll() {
    let pool = Pool::new(Handle::current(), 1);
    let (held, mut dropped) = oneshot::channel::<()>();
    let (begin, begun) = oneshot::channel();
    let (release, released) = mpsc::channel();
    let task = spawn(&pool, async move {
        let _held = held;
        begin.send(()).unwrap();
        let () = released.recv_timeout(MINUTE).unwrap();
        pending::<()>().await;
    });

    begun.await.unwrap();
    task.abort();
    assert!(task.await.unwrap_err().is_cancelled());
    assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Empty));

    release.send(()).unwrap();
    timeout(MINUTE, dropped).await.unwrap().unwrap_err();
    until(&pool, |state| state.threads == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_panic_reaches_the_caller_and_spares_the_other_jobs() {
    let pool = Pool::new(Handle::current(), 1);
    let (resume, resumed) = oneshot::channel();
    let other = spawn(&pool, resumed);

    let panicked = spawn(&pool, async { panic!("on purpose") }).await;
    assert!(panicked.is_err_and(|error| error.is_panic()));

    resume.send(7).unwrap();
    assert_eq!(other.await.unwrap(), Ok(7));
}

#[test]
fn a_job_keeps_its_timers_while_the_runtime_is_dropped() {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_time().build().unwrap();
    let pool = Pool::new(runtime.handle().clone(), 1);
    let (report, reports) = mpsc::channel();

    let of_job = Arc::clone(&pool);
    spawn(&pool, async move {
        report.send("polled").unwrap();
        let began = Instant::now();
        while !of_job.state.lock().is_closed {
            assert!(began.elapsed() < MINUTE);
            thread::sleep(Duration::from_millis(1));
        }

        assert!(sleep(MINUTE).now_or_never().is_none());
        report.send("ended").unwrap();
    });

    assert_eq!(reports.recv(), Ok("polled"));
    drop(runtime);
    assert_eq!(reports.recv(), Ok("ended"));
}
