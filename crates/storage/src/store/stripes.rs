use dynamokv_ring::Token;
use parking_lot::{Mutex, MutexGuard};

/// Striped locks: a key always has the same lock, and shares it with others.
pub(super) struct Stripes {
    locks: Box<[Mutex<()>; STRIPES]>,
}

/// Far more than cores, so that writers seldom wait for each other.
pub(super) const STRIPES: usize = 256;

impl Stripes {
    pub(super) fn new() -> Self {
        Self {
            locks: Box::new([const { Mutex::new(()) }; STRIPES]),
        }
    }

    pub(super) fn lock(&self, token: Token) -> MutexGuard<'_, ()> {
        self.locks[stripe(token)].lock()
    }

    /// Returns the lock if it is free.
    pub(super) fn try_lock(&self, token: Token) -> Option<MutexGuard<'_, ()>> {
        self.locks[stripe(token)].try_lock()
    }

    /// Locks several keys, in ascending order to prevent deadlocks.
    pub(super) fn lock_each(&self, tokens: impl Iterator<Item = Token>) -> Vec<MutexGuard<'_, ()>> {
        let mut stripes: Vec<usize> = tokens.map(stripe).collect();
        stripes.sort_unstable();
        stripes.dedup();
        let locks = stripes.into_iter().map(|stripe| self.locks[stripe].lock());
        locks.collect()
    }

    /// Stops every writer. Always in the same order, to prevent deadlocks.
    pub(super) fn lock_all(&self) -> Vec<MutexGuard<'_, ()>> {
        self.locks.iter().map(Mutex::lock).collect()
    }

    /// Waits for the writers that hold a lock now, and stops no other.
    pub(super) fn pass(&self) {
        self.locks.iter().for_each(|lock| drop(lock.lock()));
    }
}

/// Uses the low bits, since keys of one partition have the same high ones.
pub(super) fn stripe(token: Token) -> usize {
    token.0 as usize % STRIPES
}
