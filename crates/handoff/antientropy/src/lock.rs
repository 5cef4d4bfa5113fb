//! The locks of the trees: those of the operating system with the feature `std`, else spinlocks.

#[cfg(feature = "std")]
pub(crate) use parking_lot::{Mutex, MutexGuard, RwLock};
#[cfg(not(feature = "std"))]
pub(crate) use spin::{Mutex, MutexGuard, RwLock};

// A dependency cannot hang on the absence of a feature, so cargo would call this one unused.
#[cfg(feature = "std")]
use spin as _;
