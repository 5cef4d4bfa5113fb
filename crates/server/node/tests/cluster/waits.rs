//! A request that waits for the disk delays no other request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::task::Poll;
use std::time::{Duration, Instant};

use dynamokv::storage::bytes::Bytes;
use dynamokv::storage::{Batch, Engine, Family, Result, Snapshot, waiting};
use dynamokv_api::{ErrorKind, Get, Request, Store, Trusted, Values, Write};
use futures_util::StreamExt;
use tokio::runtime::Builder;
use tokio::task::JoinSet;

use dynamokv_testkit::{await_count, bodies, cluster, cluster_with, eventually, memory};

/// A disk whose reads of keys that end with `slow` wait until it is released. It foresees
/// a wait for the keys that contain `known-`.
struct Slow {
    content: Arc<dyn Engine>,
    waiting: AtomicUsize,
    is_released: AtomicBool,
    /// Whether all writes wait too.
    holds_writes: AtomicBool,
}

impl Slow {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            content: memory(),
            waiting: 0.into(),
            is_released: false.into(),
            holds_writes: false.into(),
        })
    }

    fn hang(&self) {
        waiting::run(|| {
            self.waiting.fetch_add(1, SeqCst);
            let deadline = Instant::now() + Duration::from_secs(60);
            while !self.is_released.load(SeqCst) && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(1));
            }
            self.waiting.fetch_sub(1, SeqCst);
        });
    }

    /// Returns this disk for the first node, and fast ones for the others.
    fn of_first(self: &Arc<Self>, is_first: bool) -> Arc<dyn Engine> {
        if is_first { self.clone() } else { memory() }
    }
}

impl Engine for Slow {
    fn name(&self) -> &'static str {
        "slow"
    }

    fn families(&self) -> Vec<Family> {
        self.content.families()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        if key.ends_with(b"slow") {
            self.hang();
        }
        self.content.get(family, key)
    }

    fn try_get(&self, family: &Family, key: &[u8]) -> Poll<Result<Option<Bytes>>> {
        if String::from_utf8_lossy(key).contains("known-") {
            return Poll::Pending;
        }
        Poll::Ready(self.get(family, key))
    }

    fn write(&self, batch: Batch) -> Result<()> {
        if self.holds_writes.load(SeqCst) {
            self.hang();
        }
        self.content.write(batch)
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        self.content.snapshot()
    }

    fn sync(&self) -> Result<()> {
        self.content.sync()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reads_that_wait_for_the_disk_leave_the_only_thread_to_others() {
    let disk = Slow::new();
    let nodes = cluster_with(3, |number, _| disk.of_first(number == 1)).await;
    let client = nodes[0].client();
    client.put("fast", "v", b"").await.unwrap();
    let slow = ["1-slow", "2-slow"].map(|key| {
        let client = nodes[0].client();
        tokio::spawn(async move { drop(client.get(key).await) })
    });
    await_count("both reads wait", &disk.waiting, 2).await;
    assert_eq!(bodies(&client.get("fast").await.unwrap().values), ["v"]);
    assert_eq!(disk.waiting.load(SeqCst), 2);
    disk.is_released.store(true, SeqCst);
    for read in slow {
        read.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_within_a_local_set_runs_in_place() {
    let _nodes = cluster(1).await;
    let waits = async { [waiting::run(|| 1), waiting::run(|| 2)] };
    assert_eq!(tokio::task::LocalSet::new().run_until(waits).await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_batch_goes_on_without_its_slow_keys_and_no_write_begins_late() {
    let disk = Slow::new();
    let nodes = cluster_with(3, |number, _| disk.of_first(number == 1)).await;
    let service = nodes[0].running().parts().service();
    let get = |key: &'static str| Request::new("default", key, Get::default());
    let put = Request::new("default", "fast", Write::put("v"));
    let _: Values = service.send(&Trusted, put).await.unwrap();
    let mut hurried = Request::new("default", "2-known-slow", Write::put("v"));
    hurried.timeout = Some(Duration::from_millis(1));

    let mut outcomes = service.call(&Trusted, vec![get("fast"), get("1-known-slow"), hurried]);
    assert!(matches!(outcomes.next().await, Some((0, Ok(_)))));

    // The timeout must have passed on a fast machine too.
    tokio::time::sleep(Duration::from_millis(2)).await;
    disk.is_released.store(true, SeqCst);
    let mut rest: Vec<_> = outcomes.collect().await;
    rest.sort_by_key(|(index, _)| *index);
    assert!(rest[0].1.is_ok(), "{rest:?}");
    assert_eq!(rest[1].1.as_ref().unwrap_err().kind, ErrorKind::NotApplied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_prefetch_that_hangs_holds_up_no_later_one() {
    let disk = Slow::new();
    let nodes = cluster_with(3, |number, _| disk.of_first(number == 1)).await;
    let client = nodes[0].client();
    let hung = tokio::spawn(async move { drop(client.get("known-slow").await) });
    await_count("the read waits", &disk.waiting, 1).await;

    let later = nodes[0].client().get("known-fast").await.unwrap();
    assert!(later.values.is_empty());
    assert_eq!(disk.waiting.load(SeqCst), 1);

    disk.is_released.store(true, SeqCst);
    hung.await.unwrap();
}

#[test]
#[ignore = "not checked: it holds the writes of all nodes, and so needs a process of its own"]
fn a_hung_disk_leaves_a_small_pool_enough_threads_to_read_and_to_report_it() {
    let threads = dynamokv::blocking_threads(2);
    let mut runtime = Builder::new_multi_thread();
    runtime.worker_threads(2).max_blocking_threads(threads);

    runtime.enable_all().build().unwrap().block_on(async {
        let disk = Slow::new();
        let nodes = cluster_with(3, |number, _| disk.of_first(number == 1)).await;
        let client = nodes[0].client();
        client.put("cached", "v", b"").await.unwrap();
        client
            .order_keyspace("locks", Some("linearizable"))
            .await
            .unwrap();
        for node in &nodes {
            node.client()
                .await_keyspace("locks", Some("linearizable"))
                .await;
        }

        let send = |mut request: Request| {
            request.timeout = Some(Duration::from_secs(2));
            let service = nodes[0].running().parts().service();
            async move { service.send::<Values>(&Trusted, request).await }
        };
        let lock = || send(Request::new("locks", "lock", Write::put("v")));
        eventually("a register is written", async || lock().await.is_ok()).await;

        // The write of the register hangs under the lock that its readers need.
        disk.holds_writes.store(true, SeqCst);
        let mut requests = JoinSet::new();
        requests.spawn(lock());
        await_count("a write hangs", &disk.waiting, 1).await;
        for number in 0..100 {
            requests.spawn(send(Request::new("locks", "lock", Get::default())));
            requests.spawn(send(Request::new(
                "default",
                number.to_string(),
                Write::put("v"),
            )));
        }

        // All but the few that have stalled a thread end while the disk hangs.
        let began = Instant::now();
        while requests.len() > threads {
            requests.join_next().await;
        }
        eventually("it is reported", async || {
            client.has_problem("writes").await
        })
        .await;
        assert_eq!(client.values("cached").await, ["v"]);
        assert!(
            began.elapsed() < Duration::from_secs(50),
            "the disk has given in"
        );

        disk.is_released.store(true, SeqCst);
        eventually("writes go on", async || lock().await.is_ok()).await;
    });
}
