//! Waits that end when their condition holds, however busy the machine is.

use std::time::Duration;

use tokio::time::Instant;

/// The longest wait of a test: long enough for a busy machine, and for a cluster to recover.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The shortest pause between two checks of a condition.
pub const PAUSE: Duration = Duration::from_millis(20);

/// Waits until the condition holds.
///
/// # Panics
/// With `what`, if it does not hold within [`TIMEOUT`].
pub async fn eventually(what: &str, condition: impl AsyncFnMut() -> bool) {
    let held = holds_within(TIMEOUT, condition).await;
    assert!(held, "not in {TIMEOUT:?}: {what}");
}

/// Returns whether the condition holds within a time that the store promises. Only the pauses
/// between the checks count, so the time stretches, up to [`TIMEOUT`], as far as a busy machine
/// delays the checks. The condition should therefore ask a node.
pub async fn holds_within(limit: Duration, mut condition: impl AsyncFnMut() -> bool) -> bool {
    let began = Instant::now();
    let mut paused = Duration::ZERO;
    while !condition().await {
        if paused >= limit || began.elapsed() >= TIMEOUT {
            return false;
        }

        // A check can cost more than the nodes' own work, so a long wait checks less often.
        let pause = PAUSE.max(paused / 16).min(limit - paused);
        tokio::time::sleep(pause).await;
        paused += pause;
    }
    true
}
