//! The parts that the reads and writes of clients pass through.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Error, Options, PauseDetector, PutRequest, Replica};
use dynamokv_storage::RecordKind;

use super::crdt::witnesses::Witnesses;
use super::time_left::TimeLeft;
use crate::base::hints::Hints;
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
    pub(crate) witnesses: Witnesses,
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
}
