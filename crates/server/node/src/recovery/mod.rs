//! Recovery after a start at which the data directory may be stale, incomplete, or no longer part
//! of the cluster.
//!
//! - [`quarantine`]: after each start the other members accept the node before it serves.
//! - [`restart_ticket`]: proves that no node has run on this disk since its last clean stop.
//! - [`copied_directory`]: the data directory is a copy, and may lack votes.
//! - [`power_loss`] and [`engine_restart`]: acknowledged writes may be missing from the disk. Its
//!   partitions do not count in reads before anti-entropy has refilled them.
//! - [`lost_records`]: the engine knows which keys it has lost. Only these are fetched again.
//! - [`unknown_loss`]: it does not know them, and no replica has them. An operator must decide.
//! - [`restore`] and [`rejoin`]: make a data directory from a snapshot, or from that of a removed
//!   node.
//!
//! Invariant: a node never trusts its own disk alone. What the other members know decides. The
//! state that is saved for this is in `saved_state`.

pub(crate) mod copied_directory;
pub(crate) mod engine_restart;
pub(crate) mod incomplete_keys;
pub(crate) mod lost_records;
pub(crate) mod power_loss;
pub(crate) mod quarantine;
pub(crate) mod rejoin;
pub(crate) mod restart_ticket;
pub(crate) mod restore;
pub(crate) mod unknown_loss;
