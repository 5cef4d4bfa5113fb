//! Tests whether the store can be written and read. A disk may fail at any time, so it is tried
//! regularly.

use std::time::Duration;

use dynamokv_storage::{Error, ObjectStore, WriteSeq};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::base::workers::{Ended, Worker};
use crate::cluster::probes::self_test::{ENTRY, write_entry};
use crate::local::ticks;

/// Interval between checks for other writes.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Interval between tests of a store without other writes.
const TRY_EVERY: Duration = Duration::from_secs(3);
/// A write that takes longer counts as a failure.
const WRITE_MAX: Duration = Duration::from_secs(5);

/// Results of the last test.
#[derive(Debug, Default)]
pub(crate) struct StoreProbe(Mutex<Attempt>);

#[derive(Debug, Default)]
struct Attempt {
    /// When the current test began.
    began: Option<Instant>,
    /// The error, and the newest write that was durable before the test.
    write: Option<(WriteSeq, Error)>,
    read: Option<Error>,
}

impl StoreProbe {
    /// Tests the store for as long as the node runs, unless other writes show that it works.
    pub(crate) async fn run(&self, store: &ObjectStore, worker: &Worker) -> Ended {
        // The newest durable write at the end of the last turn of the loop. A newer one is not the
        // test's own, and shows that the disk works.
        let mut settled = store.newest_durable();
        let mut due = Instant::now();
        loop {
            let newest = store.newest_durable();
            if newest > settled && self.is_well() {
                due = ticks::due(TRY_EVERY);
            }
            if Instant::now() >= due || !self.is_well() || store.is_full() {
                self.attempt(store, worker).await;
                due = ticks::due(TRY_EVERY);
            }
            settled = store.newest_durable();
            worker.rest(LOOK_EVERY).await;
        }
    }

    /// Tests the store once, unless the disk is nearly full. The test's entry would still be
    /// accepted there, and take free space that the node's own state needs.
    async fn attempt(&self, store: &ObjectStore, worker: &Worker) {
        if store.engine().check_free_space().is_err() {
            return;
        }
        let settled = store.newest_durable();
        self.0.lock().began = Some(Instant::now());
        let read = store.meta_get(ENTRY).err();
        let write = write(store).await.err();
        read.iter()
            .chain(&write)
            .for_each(|error| worker.note(error));
        let write = write.map(|error| (settled, error));
        *self.0.lock() = Attempt {
            began: None,
            write,
            read,
        };
    }

    fn is_well(&self) -> bool {
        let last = self.0.lock();
        last.write.is_none() && last.read.is_none()
    }

    /// Returns why the last test could not write, unless another write has succeeded since.
    pub(crate) fn write_failure(&self, store: &ObjectStore) -> Option<Error> {
        let last = self.0.lock();
        let (settled, error) = last.write.as_ref()?;
        (store.newest_durable() <= *settled).then(|| error.clone())
    }

    /// Returns why the last test could not read.
    pub(crate) fn read_failure(&self) -> Option<Error> {
        self.0.lock().read.clone()
    }

    /// Returns how long the current write has taken, if that is too long.
    pub(crate) fn stalled(&self) -> Option<Duration> {
        let took = self.0.lock().began?.elapsed();
        (took > WRITE_MAX).then_some(took)
    }
}

async fn write(store: &ObjectStore) -> Result<(), Error> {
    store.wait_durable(write_entry(store)?).await
}
