//! Throttles the background work of a node, so that it yields to requests. The work proceeds in
//! *steps*: it asks for the size of the next one, does it, and reports it, which may make it wait.
//!
//! All background work shares one rate. The [pacer] computes that from the latency of requests, and
//! this module adds the clock and the lock.

mod pacer;

use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_replication::Delays;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::pacer::Pacer;
use crate::Membership;

/// A key takes about as much work as so many bytes of a value.
const KEY_BYTES: usize = 256;

/// Makes background work yield to the requests of its node.
pub struct Pace {
    state: Mutex<State>,
    delays: Arc<Delays>,
    phase: Box<dyn Fn() -> Option<Phase> + Send + Sync>,
}

struct State {
    pacer: Pacer,
    phase: Option<Phase>,
}

/// The number of the ring, and whether a change of it is open.
type Phase = (u64, bool);

impl Pace {
    pub(crate) fn new<M: Membership>(delays: &Arc<Delays>, membership: Weak<M>) -> Self {
        let phase = move || {
            let view = membership.upgrade()?.view();
            Some((view.fence.number, view.next.is_some()))
        };
        let state = State {
            pacer: Pacer::new(Instant::now().into_std()),
            phase: None,
        };

        Self {
            state: Mutex::new(state),
            delays: Arc::clone(delays),
            phase: Box::new(phase),
        }
    }

    /// Records the latency of a request that was served outside the batches of the coordinator,
    /// which records its own.
    pub fn note_request(&self, delay: Duration) {
        self.delays.note(delay);
    }

    /// Returns the size of the next step, where `usual` is that on an idle node.
    pub fn step_bytes(&self, usual: usize) -> usize {
        let bytes = self.with_pacer(|pacer, _| pacer.step_bytes());
        bytes.map_or(usual, |bytes| usual.min(bytes as usize))
    }

    /// As [`step_bytes`](Self::step_bytes), for the number of keys.
    pub fn step_keys(&self, usual: usize) -> usize {
        self.step_bytes(usual.saturating_mul(KEY_BYTES)) / KEY_BYTES
    }

    /// Counts a step, and waits until the next one may begin.
    pub async fn step(&self, keys: usize, bytes: usize) {
        let cost = keys.saturating_mul(KEY_BYTES).saturating_add(bytes);
        let wait = self.with_pacer(|pacer, now| pacer.on_step(cost as u64, now));
        if !wait.is_zero() {
            sleep(wait).await;
        }
    }

    /// Lets the pacer see the requests while there is no work, so that it learns their usual delay.
    pub fn observe(&self) {
        self.with_pacer(|_, _| ());
    }

    /// Returns for how long work has been held back since the start.
    pub fn held(&self) -> Duration {
        self.state.lock().pacer.held()
    }

    /// Returns the rate in bytes per second, if it has held work back in the last second.
    pub fn limit(&self) -> Option<u64> {
        self.with_pacer(|pacer, now| pacer.limit(now))
    }

    fn with_pacer<R>(&self, act: impl FnOnce(&mut Pacer, std::time::Instant) -> R) -> R {
        let phase = (self.phase)();
        let mut state = self.state.lock();
        let now = Instant::now().into_std();

        let (requests, delays) = self.delays.take();
        state.pacer.on_requests(requests, delays, now);
        // A membership change has begun or ended, which alters the usual latency of requests.
        if std::mem::replace(&mut state.phase, phase) != phase {
            state.pacer.start_over(now);
        }
        act(&mut state.pacer, now)
    }
}
