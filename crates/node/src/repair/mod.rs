//! Background work that makes the replicas of ordinary keys converge, and then deletes what none of
//! them needs.

pub(crate) mod agenda; // the tombstones that are due soon
pub(crate) mod expiry; // hides and deletes expired values
pub(crate) mod recipients; // sends entries to the nodes that must have them

pub(crate) mod hint_delivery; // sends hints to their targets
pub(crate) mod observers; // passes changes of the store to hash trees, quotas and the agenda
pub(crate) mod tombstone_gc; // deletes tombstones once no old value can come back

pub(crate) mod anti_entropy; // compares replicas by hash trees, and repairs them
