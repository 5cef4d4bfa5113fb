//! What released programs name by a path of this crate, though it is no part of general gossip:
//! former names, and DynamoKV's cluster settings and keyspaces. Other programs should not use it.

use crate::GossipHandle;

#[allow(deprecated)]
pub use dynamokv_gossip_core::{
    Beat, Beats, BucketRoster, Illegal, Pending, Probe, Reads, Target, Vouch, Wait, Wish, Wishes,
    Writes,
};

pub use dynamokv_gossip_core::{
    ClusterSettings, Definition, Feature, KEY_FEATURES, KEY_PURGED, KEY_SETTINGS, KEY_USAGE,
    KeyspaceDrops, KeyspaceSettings, UsageReport,
};

#[allow(missing_docs)]
impl GossipHandle {
    #[deprecated(since = "0.1.0", note = "renamed to `gossip_now`")]
    pub fn kick(&self) {
        self.gossip_now();
    }
}
