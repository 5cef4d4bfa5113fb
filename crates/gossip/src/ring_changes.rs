//! A ring that all nodes agree on, and the stages in which its members change.
//!
//! A store needs these to move data when a node joins or leaves. Service discovery does not.

pub use dynamokv_gossip_core::{
    Candidate, Change, ChangeId, ChangePlanner, ChangeProgress, ChangeView, ClusterFacts,
    KEY_CHANGE, KEY_CHANGE_FINGERPRINT, KEY_LEARNER, KEY_REMOVE, KEY_REPLACES, Member,
    MembershipRequest, PartitionRing, PendingRequest, Placement, ReadRing, RingError, RingMembers,
    RingRules, Stage, StageMark, StageRefusal, Status, WaitReason, WriteRings, Zone, format_ids,
    parse_ids,
};
