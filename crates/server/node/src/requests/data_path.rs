//! [`DataPath`] holds the components that the reads and writes of clients use. Its helpers take the
//! waits for the local disk off the timeout of a request. A *view* is this node's picture of the
//! ring, and its *fence* tells how recent that is.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{
    Error, Membership, Options, PauseDetector, PutReply, PutRequest, Replica, ReplicaError, View,
    WriteOptions,
};
use dynamokv_handoff::repair::Hints;
use dynamokv_storage::{ItemRange, ObjectKey, RecordKind, ScannedRecord};
use tokio::time::timeout;

use super::crdt::additions::OpenBatches;
use super::crdt::locks::KeyLocks;
use super::crdt::type_samples::TypeSamples;
use super::items;
use super::keys::count::SumCache;
use super::time_left::TimeLeft;
use crate::base::view::ViewPublisher;
use crate::base::{Base, deref_to_base};
use crate::cluster::probes::self_test::SelfTest;
use crate::cluster::settings::Metadata;
use crate::registers::Registers;

pub(crate) struct DataPath {
    pub(crate) base: Arc<Base>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) registers: Arc<Registers>,
    pub(crate) replica: Arc<Replica<ViewPublisher, Hints>>,
    pub(crate) pauses: Arc<PauseDetector>,
    pub(crate) self_test: SelfTest,
    pub(crate) type_samples: TypeSamples,
    pub(crate) key_locks: KeyLocks,
    pub(crate) open_batches: OpenBatches,
    pub(crate) key_sums: SumCache,
}
deref_to_base!(DataPath);

impl DataPath {
    /// The timeout of a request, or else that of the node.
    pub(crate) fn timeout(&self, options: &Options) -> Duration {
        let usual = Duration::from_millis(self.config.timeout_ms);
        options.timeout.unwrap_or(usual)
    }

    /// Waits until the record of a write is in the cache, and takes that time off its timeout.
    ///
    /// # Errors
    /// [`Error::TooLate`] if no time is left.
    pub(crate) async fn prefetch_for(&self, write: &mut PutRequest) -> Result<(), Error> {
        let time = TimeLeft::of(self, &write.options);
        if let Some(prefetch) = self.begin_prefetch(RecordKind::Object, [&write.key]) {
            prefetch.await;
            write.options = time.limit(write.options)?;
        }
        Ok(())
    }

    /// Waits while the disk takes no writes, and takes that time off the timeout.
    ///
    /// # Errors
    /// [`Error::TooLate`] if no time is left.
    pub(crate) async fn admit_write(&self, options: &mut Options) -> Result<(), Error> {
        if self.blocking.holds_writes() {
            let time = TimeLeft::of(self, options);
            self.blocking.admit_write(self.timeout(options)).await;
            *options = time.limit(*options)?;
        }
        Ok(())
    }

    /// Coordinates a write once it is [admitted](Self::admit_write).
    pub(super) async fn write(
        &self,
        mut put: PutRequest,
        write_options: WriteOptions,
    ) -> Result<PutReply, Error> {
        self.admit_write(&mut put.options).await?;
        self.coordinator.write(put, write_options).await
    }

    /// Looks for a live item of a key in a range of this node's copy. Returns `None` if the node is
    /// no owner, or gets no thread for the scan within `max_wait`.
    pub(super) async fn find_own_item(
        &self,
        key: &ObjectKey,
        range: &ItemRange,
        max_wait: Duration,
    ) -> Option<Option<ScannedRecord>> {
        let is_owner = || self.cluster.view().answers(key.token());
        if !is_owner() {
            return None;
        }

        let scan = async { is_owner().then(|| items::first_live(self, key, range)) };
        timeout(max_wait, self.blocking.run(scan)).await.ok()?
    }

    /// Runs this node's part of a scan that was planned with `view`. The ring may change while the
    /// scan waits for a thread, so it gets the view of that time, as at any other owner.
    pub(super) async fn scan_own<R>(
        &self,
        view: &View,
        scan: impl FnOnce(&View) -> Result<R, ReplicaError>,
    ) -> Result<R, ReplicaError> {
        let scanned = async {
            let current = self.cluster.view();
            current.fence.admit(&view.fence, current.required)?;
            scan(&current)
        };
        self.blocking.run(scanned).await
    }
}
