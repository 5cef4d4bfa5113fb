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
mod folder_suite;
mod model;
mod promise;
mod sim_disk;
#[cfg(test)]
pub(crate) mod strategies;
mod suite;

pub use dice::Dice;
pub use folder_suite::folder_suite;
pub use model::engine_model;
pub use sim_disk::SimDisk;
pub use suite::engine_suite;

use crate::engine::{Engine, Family};

/// The families of the suite's engines.
pub const FAMILIES: [Family; 3] = [Family::DEFAULT, Family::META, Family::OBJECTS];

/// Storage that outlives engines: a folder, or memory.
pub trait Disk {
    /// Opens an engine with [`FAMILIES`]. The previous one was dropped.
    fn open(&mut self) -> Box<dyn Engine>;

    /// Loses unsynced writes, if this storage can. No engine is open.
    fn lose_power(&mut self);

    /// Loses the last synced write, like a damaged disk. Returns whether this storage can. No
    /// engine is open.
    fn lose_synced(&mut self) -> bool {
        false
    }
}
