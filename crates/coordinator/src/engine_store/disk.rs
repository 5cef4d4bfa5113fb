//! The storage engine as the stores of values and of hints share it. Writes are numbered, so that
//! one sync serves all that came before it (group commit).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dynamokv_replication::StoreError;
use dynamokv_storage::{Batch, Engine};
use parking_lot::Mutex;

pub(super) struct Disk {
    pub(super) engine: Arc<dyn Engine>,
    /// Number of batches that were written.
    written: AtomicU64,
    /// Number of batches that are durable, or the failure of a sync. The failure stays, because a
    /// later sync can succeed without the data of the failed one.
    synced: Mutex<Result<u64, String>>,
}

impl Disk {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        Self {
            engine,
            written: AtomicU64::new(0),
            synced: Mutex::new(Ok(0)),
        }
    }

    /// Writes a batch, and returns its number.
    pub(super) fn write(&self, batch: Batch) -> Result<u64, StoreError> {
        self.engine.write(batch)?;
        Ok(self.written.fetch_add(1, Ordering::AcqRel) + 1)
    }

    /// Makes the batch with this number durable, unless the sync for another batch has.
    pub(super) fn sync(&self, number: u64) -> Result<(), StoreError> {
        let mut synced = self.synced.lock();
        if synced.clone()? >= number {
            return Ok(());
        }

        // Read before the sync, which may not cover batches that are written while it runs.
        let written = self.written.load(Ordering::Acquire);
        *synced = match self.engine.sync() {
            Ok(()) => Ok(written),
            Err(error) => Err(format!("a sync has failed: {error}; open the engine again")),
        };
        Ok(synced.clone().map(drop)?)
    }

    pub(super) fn commit(&self, batch: Batch) -> Result<(), StoreError> {
        self.sync(self.write(batch)?)
    }
}
