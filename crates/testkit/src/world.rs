//! What replaces the machine in a test with paused time: its network, time of day and randomness.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use tokio::runtime::{self, Handle};
use tokio::time::Instant;

use crate::Pipes;

/// The paused clock advances only while all tasks wait, which a loop of requests without a latency
/// would prevent.
pub(crate) const LATENCY: Duration = Duration::from_millis(1);
/// The time of day at the start of each test, since the Unix epoch.
const START: Duration = Duration::from_secs(1_800_000_000);

pub(crate) struct World {
    pub(crate) pipes: Pipes,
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
    pub(crate) fn current() -> Option<Arc<Self>> {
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
    pub(crate) fn next_seed(&self) -> u64 {
        let number = self.seeds_given.fetch_add(1, Ordering::Relaxed);
        fastrand::Rng::with_seed(number).u64(..)
    }

    fn since_epoch(&self) -> Duration {
        START + self.began.elapsed()
    }
}

/// Tokio has no function that tells this.
fn is_time_paused() -> bool {
    let before = Instant::now();
    std::thread::sleep(Duration::from_micros(10));
    Instant::now() == before
}

/// Returns the milliseconds since the Unix epoch, on the clock of this test.
pub fn now_ms() -> u64 {
    wall_clock()()
}

/// Returns [`now_ms`] as a function that any thread of the test's runtime may call.
pub(crate) fn wall_clock() -> impl Fn() -> u64 + Send + Sync {
    let world = World::current();
    move || {
        let since_epoch = match &world {
            Some(world) => world.since_epoch(),
            None => UNIX_EPOCH.elapsed().unwrap(),
        };
        u64::try_from(since_epoch.as_millis()).unwrap()
    }
}
