//! A ring that all nodes agree on, and the stages in which its members change.
//!
//! A store needs these to move data when a node joins or leaves. Service discovery does not.
//!
//! A [`ChangeDriver`] runs the whole protocol on one node. Your program implements [`ChangeHost`],
//! which saves a few values, routes requests, and copies partitions. The module `store` of
//! `dynamokv-handoff` has a host, and the rest of a store.

mod driver;
mod error;
mod host;
mod joiners;
mod plan;

pub use driver::{ChangeConfig, ChangeDriver, Departure, Founding, MemberState};
pub use dynamokv_gossip_core::{
    Candidate, Change, ChangeId, ChangePlanner, ChangeProgress, ChangeView, KEY_CHANGE,
    KEY_CHANGE_FINGERPRINT, KEY_LEARNER, KEY_REMOVE, KEY_REPLACES, Member, MembershipRequest,
    PartitionRing, PendingRequest, Placement, ReadRing, RingError, RingMembers, RingRules,
    RingState, Stage, StageMark, StageRefusal, Status, WaitReason, WriteRings, Zone, format_ids,
    parse_ids,
};
pub use error::ChangeError;
pub use host::{ChangeHost, HostError, SavedRing};

/// Returns whether a test has switched on the deliberate bug of this name, to prove that the tests
/// would catch it. Outside of tests it is always `false`.
#[cfg(test)]
fn is_planted(bug: &str) -> bool {
    driver::tests::PLANTED.get() == Some(bug)
}

#[cfg(not(test))]
fn is_planted(_bug: &str) -> bool {
    false
}
