//! Background work that makes the replicas of ordinary keys converge, and then deletes what none of
//! them needs. Anti-entropy and hint delivery themselves are `dynamokv_handoff::repair`.

pub(crate) mod due_queue; // the tombstones that are due soon
pub(crate) mod expiry; // hides and deletes expired values
pub(crate) mod host; // what anti-entropy and hint delivery need of the node
pub(crate) mod refill; // when a node that may lack writes counts in reads again

pub(crate) mod observers; // passes changes of the store to Merkle trees, quotas and the due queue
pub(crate) mod tombstone_gc; // deletes tombstones once no old value can come back
