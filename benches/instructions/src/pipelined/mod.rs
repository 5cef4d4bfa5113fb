//! Whole requests: pipelined puts and gets of 1 KiB on three nodes, with N = 3, R = W = 2,
//! durability `sync` and the engine `log`.
//!
//! The nodes and the load have a runtime each, and take turns on one thread in paused time. So the
//! batches are the same on any machine: 64 requests arrive together, in one message for each node,
//! and the next ones follow when all are answered. A put has an idempotency key, and overwrites
//! with the context of the put before it. A get finds its value in the cache.
//!
//! Counted is the sum of the three nodes: HTTP/2 and gRPC to the client and between the nodes,
//! coordinators, replicas, syncs, the background work of the engines, and the pipes that stand in
//! for sockets. Not counted are the load, the kernel, switches of threads, anti-entropy and the
//! scrub. Keys are overwritten in turn, so compaction finds nothing to copy.

mod cluster;
mod load;

use std::time::Duration;

use dynamokv_testkit::Pipes;
use tokio::runtime::{Builder, Runtime};

use self::cluster::Cluster;
use self::load::Load;
use crate::Result;
use crate::paths::{Path, counted_path};

/// Both paths by their names. A round is one request.
pub(crate) const PATHS: [Path; 2] = [
    ("pipelined put", || requests(Kind::Put)),
    ("pipelined get", || requests(Kind::Get)),
];

/// Number of requests that are counted.
pub(crate) const ROUNDS: usize = PASSES * KEYS;

const ADDRESSES: [&str; 3] = ["node1:7070", "node2:7070", "node3:7070"];
const KEYS: usize = 256;
const PASSES: usize = 9;
const BATCH: usize = 64;
/// Turns after which a batch counts as lost. Each takes a millisecond or more, so a request would
/// have timed out by then.
const TURNS_MAX: usize = 2_000;

#[derive(Clone, Copy)]
enum Kind {
    Put,
    Get,
}

fn requests(kind: Kind) -> Result {
    let pipes = Pipes::default();
    let cluster = Cluster::start(&pipes)?;
    let mut load = Load::connect(&pipes)?;
    // Each node coordinates each key once, so that contexts have their full size. The gets open
    // their streams, and later show that no put has left a sibling.
    for kind in [Kind::Put, Kind::Put, Kind::Put, Kind::Get] {
        pass(&cluster, &mut load, kind, |work| work())?;
    }
    for _ in 0..PASSES {
        pass(&cluster, &mut load, kind, |work| counted_path(work))?;
    }
    pass(&cluster, &mut load, Kind::Get, |work| work())
}

/// Sends one request for each key. All work of the nodes goes through `on_nodes`.
fn pass(
    cluster: &Cluster,
    load: &mut Load,
    kind: Kind,
    on_nodes: fn(&dyn Fn() -> Result) -> Result,
) -> Result {
    'batches: for _ in 0..KEYS / BATCH {
        load.send(kind)?;
        for _ in 0..TURNS_MAX {
            on_nodes(&|| {
                cluster.run();
                Ok(())
            })?;
            if load.receive()? {
                continue 'batches;
            }
        }
        return Err(format!("a batch has no answer after {TURNS_MAX} turns").into());
    }
    on_nodes(&|| cluster.run_upkeep())
}

fn paused_runtime() -> Result<Runtime> {
    let mut builder = Builder::new_current_thread();
    Ok(builder.enable_time().start_paused(true).build()?)
}

/// Completes when all tasks of the runtime wait, since only then paused time advances.
async fn idle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}
