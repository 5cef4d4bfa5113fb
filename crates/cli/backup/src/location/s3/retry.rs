//! Retries S3 requests during an outage, and reports the wait to the operator.
//!
//! The retries of `object_store` are silent, and do not tell an outage from a wrong endpoint.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use tokio::time::{Instant, timeout};

use super::failure::Failure;
use super::timeout::{Cause, Contact};

/// The pauses between attempts. [`Contact`] decides when they end.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_max_delay(Duration::from_secs(4))
    .without_max_times();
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
        let attempt = || async { self.watch(request()).await.map_err(Failure::from) };
        let result = attempt
            .retry(BACKOFF)
            .when(|failure| failure.cause != Cause::Permanent)
            .adjust(|failure, pause| {
                let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
                // `None` is the least `Option`, so the retries end when no time is left.
                pause.min(self.time_left(failure, waited))
            })
            .await;

        match (result, first_failure) {
            (Ok(answer), _) => {
                self.state().contact = Contact::Made;
                Ok(answer)
            }
            (Err(mut failure), Some(first)) if failure.cause != Cause::Permanent => {
                self.state().contact = Contact::Lost;
                failure.reason += &format!("; gave up after {} s", first.elapsed().as_secs());
                Err(failure)
            }
            (Err(failure), _) => Err(failure),
        }
    }

    /// Returns for how much longer a failed request is retried, and reports a long wait.
    fn time_left(&self, failure: &Failure, waited: Duration) -> Option<Duration> {
        let limit = self.state().contact.failed(failure.cause);
        let left = limit.checked_sub(waited)?;

        if waited >= REPORT_AFTER {
            let reason = &failure.reason;
            let seconds = left.as_secs() + 1;
            self.report(&format!("{reason}; trying again for up to {seconds} s"));
        }
        Some(left)
    }

    /// Awaits one attempt, and reports while it takes long: a server that hangs holds it for
    /// minutes.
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
