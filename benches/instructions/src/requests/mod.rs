//! Whole requests on three nodes, with N = 3, R = W = 2, durability `sync` and the engine `log`.
//! Values have 1 KiB, and reads find them in the cache.
//!
//! The nodes and the load have a runtime each, and take turns on one thread in paused time. So the
//! batches are the same on any machine: 64 requests arrive together, and the next ones follow when
//! all are answered. [`grpc`] sends them as one message for each node, and [`redis`] on a connection
//! each.
//!
//! Counted is the sum of the three nodes: the protocols to the client and between the nodes,
//! coordinators, replicas, syncs, the background work of the engines, and the pipes that stand in
//! for sockets. Not counted are the load, the kernel, switches of threads, anti-entropy and the
//! scrub. Keys are overwritten in turn, so compaction finds nothing to copy.

mod cluster;
mod grpc;
mod redis;

use std::time::Duration;

use dynamokv_testkit::Pipes;
use tokio::runtime::{Builder, Runtime};

use self::cluster::Cluster;
use self::grpc::Pipelines;
use self::redis::{Connections, Database};
use crate::Result;
use crate::paths::{Path, counted_path};

/// These paths by their names. A round is one request.
pub(crate) const PATHS: [Path; 5] = [
    ("pipelined put", || count(Access::Write, Pipelines::open)),
    ("pipelined get", || count(Access::Read, Pipelines::open)),
    ("redis set", || count(Access::Write, strings)),
    ("redis get", || count(Access::Read, strings)),
    ("redis addition", || count(Access::Write, counters)),
];

/// Number of requests that are counted.
pub(crate) const ROUNDS: usize = PASSES * KEYS;

const HOSTS: [&str; 3] = ["node1", "node2", "node3"];
const KEYS: usize = 256;
const PASSES: usize = 9;
const BATCH: usize = 64;
/// Turns after which a batch counts as lost. Each takes a millisecond or more, so a request would
/// have timed out by then.
const TURNS_MAX: usize = 2_000;

static VALUE: [u8; 1_024] = [0x5a; 1_024];

#[derive(Clone, Copy)]
enum Access {
    Write,
    Read,
}

/// A client that runs only when it is called.
trait Load {
    /// Sends the requests for the next keys.
    fn send(&mut self, access: Access) -> Result;

    /// Takes the replies that have arrived. Returns whether the batch is complete, and an error if a
    /// request has failed or a read has found anything but what was written.
    fn receive(&mut self) -> Result<bool>;
}

fn strings(pipes: &Pipes) -> Result<Connections> {
    Connections::open(pipes, Database::Linearizable)
}

fn counters(pipes: &Pipes) -> Result<Connections> {
    Connections::open(pipes, Database::Siblings)
}

fn count<L: Load>(access: Access, open: fn(&Pipes) -> Result<L>) -> Result {
    let pipes = Pipes::default();
    let cluster = Cluster::start(&pipes)?;
    let mut load = open(&pipes)?;

    // Each node coordinates each key once, so that contexts have their full size. The reads open
    // their streams, and later show that no write has left a sibling.
    for access in [Access::Write, Access::Write, Access::Write, Access::Read] {
        pass(&cluster, &mut load, access, |work| work())?;
    }
    for _ in 0..PASSES {
        pass(&cluster, &mut load, access, |work| counted_path(work))?;
    }
    pass(&cluster, &mut load, Access::Read, |work| work())
}

/// Sends one request for each key. All work of the nodes goes through `on_nodes`.
fn pass(
    cluster: &Cluster,
    load: &mut impl Load,
    access: Access,
    on_nodes: fn(&dyn Fn() -> Result) -> Result,
) -> Result {
    'batches: for _ in 0..KEYS / BATCH {
        load.send(access)?;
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

fn key_name(key: usize) -> String {
    format!("user{key:016}")
}

fn paused_runtime() -> Result<Runtime> {
    let mut builder = Builder::new_current_thread();
    Ok(builder.enable_time().start_paused(true).build()?)
}

/// Completes when all tasks of the runtime wait, since only then paused time advances.
async fn idle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}
