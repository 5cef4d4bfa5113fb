//! What a whole node needs beyond reads and writes: fences and drains for membership changes, the
//! detection of pauses, scans, and the ids and terms of requests.

pub use dynamokv_quorum::{Fence, RECOVERING, RequestId, present_version};
pub use dynamokv_replication::{Clock, Drain, DrainGuard, PauseDetector, RunPeriod, Scan};

pub use crate::request::Terms;
