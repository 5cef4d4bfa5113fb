//! What replaces the machine in a test with paused time: its network, time of day and randomness.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dynamokv_rpc::channel_over;
use dynamokv_security::ClientSecurity;
use tokio::runtime::{self, Handle};
use tokio::time::Instant;

use super::Pipes;

/// The paused clock advances only while all tasks wait, which a loop of requests without a latency
/// would prevent.
pub(super) const LATENCY: Duration = Duration::from_millis(1);
/// The time of day at the start of each test, since the Unix epoch.
const START: Duration = Duration::from_secs(1_800_000_000);

/// The environment that all nodes and clients of one test share.
pub struct World {
    /// The network, as clients have it.
    pub pipes: Pipes,
    began: Instant,
    seeds_given: AtomicU64,
}

/// The world of a runtime, if it has one.
struct Known {
    runtime: runtime::Id,
    world: Option<Arc<World>>,
}

impl World {
    /// Returns the world of this test, or `None` if the test runs in real time.
    pub fn current() -> Option<Arc<Self>> {
        // A runtime with paused time has one thread, but a thread may run several tests in turn.
        thread_local!(static KNOWN: RefCell<Option<Known>> = const { RefCell::new(None) });

        let runtime = Handle::try_current().ok()?.id();
        KNOWN.with_borrow_mut(|known| {
            known.take_if(|known| known.runtime != runtime);
            let known = known.get_or_insert_with(|| Known {
                runtime,
                world: is_time_paused().then(|| Arc::new(Self::new())),
            });
            known.world.clone()
        })
    }

    fn new() -> Self {
        Self {
            pipes: Pipes::with_latency(LATENCY),
            began: Instant::now(),
            seeds_given: AtomicU64::new(0),
        }
    }

    /// Returns the seed for the next start of a node.
    pub(super) fn next_seed(&self) -> u64 {
        let number = self.seeds_given.fetch_add(1, Ordering::Relaxed);
        fastrand::Rng::with_seed(number).u64(..)
    }

    /// Returns the milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        let since_epoch = START + self.began.elapsed();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns what makes a client or gateway of this test use its pipes, without TLS.
    pub fn client_security() -> ClientSecurity {
        ClientSecurity::over(|endpoint| {
            // Outside the test, a client meets a network on which nothing listens.
            let pipes = Self::current().map(|world| world.pipes.clone());
            channel_over(endpoint, pipes.unwrap_or_default())
        })
    }
}

/// Tokio has no function that tells this.
fn is_time_paused() -> bool {
    let before = Instant::now();
    std::thread::sleep(Duration::from_micros(10));
    Instant::now() == before
}
