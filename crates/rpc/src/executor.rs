//! Spawns the tasks of HTTP/2 streams, so that a message wakes no idle thread.
//!
//! For each message that such a task sends, HTTP/2 grants it room, and so wakes the very task that
//! is running. Tokio takes that for a yield, and wakes another thread to share work that does not
//! exist. So a task that is woken while it runs is polled once more at once. Only if that happens
//! again does tokio learn of it, and other tasks get their turn.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Release};
use std::task::{Context, Poll, Wake, Waker};

#[derive(Clone, Copy)]
pub(crate) struct StreamExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, future: F) {
        tokio::spawn(polled_again(future));
    }
}

/// Passes wakeups on to a task, except for one that the task catches itself.
struct Relay {
    task: Waker,
    /// Set before a poll, and cleared by the first wakeup or by the end of the poll.
    is_catching: AtomicBool,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_catching.swap(false, AcqRel) {
            self.task.wake_by_ref();
        }
    }
}

/// Wraps the whole future of a task, whose waker therefore never changes.
fn polled_again(future: impl Future<Output = ()>) -> impl Future<Output = ()> {
    let mut future = Box::pin(future);
    let mut relay = None;

    poll_fn(move |task| {
        let (relay, waker) = relay.get_or_insert_with(|| {
            let relay = Arc::new(Relay {
                task: task.waker().clone(),
                is_catching: AtomicBool::new(false),
            });
            (Arc::clone(&relay), Waker::from(relay))
        });
        let mut poll = || future.as_mut().poll(&mut Context::from_waker(waker));

        // A wakeup during the first poll is caught. One during the second poll reaches tokio.
        relay.is_catching.store(true, Release);
        let polled = poll();
        let was_woken = !relay.is_catching.swap(false, AcqRel);
        match polled {
            Poll::Pending if was_woken => poll(),
            polled => polled,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    use parking_lot::Mutex;

    use super::*;

    #[derive(Default)]
    struct Wakeups(AtomicUsize);

    impl Wake for Wakeups {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn only_the_first_wakeup_within_a_poll_is_kept_from_the_runtime() {
        for (waking_polls, expected_polls, expected_wakeups) in [(0, 1, 0), (1, 2, 0), (9, 2, 1)] {
            let polls = AtomicUsize::new(0);
            let registered = Mutex::new(Waker::noop().clone());
            let future = poll_fn(|context| {
                if polls.fetch_add(1, Relaxed) < waking_polls {
                    context.waker().wake_by_ref();
                }
                registered.lock().clone_from(context.waker());
                Poll::Pending
            });

            let wakeups = Arc::new(Wakeups::default());
            let task = Waker::from(Arc::clone(&wakeups));
            let polled = pin!(polled_again(future)).poll(&mut Context::from_waker(&task));
            assert!(polled.is_pending());
            assert_eq!(polls.load(Relaxed), expected_polls);
            assert_eq!(wakeups.0.load(Relaxed), expected_wakeups);

            // A wakeup between two polls is never lost.
            registered.lock().wake_by_ref();
            assert_eq!(wakeups.0.load(Relaxed), expected_wakeups + 1);
        }
    }
}
