//! The memory budget of a server: it limits the memory of requests that are being read, and of
//! replies that are not sent yet.
//!
//! Each connection has an [`Account`], and each buffer a [`Charge`] on it. [`ledger`] decides which
//! charges fit, [`forecast`] how large a reply may become, and [`metered`] starts a request once
//! its reply has room.

mod account;
mod charge;
mod forecast;
mod ledger;
mod metered;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, OnceLock};

use parking_lot::Mutex;

use self::forecast::Forecast;
use self::ledger::Ledger;
use crate::Usage;

pub use self::account::Account;
pub use self::charge::Charge;
pub use self::forecast::ReplyBounds;
pub use self::ledger::Purpose;

/// The memory that all connections share. Clones refer to the same budget.
///
/// Until it is [fitted](Self::fit) into a memory limit, it admits everything and counts nothing.
#[derive(Clone, Default)]
pub struct Budget(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The memory limit of the process; 0 if it has none.
    limit: AtomicUsize,
    ledger: Mutex<Ledger>,
    forecast: OnceLock<Forecast>,
    accounts_opened: AtomicU64,
    refused: AtomicU64,
}

impl Budget {
    /// The budget of all [servers](crate::Server) of this process.
    pub fn of_process() -> &'static Self {
        static BUDGET: LazyLock<Budget> = LazyLock::new(Budget::default);
        &BUDGET
    }

    /// Takes a share of a memory limit of `limit` bytes, of which `free` are not in use. Call it
    /// again when they change; the `bounds` of the first call stay.
    pub fn fit(&self, limit: usize, free: usize, bounds: ReplyBounds) {
        self.0.forecast.get_or_init(|| Forecast::new(limit, bounds));

        // A value is copied on its way, so each byte of the budget needs several that are free.
        let mut ledger = self.0.ledger.lock();
        let affordable = ledger.used() + free / 3;
        // The budget follows the free memory, between a sixteenth and a quarter of the limit.
        ledger.resize(affordable.clamp(limit / 16, limit / 4));
        self.0.limit.store(limit, Relaxed);
    }

    /// Admits everything from now on, since the process has no memory limit.
    pub fn lift(&self) {
        self.0.limit.store(0, Relaxed);
    }

    /// The memory limit of the process in bytes, if it has one.
    pub fn memory_limit(&self) -> Option<usize> {
        Some(self.0.limit.load(Relaxed)).filter(|limit| *limit > 0)
    }

    /// Greatest size in bytes of one request, or of a reply that is made of several values. The
    /// largest value always fits, also in base64.
    pub fn message_bytes_max(&self) -> usize {
        match self.memory_limit().zip(self.forecast()) {
            Some((limit, forecast)) => {
                (limit / 15).max(forecast.value_bytes_max().saturating_mul(3))
            }
            None => usize::MAX,
        }
    }

    /// Returns whether replies take more than their share, since some were charged without room.
    pub fn is_overdrawn(&self) -> bool {
        self.0.ledger.lock().is_overdrawn()
    }

    /// Opens the account of a connection.
    pub fn account(&self) -> Account {
        Account::new(self.clone(), self.0.accounts_opened.fetch_add(1, Relaxed))
    }

    /// Records the size of a key's values, so that its next read reserves just that.
    pub fn note_size(&self, keyspace: &str, key: &[u8], sort: Option<&[u8]>, bytes: usize) {
        if let Some(forecast) = self.forecast() {
            forecast.note_size(keyspace, key, sort, bytes);
        }
    }

    /// Returns the bytes in use, the size of the budget (0 without a limit), and the number of
    /// refusals.
    pub fn usage(&self) -> Usage {
        let ledger = self.0.ledger.lock();
        Usage {
            in_use: ledger.used(),
            max: self.memory_limit().map_or(0, |_| ledger.size()),
            refused: self.0.refused.load(Relaxed),
        }
    }

    /// Number of stalled connections that were closed for their memory.
    pub fn evictions(&self) -> u64 {
        self.0.ledger.lock().evictions()
    }

    fn forecast(&self) -> Option<&Forecast> {
        self.memory_limit().and(self.0.forecast.get())
    }
}
