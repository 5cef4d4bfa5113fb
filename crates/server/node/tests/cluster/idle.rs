//! An idle node leaves the runtime of its host alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;

use dynamokv::rpc::pb::ListWorkersRequest;
use dynamokv::rpc::pb::workers_client::WorkersClient;
use dynamokv_testkit::{cluster_with, eventually, memory, network};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

/// Returns a runtime with one worker, and how often that has moved to another thread. It moves
/// whenever a task blocks in place.
fn counting_moves() -> (Runtime, Arc<AtomicUsize>) {
    let moves = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&moves);
    let last = Mutex::new(None);

    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).on_thread_park(move || {
        let this = thread::current().id();
        if last.lock().replace(this) != Some(this) {
            counted.fetch_add(1, SeqCst);
        }
    });
    (builder.enable_all().build().unwrap(), moves)
}

#[test]
fn rounds_without_work_take_no_thread_from_the_runtime() {
    let (runtime, moves) = counting_moves();
    runtime.block_on(async {
        let nodes = cluster_with(3, |_, config| {
            config.exchange_interval_ms = 100;
            memory()
        })
        .await;

        // This worker has a round each second, as most have.
        let workers = WorkersClient::new(network::channel(nodes[0].running().address()));
        let rounds = async || {
            let workers = workers.clone().list_workers(ListWorkersRequest {}).await;
            let workers = workers.unwrap().into_inner().workers;
            let expiry = workers.iter().find(|worker| worker.name == "expiry");
            expiry.unwrap().rounds
        };

        let mut moves_seen = 0;
        let mut quiet_since = 0;
        eventually("three rounds pass without a move", async || {
            let round = rounds().await;
            if moves.load(SeqCst) != moves_seen {
                moves_seen = moves.load(SeqCst);
                quiet_since = round;
            }
            round >= quiet_since + 3
        })
        .await;
    });
}
