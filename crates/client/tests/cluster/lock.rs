//! Locks.

use std::time::Duration;

use dynamokv_client::{Client, Error, Lock, Transport};
use dynamokv_testkit::{TIMEOUT, eventually};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::lossy::{Loss, linearizable};

const HOUR: Duration = Duration::from_secs(3_600);
/// Long enough for a renewal on a busy machine.
const TTL: Duration = Duration::from_secs(6);

async fn version(client: &Client<impl Transport>) -> u64 {
    client.get("lock").await.unwrap().version.unwrap()
}

async fn acquire(client: &Client<impl Transport>, ttl: Duration) -> Lock {
    let acquired = timeout(TIMEOUT, Lock::acquire(client, "lock", "ann", ttl));
    acquired.await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_lock_has_one_holder_until_it_is_released_or_dropped() {
    let (_nodes, client, _) = linearizable().await;
    let first = acquire(&client, HOUR).await;
    assert!(first.is_held() && first.lost().now_or_never().is_none());
    assert_eq!(client.get("lock").await.unwrap().values[0].bytes, "ann");
    let rival = Lock::try_acquire(&client, "lock", "ann", HOUR).await;
    assert!(rival.unwrap().is_none());
    let number = first.fencing_number();
    let (second, released) = tokio::join!(acquire(&client, HOUR), first.release());
    released.unwrap();
    assert!(second.fencing_number() > number);
    drop(second);
    acquire(&client, HOUR).await.release().await.unwrap();
    assert_eq!(version(&client).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_handover_takes_two_writes_however_many_wait() {
    let (_nodes, client, losses) = linearizable().await;
    for waiters in [4, 64] {
        let first = acquire(&client, HOUR).await;
        let rivals = join_all((0..waiters).map(async |_| {
            let lock = acquire(&client, HOUR).await;
            sleep(Duration::from_millis(2)).await;
            lock.release().await.unwrap();
        }));
        let release = async {
            sleep(Duration::from_secs(1)).await;
            first.release().await.unwrap();
        };
        let all_wait = async {
            sleep(Duration::from_millis(900)).await;
            losses.count_attempts();
        };

        tokio::join!(rivals, release, all_wait);
        assert_eq!(losses.count_attempts(), 1 + 2 * waiters);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_outlives_its_ttl_although_renewals_are_unknown() {
    let (_nodes, client, losses) = linearizable().await;
    let lock = acquire(&client, TTL).await;
    let began = Instant::now();
    let number = lock.fencing_number();
    for loss in [Loss::Response, Loss::Request] {
        losses.next_write(loss);
        eventually("a renewal is lost", async || losses.are_over()).await;
        let before = version(&client).await;
        eventually("it is renewed", async || version(&client).await > before).await;
    }
    eventually("its ttl has passed", async || began.elapsed() > TTL).await;
    assert!(lock.is_held());
    assert_eq!(lock.fencing_number(), number);
    losses.next_write(Loss::Request);
    lock.release().await.unwrap();
    assert_eq!(version(&client).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_is_cut_off_knows_it_before_a_rival_has_the_lock() {
    let (nodes, client, losses) = linearizable().await;
    let other = crate::long_timeout_client(&nodes)
        .await
        .in_keyspace("locks");
    let began = Instant::now();
    let ttl = Duration::from_secs(1);
    let first = acquire(&client, ttl).await;
    losses.set(Loss::Request, u32::MAX);
    let second = acquire(&other, HOUR).await;
    assert!(began.elapsed() >= ttl);
    assert!(!first.is_held() && first.lost().now_or_never().is_some());
    losses.set(Loss::Request, 0);
    first.release().await.unwrap();
    assert_eq!(version(&other).await, second.fencing_number());
}

#[tokio::test(start_paused = true)]
async fn a_holder_learns_that_its_key_was_replaced() {
    let (_nodes, client, _) = linearizable().await;
    let lock = acquire(&client, TTL).await;
    let replaced = client.put("lock", "operator").await.unwrap();
    timeout(TIMEOUT, lock.lost()).await.unwrap();
    lock.release().await.unwrap();
    assert_eq!(Some(version(&client).await), replaced.version);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_or_abandoned_acquisition_leaves_no_lock_behind() {
    let (_nodes, client, losses) = linearizable().await;
    for loss in [Loss::Response, Loss::Request] {
        losses.next_write(loss);
        let lock = Lock::try_acquire(&client, "lock", "ann", HOUR).await;
        let lock = lock.unwrap().unwrap();
        assert_eq!(version(&client).await, lock.fencing_number());
        lock.release().await.unwrap();
    }
    losses.next_write(Loss::Response);
    drop(Lock::try_acquire(&client, "lock", "ann", HOUR).now_or_never());
    eventually("it is taken", async || losses.are_over()).await;
    eventually("it is released", async || version(&client).await == 0).await;
}

#[tokio::test(start_paused = true)]
async fn any_ttl_from_a_millisecond_on_is_accepted() {
    let (_nodes, client, _) = linearizable().await;
    let brief = acquire(&client, Duration::from_millis(1)).await;
    timeout(TIMEOUT, brief.lost()).await.unwrap();
    let next = acquire(&client, HOUR).await;
    assert!(next.fencing_number() > brief.fencing_number());
    let ordinary = client.in_keyspace("default");
    for (client, ttl) in [
        (&client, Duration::ZERO),
        (&client, Duration::MAX),
        (&ordinary, HOUR),
    ] {
        let error = Lock::acquire(client, "other", "ann", ttl)
            .await
            .unwrap_err();
        assert!(matches!(error, Error::Invalid(_)), "{error}");
    }
}
