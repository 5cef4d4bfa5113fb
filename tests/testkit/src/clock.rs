//! The time of day of a test: that of its world in paused time, and otherwise that of the machine.

use std::time::UNIX_EPOCH;

use dynamokv::testing::World;

/// Returns the milliseconds since the Unix epoch, on the clock of this test.
pub fn now_ms() -> u64 {
    wall_clock()()
}

/// Returns [`now_ms`] as a function that any thread of the test's runtime may call.
pub(crate) fn wall_clock() -> impl Fn() -> u64 + Send + Sync {
    let world = World::current();
    move || match &world {
        Some(world) => world.now_ms(),
        None => u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap(),
    }
}
