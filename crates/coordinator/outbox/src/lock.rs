//! Locks without poisoning.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks despite an earlier panic. Only a store or a message type can panic under these locks, and
/// the queues are consistent whenever those are called.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
