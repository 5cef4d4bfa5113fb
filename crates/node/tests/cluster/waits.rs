//! A read that waits for the disk delays no other request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use dynamokv::storage::bytes::Bytes;
use dynamokv::storage::{Batch, Engine, Family, Result, Snapshot, waiting};

use crate::support::{await_count, bodies, cluster, cluster_with, memory};

/// A disk whose reads of keys that end with `slow` wait until it is released.
struct Slow {
    content: Arc<dyn Engine>,
    waiting: AtomicUsize,
    is_released: AtomicBool,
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
            waiting::run(|| {
                self.waiting.fetch_add(1, SeqCst);
                let deadline = Instant::now() + Duration::from_secs(60);
                while !self.is_released.load(SeqCst) && Instant::now() < deadline {
                    std::thread::sleep(Duration::from_millis(1));
                }
                self.waiting.fetch_sub(1, SeqCst);
            });
        }
        self.content.get(family, key)
    }

    fn write(&self, batch: Batch) -> Result<()> {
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
    let disk = Arc::new(Slow {
        content: memory(),
        waiting: 0.into(),
        is_released: false.into(),
    });
    let nodes = cluster_with(3, |number, _| match number {
        1 => Arc::clone(&disk) as Arc<dyn Engine>,
        _ => memory(),
    })
    .await;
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
