//! Patience with a busy machine: for nodes in real time, and for long work.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dynamokv::NodeConfig;
use dynamokv::testing::eventually;
use tokio::time::Instant;

/// Gives a node the longest timeouts, so that it takes no peer on a busy machine for a failed one.
pub fn make_patient(config: &mut NodeConfig) {
    config.timeout_ms = 60_000;
    config.slow_ms = 15_000;
    config.connect_timeout_ms = 10_000;
}

/// Returns a clock by which a server notices no pause below a minute. By the real clock it would
/// close its connections whenever a busy machine delays it for half a second.
pub fn patient_clock() -> Arc<dyn Fn() -> Instant + Send + Sync> {
    const SLOWDOWN: u32 = 200;

    let began = Instant::now();
    Arc::new(move || began + began.elapsed() / SLOWDOWN)
}

/// Waits until a count of work is at least `amount`, for as long as it keeps growing.
pub async fn await_count(what: &str, count: &AtomicUsize, amount: usize) {
    let read = || count.load(Ordering::Relaxed);
    loop {
        let done = read();
        if done >= amount {
            return;
        }
        let what = format!("more than {done} of {amount} {what}");
        eventually(&what, async || read() > done).await;
    }
}
