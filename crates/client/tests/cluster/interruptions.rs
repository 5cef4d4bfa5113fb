//! Interrupts every kind of call at each of its waits, in each way.

use std::collections::BTreeSet;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use dynamokv_client::{
    Change, Client, ClientConfig, Context, Increment, ItemRange, Lock, Operation, Result, Transport,
};
use dynamokv_testkit::{TestNode, eventually, network};
use futures_util::future::join_all;
use futures_util::{FutureExt, TryStreamExt};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::lossy::{connect_with, linearizable};

const HOUR: Duration = Duration::from_secs(3_600);
/// The caller's own limit, which is shorter than any of the client.
const LIMIT: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
enum Kind {
    Get,
    Put,
    Delete,
    Modify,
    Increment,
    Batch,
    Pipeline,
    Keys,
    Range,
    DeleteAll,
    Add,
    Members,
    Watch,
    Lock,
    LockOfRival,
}

impl Kind {
    const ALL: [Self; 15] = [
        Self::Get,
        Self::Put,
        Self::Delete,
        Self::Modify,
        Self::Increment,
        Self::Batch,
        Self::Pipeline,
        Self::Keys,
        Self::Range,
        Self::DeleteAll,
        Self::Add,
        Self::Members,
        Self::Watch,
        Self::Lock,
        Self::LockOfRival,
    ];

    /// Makes the call on a key of its own.
    async fn call(self, exact: Client<impl Transport>) -> Result<()> {
        let plain = exact.in_keyspace("default");
        let key = format!("{self:?}");
        let put = Operation::put(key.clone(), "x", Context::new());

        match self {
            Self::Get => drop(exact.get(key).await?),
            Self::Put => drop(plain.put(key, "x").await?),
            Self::Delete => drop(exact.delete(key).await?),
            Self::Modify => drop(exact.modify(key, |_| Change::Put("x".into())).await?),
            Self::Increment => _ = exact.increment(key, Increment::by(1)).await?,
            Self::Batch => drop(
                exact
                    .batch([Operation::get("other"), put])
                    .await
                    .remove(1)?,
            ),
            Self::Pipeline => drop(exact.pipeline(1).submit(put).await.await?),
            Self::Keys => drop(plain.keys_page(None, 1).await?),
            Self::Range => {
                let items = plain.items_of(key).range(ItemRange::default());
                pin!(items).try_next().await?;
            }
            Self::DeleteAll => _ = plain.delete_all(key).await?,
            Self::Add => _ = plain.counter(key).add(1).await?,
            Self::Members => _ = plain.set(key).add(["a"]).await?,
            Self::Watch => drop(exact.watch(key).try_next().await?),
            Self::Lock => {
                Lock::acquire(&exact, key, "", HOUR)
                    .await?
                    .release()
                    .await?
            }
            Self::LockOfRival => {
                let lock = Lock::acquire_within(&exact, key, "", HOUR, LIMIT / 10).await?;
                assert!(lock.is_none(), "two holders");
            }
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
enum Way {
    /// Before any other task runs.
    Drop,
    /// After the tasks that are ready have run.
    Abort,
    /// After the answer has arrived.
    Timeout,
}

impl Way {
    const ALL: [Self; 3] = [Self::Drop, Self::Abort, Self::Timeout];

    /// Interrupts a call at a wait, counted from 1. Returns `false` if it has ended before.
    async fn interrupt(self, call: impl Future<Output = ()> + Send + 'static, at: usize) -> bool {
        let mut call = call.boxed();
        let mut waits = 0;
        let is_waiting = poll_fn(|context| match call.poll_unpin(context) {
            Poll::Ready(()) => Poll::Ready(false),
            Poll::Pending if waits + 1 == at => Poll::Ready(true),
            Poll::Pending => {
                waits += 1;
                Poll::Pending
            }
        });
        if !is_waiting.await {
            return false;
        }

        let began = Instant::now();
        let (started, has_started) = oneshot::channel();
        let stalled = async move {
            let _call = call;
            let _ = started.send(());
            pending::<()>().await;
        };
        match self {
            Self::Drop => drop(stalled),
            Self::Abort => {
                let task = tokio::spawn(stalled);
                has_started.await.unwrap();
                task.abort();
                assert!(task.await.unwrap_err().is_cancelled());
            }
            Self::Timeout => assert!(timeout(LIMIT, stalled).await.is_err()),
        }
        assert!(began.elapsed() < 2 * LIMIT);
        true
    }
}

/// Calls that shared an idempotency key would count once, or both get the lock.
async fn check_other_calls(client: &Client<impl Transport>) {
    let additions = [1; 4].map(|by| client.increment("witness", Increment::by(by)));
    let sums = join_all(additions).await.into_iter();
    let sums: BTreeSet<i64> = sums.map(|sum| sum.unwrap().value).collect();
    assert_eq!(sums.len(), 4);

    let is_free = async || client.get("Lock").await.unwrap().is_empty();
    eventually("no lock is left", is_free).await;
    let rivals = ["ann", "bob"].map(|name| Lock::try_acquire(client, "witnessed", name, HOUR));
    let tried = join_all(rivals).await.into_iter();
    let mut holders: Vec<Lock> = tried.filter_map(Result::unwrap).collect();
    assert_eq!(holders.len(), 1);
    holders.remove(0).release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_interrupted_at_any_wait_harms_no_other() {
    let (nodes, ..) = linearizable().await;

    // A write waits for the deadline of a cancelled one, and the nodes gossip all that while.
    let config = ClientConfig {
        timeout: 10 * LIMIT,
        attempt_timeout: 2 * LIMIT,
        ..ClientConfig::default()
    };
    let client = network::connect_with(config, nodes.iter().map(TestNode::address)).await;
    let client = client.unwrap().in_keyspace("locks");
    let rival = Lock::acquire(&client, "LockOfRival", "", HOUR);
    let rival = rival.await.unwrap();

    for kind in Kind::ALL {
        let call = || kind.call(client.clone()).map(Result::unwrap);
        for way in Way::ALL {
            for at in 1.. {
                let is_interrupted = way.interrupt(call(), at).await;
                check_other_calls(&client).await;
                if !is_interrupted {
                    break;
                }

                // So many at once share streams.
                join_all([at; 4].map(|at| way.interrupt(call(), at))).await;
            }
        }
    }
    assert!(rival.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_count_is_exact_if_each_interrupted_write_is_made_again() {
    let (_nodes, client, _) = linearizable().await;
    let mut count = 0;

    for way in Way::ALL {
        for at in 1.. {
            count += 1;
            let client = client.with_idempotency_key(count.to_string());
            let first = Kind::Increment.call(client.clone()).map(Result::unwrap);
            let is_interrupted = way.interrupt(first, at).await;

            let again = client.increment("Increment", Increment::by(1)).await;
            assert_eq!(again.unwrap().value, count);
            if !is_interrupted {
                break;
            }
        }
    }
}

/// Returns whether calls end within their caller's limit, soon after a node has frozen.
async fn avoids(kind: Kind, nodes: &[TestNode], frozen: &TestNode) -> bool {
    let (client, losses) = connect_with(ClientConfig::default(), nodes).await;
    let client = client.in_keyspace("locks");
    losses.freeze(frozen.address());

    let mut failures = 0;
    for _ in 0..40 {
        let call = timeout(LIMIT, kind.call(client.clone()));
        failures += usize::from(call.await.is_err());
        sleep(LIMIT).await;
    }

    // A probe takes half a second to fail, in which three more calls begin. A write also waits for
    // the deadline of the cancelled one. An addition has only one attempt, with the whole timeout.
    let deadline = match kind {
        Kind::Add => ClientConfig::default().timeout,
        _ => ClientConfig::default().attempt_timeout,
    };
    failures <= 4 + deadline.div_duration_f32(2 * LIMIT) as usize
}

#[tokio::test(start_paused = true)]
async fn a_frozen_node_is_avoided_although_callers_give_up_first() {
    let (nodes, client, _) = linearizable().await;
    let rival = Lock::acquire(&client, "LockOfRival", "", HOUR);
    let _rival = rival.await.unwrap();

    for frozen in &nodes {
        let avoided = join_all(Kind::ALL.map(|kind| avoids(kind, &nodes, frozen))).await;
        let kinds = Kind::ALL.iter().zip(avoided);
        let failing: Vec<_> = kinds.filter(|(_, is_avoided)| !is_avoided).collect();
        assert!(failing.is_empty(), "{failing:?}");
    }
}
