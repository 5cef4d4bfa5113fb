//! An account: the part of the memory budget that one connection uses.
//!
//! The budget limits the memory of the requests and replies of all connections. Each buffer has a
//! *charge* on the account of its connection. The *ledger* decides which charges fit, and *evicts*
//! (closes) a connection that holds memory without progress while others wait; see `ledger.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use dynamokv_api::Store;
use tokio::sync::Notify;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::forecast::Forecast;
use super::ledger::{AccountId, KeyspaceId};
use super::metered::Metered;
use super::{Budget, Charge, Purpose};

/// Traffic that counts as progress, so that pings and single bytes keep no memory occupied.
const PROGRESS_BYTES: usize = 64 << 10;

/// The account of one connection in a [`Budget`]. Clones refer to the same account.
#[derive(Clone)]
pub struct Account(Arc<Shared>);

struct Shared {
    budget: Budget,
    id: AccountId,
    /// Bytes of traffic since progress was last recorded.
    traffic: AtomicUsize,
    /// The hash of the keyspace of the last request. New charges count for that keyspace.
    keyspace: AtomicU64,
    evicted: Arc<Notify>,
}

impl Account {
    pub(super) fn new(budget: Budget, id: AccountId) -> Self {
        let evicted = Arc::new(Notify::new());
        let signal = Arc::clone(&evicted);
        budget.0.ledger.lock().open(id, signal, Instant::now());

        Self(Arc::new(Shared {
            budget,
            id,
            traffic: AtomicUsize::new(0),
            keyspace: AtomicU64::new(0),
            evicted,
        }))
    }

    /// The budget that the account belongs to.
    pub fn budget(&self) -> &Budget {
        &self.0.budget
    }

    /// Returns whether the process has a memory limit. Otherwise a protocol need not count.
    pub fn is_limited(&self) -> bool {
        self.0.budget.memory_limit().is_some()
    }

    /// Returns a charge of no bytes.
    pub fn charge(&self, purpose: Purpose) -> Charge {
        Charge::new(self.clone(), purpose)
    }

    /// Waits for room for a reply of one value, whose size is not known.
    ///
    /// # Errors
    /// Those of [`Charge::reserve`].
    pub async fn reserve_value(&self) -> Result<Charge, crate::Error> {
        let bytes = self
            .budget()
            .forecast()
            .map_or(0, Forecast::value_bytes_max);
        let mut charge = self.charge(Purpose::Reply);
        charge.reserve(bytes).await?;
        Ok(charge)
    }

    /// Charges an encoded reply that waits for the client, until the returned bytes are dropped.
    pub fn unsent(&self, reply: Bytes) -> Bytes {
        let mut charge = self.charge(Purpose::Reply);
        charge.set_awaits_client(true);
        charge.set(reply.len());
        charge.attach(reply)
    }

    /// Returns a store that starts each request when its reply has room in the budget, or refuses
    /// it. The values of a reply stay charged until they are dropped.
    pub fn meter(&self, store: Arc<dyn Store>) -> Arc<dyn Store> {
        let account = self.clone();
        Arc::new(Metered { store, account })
    }

    pub(super) fn id(&self) -> AccountId {
        self.0.id
    }

    pub(super) fn keyspace(&self) -> KeyspaceId {
        self.0.keyspace.load(Relaxed)
    }

    pub(super) fn set_keyspace(&self, name: &str) {
        self.0.keyspace.store(xxh3_64(name.as_bytes()), Relaxed);
    }

    pub(crate) fn record_traffic(&self, bytes: usize) {
        if self.is_limited() && self.0.traffic.fetch_add(bytes, Relaxed) + bytes >= PROGRESS_BYTES {
            self.record_progress();
        }
    }

    /// Restarts the time after which the client counts as stalled, for example after a delay that
    /// the server has caused.
    pub fn record_progress(&self) {
        self.0.traffic.store(0, Relaxed);
        let mut ledger = self.budget().0.ledger.lock();
        ledger.record_progress(self.id(), Instant::now());
    }

    /// Completes when the connection must close: it has stalled, and others wait for its memory.
    pub(crate) async fn evicted(&self) {
        self.0.evicted.notified().await;
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.budget.0.ledger.lock().close(self.id);
    }
}
