//! The parts that the reads and writes of clients pass through.

use std::sync::Arc;

use dynamokv_coordinator::{PauseDetector, Replica};

use crate::base::{Base, deref_to_base};
use crate::cluster_settings::Features;
use crate::hints::Hints;
use crate::registers::Registers;
use crate::view::ViewPublisher;

pub(crate) struct DataPath<T> {
    pub(crate) base: Arc<Base<T>>,
    pub(crate) features: Arc<Features>,
    pub(crate) registers: Arc<Registers<T>>,
    pub(crate) replica: Arc<Replica<ViewPublisher, Hints>>,
    pub(crate) pauses: Arc<PauseDetector>,
}
deref_to_base!(DataPath);
