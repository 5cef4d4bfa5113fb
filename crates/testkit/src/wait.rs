//! Waits that end when their condition holds, however busy the machine is.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dynamokv::NodeConfig;
use tokio::time::Instant;

/// Long enough for a busy machine. Every wait ends as soon as its condition holds.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The shortest pause between two checks of a condition.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);

/// Gives a node the longest timeouts, so that it takes no peer on a busy machine for a failed one.
pub fn make_patient(config: &mut NodeConfig) {
    config.timeout_ms = 60_000;
    config.slow_ms = 15_000;
    config.connect_timeout_ms = 10_000;
}

/// Returns a clock by which a server notices no pause below [`PATIENCE`]. By the real clock it would
/// close its connections whenever a busy machine delays it for half a second.
pub fn patient_clock() -> Arc<dyn Fn() -> Instant + Send + Sync> {
    const SLOWDOWN: u32 = 200;

    let began = Instant::now();
    Arc::new(move || began + began.elapsed() / SLOWDOWN)
}

/// Waits until the condition holds.
pub async fn eventually(what: &str, condition: impl AsyncFnMut() -> bool) {
    let held = holds_within(PATIENCE, condition).await;
    assert!(held, "not in {PATIENCE:?}: {what}");
}

/// Returns whether the condition holds within a time that the store promises. Only the pauses
/// between the checks count, so the time stretches, up to [`PATIENCE`], as far as a busy machine
/// delays the checks. The condition should therefore ask a node.
pub async fn holds_within(limit: Duration, mut condition: impl AsyncFnMut() -> bool) -> bool {
    let began = Instant::now();
    let mut paused = Duration::ZERO;
    while !condition().await {
        if paused >= limit || began.elapsed() >= PATIENCE {
            return false;
        }

        // A check can cost more than the nodes' own work, so a long wait checks less often.
        let pause = PAUSE.max(paused / 16).min(limit - paused);
        tokio::time::sleep(pause).await;
        paused += pause;
    }
    true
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
