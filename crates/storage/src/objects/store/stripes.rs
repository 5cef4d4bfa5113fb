//! The locks of keys: a fixed number of mutexes (*stripes*), chosen by the token of the key.

use dynamokv_ring::Token;
use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;

use crate::waiting;

/// Striped locks: a key always has the same lock, and shares it with others.
pub(super) struct Stripes {
    locks: Box<[Mutex<u64>; STRIPES]>,
}

/// A lock that is held, with the number of writers that have taken it so far.
pub(super) type KeyLock<'a> = MutexGuard<'a, u64>;

/// Far more than cores, so that writers seldom wait for each other.
pub(super) const STRIPES: usize = 256;

/// Greatest number of keys in a batch, whose locks are held meanwhile.
pub(super) const TOGETHER: usize = 16;

/// A list that needs no allocation for the keys of one batch.
pub(super) type PerKey<T> = SmallVec<T, TOGETHER>;

impl Stripes {
    pub(super) fn new() -> Self {
        Self {
            locks: Box::new([const { Mutex::new(0) }; STRIPES]),
        }
    }

    pub(super) fn lock(&self, token: Token) -> KeyLock<'_> {
        lock_to_write(&self.locks[stripe(token)])
    }

    /// Returns the lock if it is free, for a caller that writes nothing to the engine.
    pub(super) fn try_lock(&self, token: Token) -> Option<KeyLock<'_>> {
        self.locks[stripe(token)].try_lock()
    }

    /// Locks several keys, in ascending order to prevent deadlocks.
    pub(super) fn lock_each(&self, tokens: impl Iterator<Item = Token>) -> PerKey<KeyLock<'_>> {
        let mut stripes: PerKey<usize> = tokens.map(stripe).collect();
        stripes.sort_unstable();
        stripes.dedup();
        let locks = stripes.iter().map(|at| lock_to_write(&self.locks[*at]));
        locks.collect()
    }

    /// Stops every writer. Always in the same order, to prevent deadlocks.
    pub(super) fn lock_all(&self) -> Vec<KeyLock<'_>> {
        self.locks.iter().map(lock_to_write).collect()
    }

    /// Waits for the writers that hold a lock now, and stops no other.
    pub(super) fn pass(&self) {
        self.locks.iter().for_each(|lock| drop(waiting::lock(lock)));
    }
}

fn lock_to_write(stripe: &Mutex<u64>) -> KeyLock<'_> {
    let mut writers = waiting::lock(stripe);
    *writers += 1;
    writers
}

/// Returns the stripe of a token. It uses the low bits, since keys of one partition have the same
/// high ones.
pub(super) fn stripe(token: Token) -> usize {
    token.0 as usize % STRIPES
}
