//! Former names, for programs that still use them.
#![allow(missing_docs)]

use dynamokv_ring::{Member, ReadRing, WriteRings};

use crate::{
    ChangePlanner, ClusterFacts, Definition, Feature, Gossip, Heartbeat, HeartbeatBlock,
    HeartbeatBucket, IndirectAck, MembershipRequest, PendingRequest, PingRequest, Result,
    RingMembers, StageRefusal, WaitReason,
};

#[deprecated(since = "0.1.0", note = "renamed to `RingMembers`")]
pub type Target = RingMembers;

#[deprecated(since = "0.1.0", note = "renamed to `ChangePlanner`")]
pub type Wishes<'a> = ChangePlanner<'a>;

#[deprecated(since = "0.1.0", note = "renamed to `MembershipRequest`")]
pub type Wish = MembershipRequest;

#[deprecated(since = "0.1.0", note = "renamed to `PendingRequest`")]
pub type Pending = PendingRequest;

#[deprecated(since = "0.1.0", note = "renamed to `WaitReason`")]
pub type Wait = WaitReason;

#[deprecated(since = "0.1.0", note = "renamed to `StageRefusal`")]
pub type Illegal = StageRefusal;

#[deprecated(since = "0.1.0", note = "renamed to `PingRequest`")]
pub type Probe = PingRequest;

#[deprecated(since = "0.1.0", note = "renamed to `IndirectAck`")]
pub type Vouch = IndirectAck;

#[deprecated(since = "0.1.0", note = "renamed to `HeartbeatBlock`")]
pub type Beats = HeartbeatBlock;

#[deprecated(since = "0.1.0", note = "renamed to `HeartbeatBucket`")]
pub type BucketRoster = HeartbeatBucket;

#[deprecated(since = "0.1.0", note = "renamed to `Heartbeat`")]
pub type Beat = Heartbeat;

#[deprecated(since = "0.1.0", note = "renamed to `dynamokv_ring::ReadRing`")]
pub type Reads = ReadRing;

#[deprecated(since = "0.1.0", note = "renamed to `dynamokv_ring::WriteRings`")]
pub type Writes = WriteRings;

impl ClusterFacts {
    #[deprecated(since = "0.1.0", note = "renamed to `bootstrap`")]
    #[allow(clippy::missing_errors_doc)]
    pub fn found(
        cluster_id: u64,
        cluster_name: impl Into<String>,
        partitions: u32,
        replicas: usize,
        first: Member,
    ) -> Result<Self> {
        Self::bootstrap(cluster_id, cluster_name, partitions, replicas, first)
    }
}

impl Feature {
    /// The first seven features.
    #[deprecated(note = "lacks later features; use `Feature::KNOWN`")]
    pub const ALL: [Feature; 7] = *Self::KNOWN.first_chunk().expect("no feature is removed");
}

impl Definition {
    /// The first eight settings, sorted by name.
    #[deprecated(note = "lacks later settings; use `Definition::KNOWN`")]
    pub const ALL: [Definition; 8] = *Self::KNOWN.first_chunk().expect("no setting is removed");
}

impl Gossip {
    #[deprecated(since = "0.1.0", note = "renamed to `up_to_date_peers`")]
    pub fn told(&self) -> usize {
        self.up_to_date_peers()
    }

    #[deprecated(since = "0.1.0", note = "renamed to `next_members`")]
    pub fn coming(&self) -> Option<RingMembers> {
        self.next_members()
    }

    #[deprecated(since = "0.1.0", note = "renamed to `local_health`")]
    pub fn sickness(&self) -> u32 {
        self.local_health()
    }
}
