//! Conformance suite of the [`Engine`] trait.
//!
//! ```
//! use dynamokv_storage::testing::{Disk, FAMILIES, engine_suite};
//! use dynamokv_storage::{Engine, MemoryEngine};
//!
//! struct MemoryDisk(MemoryEngine);
//!
//! impl Disk for MemoryDisk {
//!     fn open(&mut self) -> Box<dyn Engine> {
//!         Box::new(self.0.clone())
//!     }
//!     fn lose_power(&mut self) {} // An engine in memory needs no sync.
//! }
//!
//! engine_suite(|| MemoryDisk(MemoryEngine::new(FAMILIES)));
//! ```

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod dice;
mod directory_suite;
mod kill;
mod model;
mod promise;
mod sim_disk;
#[cfg(test)]
pub(crate) mod strategies;
mod suite;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use dice::Dice;
pub use directory_suite::directory_suite;
pub use model::engine_model;
pub use sim_disk::SimDisk;
pub use suite::engine_suite;

use crate::engine::{Engine, Family};

/// The families of the suite's engines.
pub const FAMILIES: [Family; 3] = [Family::DEFAULT, Family::META, Family::OBJECTS];

/// The time after which an opening counts as waiting for the lock of the previous engine.
const LOCK_WAIT: Duration = Duration::from_secs(10);

/// Storage that outlives engines: a directory, or memory.
pub trait Disk {
    /// Opens an engine with [`FAMILIES`]. The previous one was dropped, except in the default of
    /// [`kill_and_open`](Disk::kill_and_open).
    fn open(&mut self) -> Box<dyn Engine>;

    /// Ends only the process that has `engine` open, as `kill -9` does, and opens the engine of the
    /// next process. That finds what the operating system had, and nothing that the destructor of
    /// `engine` writes.
    ///
    /// The default opens the next engine beside `engine`, and leaks `engine`. If that opening
    /// panics or waits for 10 s, as with a lock file, it drops `engine` first. The suite then
    /// warns that it cannot check [`Engine::flush`]. So **override it for an engine that locks its
    /// files**: copy the files while `engine` is open, drop it, and continue on the copy.
    fn kill_and_open(&mut self, engine: Box<dyn Engine>) -> Box<dyn Engine> {
        kill::open_beside(engine, || self.open(), LOCK_WAIT)
    }

    /// Loses unsynced writes, if this storage can. No engine is open.
    fn lose_power(&mut self);

    /// Loses the last synced write, like a damaged disk. Returns whether this storage can. No
    /// engine is open.
    fn lose_synced(&mut self) -> bool {
        false
    }
}
