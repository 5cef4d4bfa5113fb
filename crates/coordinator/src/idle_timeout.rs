//! Timeouts that begin again whenever bytes move. How long a message takes depends on its size and
//! on the link, so no fixed time suits all.
//!
//! `planted::is` switches on a deliberate bug, which tests must find.

use std::pin::pin;
use std::time::Duration;

use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use tokio::time::{Instant, timeout_at};

use crate::{Coordinator, HintSink, Membership, ReplicaError, ReplicaTransport};

/// The timeout to send with a call that only a stall should end.
pub const UNLIMITED: Duration = Duration::from_secs(86_400);

/// Awaits `work`. Returns `None` once `idle_timeout` has passed since its beginning, and since the
/// [last progress](crate::ReplicaTransport::last_progress).
pub async fn unless_stalled<R>(
    idle_timeout: Duration,
    last_progress: impl Fn() -> Option<Instant>,
    work: impl Future<Output = R>,
) -> Option<R> {
    let mut work = pin!(work);
    let mut deadline = Instant::now() + idle_timeout;
    loop {
        if let Ok(done) = timeout_at(deadline, &mut work).await {
            return Some(done);
        }

        deadline = last_progress()? + idle_timeout;
        if deadline <= Instant::now() || planted::is("progress-ignored") {
            return None;
        }
    }
}

/// Makes a call, which gets its timeout as an argument, [unless it stalls](unless_stalled).
///
/// # Errors
/// That of the call, or [`ReplicaError::Lost`] if it has stalled.
pub async fn call_until_stalled<R, F: Future<Output = Result<R, ReplicaError>>>(
    idle_timeout: Duration,
    last_progress: impl Fn() -> Option<Instant>,
    call: impl FnOnce(Duration) -> F,
) -> Result<R, ReplicaError> {
    let answer = unless_stalled(idle_timeout, last_progress, call(UNLIMITED)).await;
    let stalled = || ReplicaError::Lost(format!("no bytes have moved for {idle_timeout:?}"));
    answer.unwrap_or_else(|| Err(stalled()))
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    /// Returns the [last progress](ReplicaTransport::last_progress) with a node. Returns `None`
    /// while a membership change waits for the operations of this node, so that a slow call times
    /// out and does not hold up the change.
    #[doc(hidden)]
    pub fn last_progress(&self, with: NodeId) -> Option<Instant> {
        let moved = self.transport().last_progress(with)?;
        let phase = self.shared.membership.view().phase;
        (!self.drain().has_any_before(phase)).then_some(moved)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_ends_only_when_nothing_has_moved_for_the_whole_time() {
        let seconds = Duration::from_secs;
        for (moves_s, takes_s, is_done, ends_s) in [
            (None, 9, true, 9),
            (None, 11, false, 10),
            (Some(50), 59, true, 59),
            (Some(50), 61, false, 60),
        ] {
            let began = Instant::now();
            let last_progress = || Some(Instant::now().min(began + seconds(moves_s?)));
            let done = unless_stalled(seconds(10), last_progress, sleep(seconds(takes_s))).await;
            assert_eq!(
                (done.is_some(), began.elapsed()),
                (is_done, seconds(ends_s))
            );
        }
    }
}
