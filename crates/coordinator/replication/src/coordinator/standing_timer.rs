//! A timer that stays armed while requests arrive, so that the timers of these requests do not wake
//! a thread of the runtime.
//!
//! Tokio wakes the thread that polls the sockets whenever a new timer is earlier than all others.
//! The first timer of each request is that short, and is dropped long before it ends. Behind a
//! timer that ends sooner, it costs no system call.

use std::pin::Pin;

use dynamokv_quorum::Silences;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

#[derive(Default)]
pub(super) struct StandingTimer(Mutex<State>);

#[derive(Default)]
struct State {
    /// When the timer of the last request ends.
    last_due: Option<Instant>,
    /// No task waits for it.
    timer: Option<Pin<Box<Sleep>>>,
}

impl StandingTimer {
    /// Returns when a request that is sent `now` first checks for quiet peers, those whose answers
    /// are overdue. Arms the standing timer for that time if it is needed.
    pub(super) fn first_check(&self, now: Instant) -> Instant {
        let due = now + Silences::TIMEOUT_MIN;
        let Some(mut state) = self.0.try_lock() else {
            return due;
        };

        // The standing timer costs a wakeup itself when it ends. So it is armed only if requests
        // are frequent: this one has come before the timer of the previous one has ended.
        let follows_another = state.last_due.replace(due) > Some(now);
        let is_armed = state.timer.as_ref().is_some_and(|it| it.deadline() > now);
        if follows_another && !is_armed {
            // A timer is registered when it is first polled.
            let _ = state
                .timer
                .insert(Box::pin(sleep_until(due)))
                .now_or_never();
        }
        due
    }
}
