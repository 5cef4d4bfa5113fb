//! Reports the events of one repair task to its *host*, the program that runs repair.

use std::sync::Arc;
use std::time::Duration;

use super::{Event, Host, Task};

#[derive(Clone)]
pub(super) struct Status {
    pub(super) host: Arc<dyn Host>,
    pub(super) task: Task,
}

impl Status {
    pub(super) fn report(&self, event: Event<'_>) {
        self.host.report(self.task, event);
    }

    pub(super) fn did(&self, amount: u64, unit: &'static str) {
        self.report(Event::Did { amount, unit });
    }

    pub(super) fn progress(&self, done: usize, total: usize, unit: &'static str) {
        self.report(Event::Progress { done, total, unit });
    }

    /// Ends a round. The task is idle until the result is dropped.
    pub(super) fn resting(&self) -> Waiting<'_> {
        self.report(Event::Resting);
        Waiting(self)
    }

    /// Ends a round, and waits for at most `pause`.
    pub(super) async fn rest(&self, pause: Duration) {
        let _idle = self.resting();
        tokio::time::sleep_until(self.host.next_round(pause)).await;
    }

    /// Waits within a round, to limit its rate.
    pub(super) async fn pause(&self, pause: Duration) {
        self.report(Event::Paused);
        let _idle = Waiting(self);
        tokio::time::sleep(pause).await;
    }
}

/// A wait of a task. It runs again when this is dropped.
pub(super) struct Waiting<'a>(&'a Status);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.report(Event::Resumed);
    }
}
