//! The rounds of a test: start the node, check its data, write, and kill it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use dynamokv_testkit::process::{Machine, Process, spawn};
use dynamokv_testkit::seeded_rng::SeededRng;
use dynamokv_testkit::{TIMEOUT, await_count};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

/// The writers of a run, and what they know.
pub trait Keys: Default + 'static {
    /// A writer with its own keys. No other writer uses them.
    type Writer: Send + 'static;

    /// The options of the node.
    const OPTIONS: &'static [&'static str];

    /// Compares the data of the node with what was acknowledged.
    fn check(&mut self, node: &Process) -> impl Future<Output = ()>;

    /// Hands out the writers.
    fn writers(&mut self) -> Vec<Self::Writer>;

    /// Takes a writer back.
    fn take_back(&mut self, writer: Self::Writer);

    /// Makes one write. Returns `false` if it was not acknowledged, and records what it may have
    /// done.
    fn write(
        writer: &mut Self::Writer,
        address: &str,
        rng: &mut SeededRng,
    ) -> impl Future<Output = Result<(), Status>> + Send;
}

/// Kills the node `kills` times. It is also stopped cleanly, killed while it stops, and killed
/// while it starts. Acknowledged writes survive the process in every `durability`.
pub async fn run<K: Keys>(kills: usize, engine: &str, durability: &str) {
    let more = ["--engine", engine, "--durability", durability];
    let options = [K::OPTIONS, &more].concat();
    let directory = tempfile::tempdir().unwrap();
    let mut rng = SeededRng::new("DYNAMOKV_CRASH_SEED");
    let mut keys = K::default();
    let began = Instant::now();
    let mut killed = 0;
    let mut clean = 0;
    let acknowledged = Arc::new(AtomicUsize::new(0));
    while killed < kills {
        if rng.one_in(6) {
            kill_at_start(directory.path(), &options, &mut rng).await;
            killed += 1;
        }
        let mut node = start_and_check(directory.path(), &options, &mut keys).await;
        let ending = Arc::new(AtomicBool::new(false));
        let mut writing = JoinSet::new();
        for writer in keys.writers() {
            let address = node.address.clone();
            let ending = Arc::clone(&ending);
            let count = Arc::clone(&acknowledged);
            writing.spawn(write::<K>(writer, address, rng.fork(), ending, count));
        }
        // On a busy machine the moment alone would end most rounds before their first write.
        await_count("acknowledged writes", &acknowledged, killed + 2).await;
        tokio::time::sleep(rng.moment(150)).await;
        ending.store(true, Ordering::SeqCst);
        if rng.one_in(5) {
            node.ask_to_stop().await;
            if rng.one_in(2) {
                assert!(node.ended().await.success());
                clean += 1;
            } else {
                tokio::time::sleep(rng.moment(20)).await;
                node.kill().await;
                killed += 1;
            }
        } else {
            node.kill().await;
            killed += 1;
        }
        while let Some(done) = writing.join_next().await {
            keys.take_back(done.unwrap());
        }
    }
    start_and_check(directory.path(), &options, &mut keys).await;
    println!(
        "{killed} kills and {clean} clean stops, {acknowledged:?} writes acknowledged, in {:?}",
        began.elapsed()
    );
}

async fn start_and_check(directory: &Path, options: &[&str], keys: &mut impl Keys) -> Process {
    let started = timeout(TIMEOUT, Process::start(directory, options)).await;
    let node = started.expect("the node starts");

    let checked = timeout(TIMEOUT, keys.check(&node)).await;
    checked.expect("the node answers the reads");
    node
}

/// Writes until the node is gone. Returns the writer.
async fn write<K: Keys>(
    mut writer: K::Writer,
    address: String,
    mut rng: SeededRng,
    ending: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
) -> K::Writer {
    loop {
        // A write to a killed node may get neither an answer nor an error.
        let written = timeout(TIMEOUT, K::write(&mut writer, &address, &mut rng)).await;
        if let Err(status) = written.unwrap_or_else(|_| Err(Status::deadline_exceeded("silence"))) {
            assert!(
                ending.load(Ordering::SeqCst),
                "nobody has touched the node yet: {status}"
            );
            return writer;
        }
        acknowledged.fetch_add(1, Ordering::Relaxed);
    }
}

async fn kill_at_start(directory: &Path, options: &[&str], rng: &mut SeededRng) {
    let machine = Machine::new(directory);
    let mut child = spawn(&mut machine.command(options));
    tokio::time::sleep(rng.moment(100)).await;
    child.kill().await.unwrap();
}
