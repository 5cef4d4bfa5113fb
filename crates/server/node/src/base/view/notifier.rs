//! Wakes tasks when the *view* has changed: this node's picture of the rings and of the live nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// A version number and the tasks that wait for the next one. They wake in the order in which they
/// began to wait, so that a simulated run can be repeated; `tokio::sync::watch` wakes them in
/// random order.
#[derive(Debug, Default)]
pub(crate) struct ViewNotifier {
    version: AtomicU64,
    grown: Notify,
}

impl ViewNotifier {
    /// Wakes all subscribers.
    pub(crate) fn notify(&self) {
        self.version.fetch_add(1, Ordering::AcqRel);
        self.grown.notify_waiters();
    }

    /// Subscribes to changes from now on.
    pub(crate) fn subscribe(self: &Arc<Self>) -> ViewSubscriber {
        ViewSubscriber {
            seen: self.now(),
            notifier: Arc::clone(self),
        }
    }

    fn now(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }
}

/// A subscription to a [`ViewNotifier`].
#[derive(Debug)]
pub(crate) struct ViewSubscriber {
    notifier: Arc<ViewNotifier>,
    seen: u64,
}

impl ViewSubscriber {
    /// Completes when the view has changed since the last call, or since
    /// [`mark_seen`](Self::mark_seen). Cancelling the wait loses no change.
    pub(crate) async fn changed(&mut self) {
        loop {
            // Created before the check, so that no later change is missed.
            let grown = self.notifier.grown.notified();
            let now = self.notifier.now();
            if now != self.seen {
                self.seen = now;
                return;
            }
            grown.await;
        }
    }

    /// Ignores the changes so far.
    pub(crate) fn mark_seen(&mut self) {
        self.seen = self.notifier.now();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn a_subscriber_is_woken_once_for_unseen_changes() {
        let notifier = Arc::<ViewNotifier>::default();
        notifier.notify();
        let mut subscriber = notifier.subscribe();
        assert!(
            subscriber.changed().now_or_never().is_none(),
            "that was before"
        );
        notifier.notify();
        notifier.notify();
        assert!(subscriber.changed().now_or_never().is_some());
        assert!(subscriber.changed().now_or_never().is_none());
        notifier.notify();
        subscriber.mark_seen();
        assert!(subscriber.changed().now_or_never().is_none());
    }

    #[tokio::test]
    async fn subscribers_wake_in_the_order_in_which_they_wait() {
        let notifier = Arc::<ViewNotifier>::default();
        let woken = Arc::<Mutex<Vec<usize>>>::default();
        let mut tasks = tokio::task::JoinSet::new();
        for number in 0..50 {
            let mut subscriber = notifier.subscribe();
            let woken = Arc::clone(&woken);
            tasks.spawn(async move {
                subscriber.changed().await;
                woken.lock().push(number);
            });
        }
        tokio::task::yield_now().await;
        notifier.notify();
        tasks.join_all().await;
        assert_eq!(*woken.lock(), (0..50).collect::<Vec<_>>());
    }
}
