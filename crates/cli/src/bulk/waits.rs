//! Prints why a long command is waiting, at a limited rate.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::output::{Format, Screen, note};

/// The least wait that is reported to the user.
pub(crate) const QUIET: Duration = Duration::from_secs(2);
/// Least time between two lines, since many requests wait for the same nodes.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// The lines about the waits of all requests of a command.
pub(super) struct Waits {
    /// Programs read the error from the same stream, so they get no lines.
    is_for_people: bool,
    /// When the last line was printed.
    told: Mutex<Option<Instant>>,
}

impl Waits {
    pub(super) fn new(screen: &Screen) -> Self {
        Self {
            is_for_people: screen.format == Format::Table,
            told: Mutex::default(),
        }
    }

    /// Prints why a request waits, unless a line was just printed.
    pub(super) async fn tell(&self, cause: &str) {
        let mut told = self.told.lock().await;
        if self.is_for_people && told.is_none_or(|told| told.elapsed() >= LINE_EVERY) {
            *told = Some(Instant::now());
            note(&format!("waiting: {cause}"));
        }
    }

    /// Completes `work`, and tells the cause if it takes longer than `quiet`.
    pub(super) async fn during<A>(
        &self,
        work: impl Future<Output = A>,
        quiet: Duration,
        cause: &str,
    ) -> A {
        let mut work = pin!(work);
        if let Ok(done) = timeout(quiet, &mut work).await {
            return done;
        }

        self.tell(cause).await;
        work.await
    }
}
