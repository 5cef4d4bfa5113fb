//! Repeats requests during an outage, and reports the wait.
//!
//! The retries of `object_store` are silent, and do not tell an outage from a wrong endpoint.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::failure::Failure;
use super::patience::Contact;

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(4);
/// A shorter outage is not worth a report.
const REPORT_AFTER: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_secs(20);

type OnWait = Arc<dyn Fn(&str) + Send + Sync>;

/// The retries of all requests to one bucket.
#[derive(Default)]
pub(super) struct Retry {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    contact: Contact,
    on_wait: Option<OnWait>,
    reported: Option<Instant>,
}

impl Retry {
    pub(super) fn on_wait(&self, report: OnWait) {
        self.state().on_wait = Some(report);
    }

    /// Sends an idempotent request until it succeeds, is refused, or has failed for too long.
    pub(super) async fn run<T, F>(&self, request: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let mut first_failure = None;
        let mut pause = FIRST_PAUSE;

        loop {
            let mut failure = match self.watch(request()).await {
                Ok(answer) => {
                    self.state().contact = Contact::Made;
                    return Ok(answer);
                }
                Err(error) => Failure::from(error),
            };

            let limit = self.state().contact.failed(failure.cause);
            if limit.is_zero() {
                return Err(failure);
            }

            let reason = &failure.reason;
            let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
            let Some(left) = limit.checked_sub(waited) else {
                self.state().contact = Contact::Lost;
                failure.reason = format!("{reason}; gave up after {} s", waited.as_secs());
                return Err(failure);
            };
            if waited >= REPORT_AFTER {
                let seconds = left.as_secs() + 1;
                self.report(&format!("{reason}; trying again for up to {seconds} s"));
            }

            sleep(pause.min(left)).await;
            pause = LONGEST_PAUSE.min(2 * pause);
        }
    }

    /// Awaits one attempt, which a server that hangs holds for minutes.
    async fn watch<T>(&self, attempt: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let mut attempt = pin!(attempt);

        loop {
            if let Ok(result) = timeout(REPORT_EVERY, &mut attempt).await {
                return result;
            }
            let seconds = began.elapsed().as_secs();
            self.report(&format!("a request has taken {seconds} s; still waiting"));
        }
    }

    /// Reports a wait, unless this or a concurrent request has just done so.
    fn report(&self, text: &str) {
        let mut state = self.state();
        let is_due = state.reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY);

        if is_due && let Some(on_wait) = state.on_wait.clone() {
            state.reported = Some(Instant::now());
            drop(state);
            on_wait(text);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Retry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Retry").finish_non_exhaustive()
    }
}
