//! A suspended process: none of its tasks runs, while time passes. Afterwards its timers are
//! overdue, and its sockets hold what was sent meanwhile.

use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;

use std::future::poll_fn;
use std::task::Waker;

/// One life of a process. Clones are of the same one.
#[derive(Debug, Clone, Default)]
pub struct Standstill(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    still: bool,
    /// The tasks to wake afterwards, in the order in which they became ready.
    waiting: Vec<Waker>,
}

impl Standstill {
    /// The process stands still from now on.
    pub fn begin(&self) {
        self.0.lock().still = true;
    }

    /// It goes on.
    pub fn end(&self) {
        let waiting = {
            let mut state = self.0.lock();
            state.still = false;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Whether it stands still.
    pub fn is_on(&self) -> bool {
        self.0.lock().still
    }

    /// Work of this process: it gets on only while the process does.
    pub fn hold<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        let state = Arc::clone(&self.0);
        let mut work = Box::pin(work);
        poll_fn(move |context| {
            {
                let mut state = state.lock();
                if state.still {
                    state.waiting.push(context.waker().clone());
                    return Poll::Pending;
                }
            }
            work.as_mut().poll(context)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_timer_that_ran_out_in_a_standstill_is_seen_after_it() {
        let second = Duration::from_secs(1);
        let process = Standstill::default();
        let began = Instant::now();
        let timer = async move {
            sleep(second).await;
            began.elapsed()
        };
        let timer = tokio::spawn(process.hold(timer));
        sleep(second / 2).await;
        process.begin();
        sleep(second * 9).await;
        assert!(process.is_on() && !timer.is_finished());
        process.end();
        assert!(timer.await.unwrap() > second * 9);
    }
}
